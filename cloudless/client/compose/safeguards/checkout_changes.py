"""Detect a checkout that is behind the cluster, or that contains a developer's private override file."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.identity.git_checkout import is_ignored, is_older_commit
from cloudless.client.compose.releases.history import format_commit, get_newest_number, list_releases, read_source
from cloudless.core import feature_gates
from cloudless.core.compose.safeguards.checkout_changes import build_older_commit_risk
from cloudless.core.compose.safeguards.facts import NewerCommit
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.rpc.v1.objects_pb2 import ReleaseSummary


def find_private_override(deployment: Deployment, *, changes_manifests: bool) -> str:
    project = deployment.project
    if not project.inputs.has_default_override or not deployment.supports(feature_gates.RELEASE_SOURCES):
        return ""
    main, override = project.inputs.compose_files
    last_files = deployment.last_source.files
    if override in last_files or not (last_files or changes_manifests):
        return ""
    return override if is_ignored(project.directory, override) and not is_ignored(project.directory, main) else ""


def find_newer_commit(deployment: Deployment, releases: Sequence[ReleaseSummary]) -> NewerCommit | None:
    newest = next(iter(_list_affected(deployment, releases)), ReleaseSummary())
    commit = deployment.source.commit
    if not is_older_commit(deployment.project.directory, commit, read_source(newest)):
        return None
    return NewerCommit(format_commit(commit), format_commit(newest.source.commit), _describe_release(newest))


def review_concurrent_releases(deployment: Deployment) -> bool:
    """Request a confirmation if the project has new releases, and return whether it has any.

    An automatic rollback does not count, because this deployment may be the fix for the release that failed.
    """
    if deployment.reviewed_release is None:
        return False
    releases = list_releases(deployment.client, deployment.namespace)
    submitted = [
        release
        for release in releases
        if release.number > deployment.reviewed_release
        and not (release.restored_number and release.HasField("auto_rollback"))
    ]
    if not submitted:
        return False
    if affected := _list_affected(deployment, submitted):
        risk = Risk(
            RiskKind.CONCURRENT_RELEASE,
            f"{_describe_release(affected[0])} was submitted while this command was running, and would be replaced",
            "check it with `cloudless compose history`, update your checkout, and run the command again",
        )
        commit = find_newer_commit(deployment, releases)
        deployment.review.confirm([risk, build_older_commit_risk(commit)] if commit else [risk])
    deployment.reviewed_release = get_newest_number(releases)
    return True


def _list_affected(deployment: Deployment, releases: Sequence[ReleaseSummary]) -> Sequence[ReleaseSummary]:
    """Return the releases that the deployment could undo. Jobs in a monorepo deploy their services independently."""
    if not deployment.selection.services:
        return releases
    selected = deployment.conversion.manifests
    return [release for release in releases if any(change.service in selected for change in release.changes)]


def _describe_release(release: ReleaseSummary) -> str:
    author = f" (by {release.created_by})" if release.created_by else ""
    return f"release {release.number}{author}"
