"""Pin workloads to artifact versions, and track which workloads use each version.

Applying a workload pins the newest version. The digest is part of the template, so new content is rolled out and rolled
back like any other change.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import NamedTuple

from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import StoredArtifact, find_artifact, list_artifacts, require_readable
from cloudless.core.artifacts.names import get_image_tag, shorten_digest
from cloudless.core.artifacts.pinned_versions import list_pins, list_task_digests
from cloudless.core.backups.restores.data_upgrades import get_upgrade, list_upgrading
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.backups.volumes.presets import is_dump
from cloudless.core.keys import Kind
from cloudless.core.model import ArtifactKind, ExecutorKind, ImagePullPolicy, TaskSpec, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.revisions import find_revision, is_rollout_complete
from cloudless.core.plan import Change, Precondition
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import list_released_services
from cloudless.core.tasks.registry_digests import read_digests
from cloudless.errors import Conflict, FieldViolation, InvalidSpec

_KINDS_WITH_SPECS = frozenset({Kind.WORKLOAD, Kind.REVISION, Kind.RELEASE, Kind.TASK_DESIRED})


class Use(NamedTuple):
    """A reference to an artifact version.

    `live` means that the template or a task needs the version. Otherwise only a rollback or a restore could.
    """

    digest: str
    workload: str
    live: bool
    by_backup: bool = False


Uses = dict[tuple[str, ArtifactKind, str], list[Use]]
"""The references to each artifact, keyed by namespace, kind and name."""


def describe_pins(spec: WorkloadSpec) -> tuple[str, ...]:
    """Describe the artifact versions and digests that a spec is pinned to. They do not appear in the manifest."""
    pushed = (f"{pin.kind.value} {pin.name}: {shorten_digest(pin.digest)}" for pin in list_pins(spec))
    pulled = (f"image {image}@{digest}" for image, digest in read_digests(spec).items() if digest)
    return tuple(dict.fromkeys((*pushed, *pulled)))


def pin_newest(view: View, namespace: str, spec: WorkloadSpec) -> WorkloadSpec:
    """Return a copy of a workload spec that refers to the newest pushed version of each of its images and folders.

    A digest in an image's name selects that version instead. Raises InvalidSpec if a folder has not been pushed.
    """

    def find_digest(kind: ArtifactKind, name: str) -> str:
        require_readable(view, namespace, kind, name)
        stored = find_artifact(view, namespace, kind, name)
        return stored.newest.digest if stored is not None and not stored.newest.pending else ""

    def select_image(image: str) -> str:
        newest = find_digest(ArtifactKind.IMAGE, get_image_tag(image))
        if "@" not in image:
            return newest
        stored = find_artifact(view, namespace, ArtifactKind.IMAGE, get_image_tag(image))
        digest = image.partition("@sha256:")[2]
        return digest if stored is not None and stored.find(digest) else ""

    volumes = tuple(
        replace(volume, folder_digest=find_digest(ArtifactKind.FOLDER, volume.folder)) if volume.folder else volume
        for volume in spec.volumes
    )
    problems = [
        FieldViolation(
            f"spec.volumes[{number}].folder",
            f"folder {volume.folder} does not exist in namespace {namespace}; push it with `cloudless folder push "
            f"{volume.folder} DIRECTORY -n {namespace}`",
        )
        for number, volume in enumerate(volumes)
        if volume.folder and not volume.folder_digest
    ]
    if problems:
        raise InvalidSpec(problems)
    # A pushed image cannot be deleted while it is in use, so this policy is the only way to switch back to the
    # registry.
    is_pulled = spec.image_pull_policy is ImagePullPolicy.ALWAYS
    has_image = spec.executor is ExecutorKind.DOCKER and spec.image and not is_pulled
    image_digest = select_image(spec.image) if has_image else ""
    steps = tuple(
        replace(step, image_digest=select_image(step.image)) if has_image and step.image else step
        for step in spec.pre_deploy
    )
    if (image_digest, volumes, steps) == (spec.image_digest, spec.volumes, spec.pre_deploy):
        return spec
    return replace(spec, image_digest=image_digest, volumes=volumes, pre_deploy=steps)


def require_pushed(view: View, record: WorkloadRecord) -> None:
    """Raise Conflict if the workload refers to a deleted artifact version. This can happen during a rollback."""
    for pin in list_pins(record.spec):
        stored = find_artifact(view, record.namespace, pin.kind, pin.name)
        if stored is None or stored.find(pin.digest) is None:
            raise Conflict(
                f"the workload refers to a deleted version ({shorten_digest(pin.digest)}) of the {pin.kind.value} "
                f"`{pin.name}`",
                hint="push the deleted version again, or apply a manifest to use the current version",
            )


def with_artifact_preconditions(
    view: View, change: Change, workloads: Iterable[tuple[WorkloadRecord | None, WorkloadRecord]]
) -> Change:
    """Add preconditions to `change` so that an artifact version cannot be deleted while a workload is being updated to
    use it.

    `workloads` contains (before, after) pairs. A deletion has a precondition on the artifact record, so the change also
    rewrites that record.
    """
    artifacts = (
        find_artifact(view, after.namespace, pin.kind, pin.name)
        for before, after in workloads
        for pin in list_pins(after.spec)
        if before is None or pin not in list_pins(before.spec)
    )
    revisions = {stored.key: stored.mod_revision for stored in artifacts if stored is not None}
    if not revisions:
        return change
    unchanged = (Precondition(key, revision) for key, revision in revisions.items())
    return replace(change, touches=(*change.touches, *revisions), preconditions=(*change.preconditions, *unchanged))


def map_uses(view: View) -> Uses:
    """Return all artifact references in workloads, their revision histories, releases, tasks and database backups."""
    uses: Uses = {}
    for namespace, workload, spec, live in list_specs(view):
        for pin in list_pins(spec):
            uses.setdefault((namespace, pin.kind, pin.name), []).append(Use(pin.digest, workload, live))
    for namespace, tag, digest in list_database_images(view):
        uses.setdefault((namespace, ArtifactKind.IMAGE, tag), []).append(Use(digest, "", live=False, by_backup=True))
    for volume in list_upgrading(view):  # The new image is pending until the data has been converted.
        image = get_upgrade(volume).new.image
        key = (volume.record.namespace, ArtifactKind.IMAGE, get_image_tag(image.reference))
        uses.setdefault(key, []).append(Use(image.digest, "", live=False))
    unreadable = list_unreadable_kinds(view) & (_KINDS_WITH_SPECS | {Kind.BACKUP_REPOSITORY})
    by_backup = unreadable == {Kind.BACKUP_REPOSITORY}
    for stored in list_artifacts(view) if unreadable else ():  # these records may refer to any version
        possible = (Use(version.digest, "", live=False, by_backup=by_backup) for version in stored.record.versions)
        uses.setdefault((stored.record.namespace, stored.record.kind, stored.record.name), []).extend(possible)
    return uses


def list_database_images(view: View) -> Iterator[tuple[str, str, str]]:
    """Yield the namespace, tag and digest of each image that has written a database's backup."""
    for repository in list_repositories(view):
        for stream in list_streams(repository):
            yield repository.namespace, get_image_tag(stream.image.reference), stream.image.digest
        may_be_database = repository.profile is None or bool(repository.profile.database)
        for snapshot in repository.snapshots:
            if may_be_database or is_dump(snapshot.method):
                for image, digest in snapshot.images.items():
                    yield repository.namespace, get_image_tag(image), digest


def has_unreadable_specs(view: View) -> bool:
    return not _KINDS_WITH_SPECS.isdisjoint(list_unreadable_kinds(view))


def list_unreadable_kinds(view: View) -> set[Kind]:
    return {parsed.kind for parsed in map(keys.parse, sorted(view.quarantined)) if parsed is not None}


def find_uses(uses: Uses, stored: StoredArtifact) -> list[Use]:
    return uses.get((stored.record.namespace, stored.record.kind, stored.record.name), [])


def list_users(uses: Uses, stored: StoredArtifact) -> list[str]:
    """Return the workloads that currently need the artifact."""
    return sorted({use.workload for use in find_uses(uses, stored) if use.live})


def may_fetch(view: View, node_id: str, namespace: str, digest: str) -> bool:
    """Return whether a node may download an artifact version. One of the node's tasks must refer to the version."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_on(node_id))
    live = (task.desired for task in tasks if task.desired.namespace == namespace and not task.ended)
    return any(digest in list_task_digests(task) for task in live)


def list_specs(view: View) -> Iterator[tuple[str, str, TaskSpec | WorkloadSpec, bool]]:
    """Yield the spec of every workload, workload revision, released service and unfinished task.

    Each item consists of the namespace, the workload name, the spec and the `live` flag of `Use`.
    """
    for (namespace, name), workload in view.workloads.items():
        record = workload.record
        yield namespace, name, record.spec, True
        for generation in record.history:
            if (revision := find_revision(view, record, generation)) is not None:
                # Until a rollout is complete, the leader may roll back to this revision.
                yield namespace, name, revision.spec, not is_rollout_complete(view, record)
    for service in list_released_services(view):
        yield service.namespace, service.name, service.spec, False
    for task in view.tasks.values():
        if not task.ended:
            yield task.desired.namespace, task.desired.workload, task.desired.spec, True
