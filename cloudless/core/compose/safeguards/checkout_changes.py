"""Detect that a deployment comes from the wrong checkout, or that it carries a developer's private settings.

A release records the nearest ancestors of its commit, so an outdated checkout is detected without `git fetch`. No risk
is raised if neither the release nor the repository has the ancestry, or if the commits are on different branches.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.project_workloads import strip_slot
from cloudless.core.compose.project_identity import list_images
from cloudless.core.compose.project_record import ProjectRecord
from cloudless.core.compose.safeguards.facts import NewerCommit, SafeguardFacts
from cloudless.core.compose.safeguards.risk import RENAME_REMEDY, Risk, RiskKind
from cloudless.core.text.folder_names import describe_volume_name


def find_new_directory(facts: SafeguardFacts) -> Iterator[Risk]:
    checkout = facts.checkout
    if checkout.origin_warning and checkout.changed_services:
        problem = f"{checkout.origin_warning}, but its service {', '.join(checkout.changed_services)} would be updated"
        yield Risk(RiskKind.NEW_DIRECTORY, problem, RENAME_REMEDY)


def find_renamed_project(facts: SafeguardFacts) -> Iterator[Risk]:
    """Detect a new project that has the directory and the mounts of a deployed project with another name."""
    inputs, project = facts.volumes, facts.desired.project.name
    claims = set(list_values(facts.manifests.values(), "volumes", "claim")).difference(inputs.volumes)
    for namespace, record in _list_former_projects(facts) if claims else ():
        shared = sorted(claims & (record.folders | record.volumes))
        if names := [name for name in shared if inputs.has_volume(namespace, name)]:
            yield Risk(
                RiskKind.EMPTY_VOLUME,
                f"the new project {project} would start without the data in volume "
                f"{', '.join(map(describe_volume_name, names))} of project {record.name}",
                f"if you have renamed the project or its directory, set `name: {record.name}` in the Compose file",
                tuple((namespace, name) for name in names),
            )


def find_stale_project_copies(facts: SafeguardFacts) -> Iterator[Risk]:
    """Detect a renamed project whose volumes were copied before the old project was deployed again."""
    inputs = facts.volumes
    for namespace, record in _list_former_projects(facts) if inputs.volumes else ():
        released_at_ms = inputs.find_release_time_ms(namespace)
        copies = (name for name in sorted(inputs.volumes) if strip_slot(name) in record.folders | record.volumes)
        older = (name for name in copies if inputs.created_at_ms.get(name, 0) < released_at_ms)
        if names := [name for name in older if inputs.has_volume(namespace, name)]:
            yield Risk(
                RiskKind.EMPTY_VOLUME,
                f"the new project {facts.desired.project.name} would start with volume "
                f"{', '.join(map(describe_volume_name, names))}, which may lack the latest writes of project "
                f"{record.name}, because that project was deployed after the copy",
                f"if you are renaming the project, stop {record.name}, delete the copies with `cloudless volume delete "
                f"-n {facts.observed.namespace} {' '.join(names)}`, and copy the volumes again",
                tuple((facts.observed.namespace, name) for name in names),
            )


def find_private_override(facts: SafeguardFacts) -> Iterator[Risk]:
    if override := facts.checkout.private_override:
        yield Risk(
            RiskKind.OVERRIDE_FILE,
            f"{override} would be deployed, although Git ignores it and the project's last release does not list it",
            f"to leave it out, add `-f {facts.desired.project.files[0]}`",
        )


def find_older_commit(facts: SafeguardFacts) -> Iterator[Risk]:
    if facts.checkout.newer_commit is not None:
        yield build_older_commit_risk(facts.checkout.newer_commit)


def build_older_commit_risk(commit: NewerCommit) -> Risk:
    return Risk(
        RiskKind.OLDER_COMMIT,
        f"your commit {commit.local} is older than commit {commit.deployed} of {commit.release}, so the changes "
        "between them would be undone",
        "update your checkout, for example with `git pull`",
    )


def find_replaced_secrets(facts: SafeguardFacts) -> Iterator[Risk]:
    for secret in facts.checkout.replaced_secrets:
        author = f", set by {secret.updated_by}" if secret.updated_by else ""
        yield Risk(
            RiskKind.SECRET,
            f"the local value of secret {secret.name} differs from the value in the cluster (version {secret.version}"
            f"{author}), which would be replaced",
            "to keep it, add --keep-secrets, or set `external: true` in the Compose file",
        )


def _list_former_projects(facts: SafeguardFacts) -> Iterator[tuple[str, ProjectRecord]]:
    """Yield the namespace and record of each project that was deployed from the checkout of this new project."""
    if facts.checkout.origin is None or facts.volumes.record.name or facts.observed.services:
        return
    for namespace, record in facts.volumes.list_records():
        if record.name != facts.desired.project.name and _has_same_checkout(facts, record):
            yield namespace, record


def _has_same_checkout(facts: SafeguardFacts, record: ProjectRecord) -> bool:
    """A directory that no longer exists on this machine may have been renamed, if it had the same services."""
    origin = facts.checkout.origin
    if origin is None:
        return False
    directories = [other.directory for other in record.origins if other.host == origin.host and other.directory]
    if origin.directory in directories:
        return True
    has_same_services = record.images == list_images(facts.desired.project)
    return has_same_services and not all(map(facts.checkout.has_directory, directories))
