"""Detect a checkout that is behind the cluster, or that contains a developer's private override file."""

from __future__ import annotations

from collections.abc import Collection, Sequence

from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.git_checkout import is_ignored, is_older_commit
from cloudless.client.compose.releases.history import format_commit, get_newest_number, list_releases, read_source
from cloudless.core.compose.safeguards.checkout_changes import build_older_commit_risk
from cloudless.core.compose.safeguards.facts import NewerCommit
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.identity.identity_uri import describe_actor
from cloudless.rpc.v1.objects_pb2 import ReleaseSummary


def find_private_override(prepared: PreparedProject, *, changes_manifests: bool) -> str:
    project = prepared.project
    if not project.inputs.has_default_override:
        return ""
    main, override = project.inputs.compose_files
    last_files = prepared.cluster.last_source.files
    if override in last_files or not (last_files or changes_manifests):
        return ""
    return override if is_ignored(project.directory, override) and not is_ignored(project.directory, main) else ""


def find_newer_commit(prepared: PreparedProject, releases: Sequence[ReleaseSummary]) -> NewerCommit | None:
    newest = next(iter(_list_affected(prepared, releases)), ReleaseSummary())
    commit = prepared.source.commit
    if not is_older_commit(prepared.project.directory, commit, read_source(newest)):
        return None
    return NewerCommit(format_commit(commit), format_commit(newest.source.commit), _describe_release(newest))


def review_concurrent_releases(
    invocation: Invocation, prepared: PreparedProject, reviewed: int | None, accepted: Collection[RiskKind] = ()
) -> int | None:
    """Request a confirmation if the project has releases after number `reviewed`. Return the newest reviewed number.

    An automatic rollback does not count, because this deployment may be the fix for the release that failed. None
    skips the review.
    """
    if reviewed is None:
        return None
    releases = list_releases(invocation.client, invocation.namespace)
    submitted = [
        release
        for release in releases
        if release.number > reviewed and not (release.restored_number and release.HasField("auto_rollback"))
    ]
    if not submitted:
        return reviewed
    if affected := _list_affected(prepared, submitted):
        risk = Risk(
            RiskKind.CONCURRENT_RELEASE,
            f"{_describe_release(affected[0])} was submitted while this command was running, and would be replaced",
            "check it with `cloudless compose history`, update your checkout, and run the command again",
        )
        commit = find_newer_commit(prepared, releases)
        invocation.review.confirm([risk, build_older_commit_risk(commit)] if commit else [risk], accepted)
    return get_newest_number(releases)


def _list_affected(prepared: PreparedProject, releases: Sequence[ReleaseSummary]) -> Sequence[ReleaseSummary]:
    """Return the releases that the deployment could undo. Jobs in a monorepo deploy their services independently."""
    if not prepared.selection.services:
        return releases
    selected = prepared.conversion.manifests
    return [release for release in releases if any(change.service in selected for change in release.changes)]


def _describe_release(release: ReleaseSummary) -> str:
    author = f" (by {describe_actor(release.created_by)})" if release.created_by else ""
    return f"release {release.number}{author}"
