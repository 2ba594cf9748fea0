"""Determine which images a node with a full disk can remove from Docker, and what `image prune` would delete."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.image_expiry import list_expired_images
from cloudless.core.artifacts.image_references import list_unreferenced_images
from cloudless.core.artifacts.kept_releases import KEPT_MIN, RELEASES_MAX, read_limits
from cloudless.core.artifacts.references import find_uses, map_uses
from cloudless.core.artifacts.replication import list_needed_versions
from cloudless.core.model import ArtifactKind, ArtifactVersion, ComposeProjectRecord
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.state.releases import list_projects

PRUNE_AGE_MS = 3_600_000
"""The default of `image prune --older-than`."""
DEPLOYMENT_DELAY_MS = 300_000
"""How long Docker keeps an image that was pushed and has not been deployed yet."""


@dataclass(frozen=True, slots=True)
class Pruning:
    """The images that a prune deletes. The record of each image lists only its deleted versions.

    The leader deletes the `expired` images, and the client deletes the `unreferenced` ones.
    """

    expired: tuple[StoredArtifact, ...]
    unreferenced: tuple[StoredArtifact, ...]


def list_idle_digests(view: View, now_ms: int) -> list[str]:
    """Return the image versions that neither run nor would run after a rollback or a failover.

    A backup loads its image from the cluster's store when it needs it.
    """
    images = _list_images(view, "")
    uses = map_uses(view, dict.fromkeys((stored.record.namespace for stored in images), KEPT_MIN))
    needed = {use.digest for stored in images for use in find_uses(uses, stored) if not use.by_backup}
    released = {use.digest for entries in map_uses(view, {}).values() for use in entries}
    versions = [version for stored in images for version in stored.record.versions]
    recent = {version.digest for version in versions if now_ms - version.pushed_at_ms < DEPLOYMENT_DELAY_MS}
    return sorted({version.digest for version in versions} - needed - (recent - released))


def select_projects(view: View, namespace: str) -> list[ComposeProjectRecord]:
    """An empty `namespace` selects all projects."""
    return [project for project in list_projects(view) if namespace in ("", project.namespace)]


def plan_limit(view: View, namespace: str, count: int) -> Change | None:
    """Store how many releases of the selected projects keep their images. Return None if nothing changes."""
    stored_count = count if count < RELEASES_MAX else 0
    puts = tuple(
        PutRecord(keys.project(project.namespace), replace(project, kept_releases=stored_count))
        for project in select_projects(view, namespace)
        if project.kept_releases != stored_count
    )
    preconditions = tuple(record_unchanged(view, put.key) for put in puts)
    reason = f"keep the images of {count} releases"
    return Change(puts=puts, preconditions=preconditions, reason=reason) if puts else None


def preview_pruning(view: View, namespace: str, count: int, age_ms: int, now_ms: int) -> Pruning:
    """Return what is deleted if `count` releases keep their images. 0 keeps the stored limits. Raises Conflict."""
    limits = read_limits(view)
    if count:
        limits |= {project.namespace: count for project in select_projects(view, namespace)}
        limits = {name: limit for name, limit in limits.items() if limit < RELEASES_MAX}
    uses = map_uses(view, limits)
    expired_keys = {stored.key for stored in list_expired_images(view, now_ms, limits)}
    expired = []
    for stored in _list_images(view, namespace):
        needed = [] if stored.key in expired_keys else list_needed_versions(view, stored, uses, limits, now_ms)
        if versions := tuple(version for version in stored.record.versions if version not in needed):
            expired.append(with_only(stored, versions))
    unreferenced = list_unreferenced_images(view, namespace, now_ms - age_ms, limits)
    return Pruning(tuple(expired), tuple(stored for stored in unreferenced if stored.key not in expired_keys))


def list_prune_commands(view: View, namespace: str, now_ms: int) -> Iterator[tuple[str, set[tuple[str, str]]]]:
    """Yield the commands that free space, mildest first, with the namespace and digest of each deleted version.

    A command names no other namespace than the given one. Raises Conflict.
    """
    for scope in (namespace, ""):
        has_higher_limit = any(project.kept_releases != KEPT_MIN for project in select_projects(view, scope))
        count = KEPT_MIN if has_higher_limit else 0
        for age_ms in (PRUNE_AGE_MS, 0):
            options = (
                f"--keep-releases {count}" if count else "",
                "" if age_ms else "--older-than 0s",
                f"-n {scope}" if scope else "",
            )
            pruning = preview_pruning(view, scope, count, age_ms, now_ms)
            yield " ".join(("cloudless image prune", *filter(None, options))), _list_deleted(view, pruning)


def with_only(stored: StoredArtifact, versions: tuple[ArtifactVersion, ...]) -> StoredArtifact:
    return replace(stored, record=replace(stored.record, versions=versions))


def _list_deleted(view: View, pruning: Pruning) -> set[tuple[str, str]]:
    """Omit the versions that remain under another name."""
    pruned = (*pruning.expired, *pruning.unreferenced)
    deleted = {(stored.key, version.digest) for stored in pruned for version in stored.record.versions}
    remaining = {
        (stored.record.namespace, version.digest)
        for stored in list_artifacts(view)
        for version in stored.record.versions
        if (stored.key, version.digest) not in deleted
    }
    return {
        (stored.record.namespace, version.digest) for stored in pruned for version in stored.record.versions
    } - remaining


def _list_images(view: View, namespace: str) -> list[StoredArtifact]:
    return [stored for stored in list_artifacts(view, namespace) if stored.record.kind is ArtifactKind.IMAGE]
