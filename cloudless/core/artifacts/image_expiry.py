"""Delete the images that `up` has built once nothing references them and they are a week old.

In a project that limits its kept releases, they are deleted as soon as they are older than those releases.

Data can outlive the releases that wrote it, for example as the copy that a restore leaves. Each built image therefore
lists the volume directories to which it was the last to write, and is kept while one of them exists.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core.artifacts.artifact_catalog import StoredArtifact, list_artifacts
from cloudless.core.artifacts.image_references import (
    has_unreadable_references,
    list_directory_ids,
    list_unreferenced_images,
)
from cloudless.core.artifacts.kept_releases import Limits, find_oldest_kept_ms, read_limits
from cloudless.core.artifacts.names import get_image_tag
from cloudless.core.backups.volumes.catalog import is_paused, list_volumes_with_data
from cloudless.core.backups.volumes.commands import map_writer_images
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import View

AGE_MIN_MS = 7 * 86_400_000


def plan_image_expiry(view: View, now_ms: int) -> list[Change]:
    built = [stored for stored in list_artifacts(view) if stored.newest.built]
    if not built or is_paused(view) or has_unreadable_references(view):
        return []
    if updates := list(_plan_writer_updates(view, built)):
        return updates
    return [
        Change(
            deletes=(stored.key,),
            preconditions=(Precondition(stored.key, stored.mod_revision),),
            reason=f"delete the unused {stored.title} in namespace {stored.record.namespace}",
        )
        for stored in list_expired_images(view, now_ms, read_limits(view))
    ]


def list_expired_images(view: View, now_ms: int, limits: Limits) -> list[StoredArtifact]:
    def has_expired(stored: StoredArtifact) -> bool:
        namespace, pushed_at_ms = stored.record.namespace, stored.newest.pushed_at_ms
        is_displaced = namespace in limits and pushed_at_ms < find_oldest_kept_ms(view, namespace, limits)
        return stored.newest.built and (is_displaced or pushed_at_ms <= now_ms - AGE_MIN_MS)

    if is_paused(view) or has_unreadable_references(view):
        return []
    return list(filter(has_expired, list_unreferenced_images(view, "", now_ms, limits)))


def _plan_writer_updates(view: View, built: list[StoredArtifact]) -> Iterator[Change]:
    written: dict[tuple[str, str], set[str]] = {}
    for volume in list_volumes_with_data(view):
        for image in map_writer_images(view, volume.namespace, volume.name):
            written.setdefault((volume.namespace, get_image_tag(image)), set()).add(volume.id)
    idle_ids = list_directory_ids(view).difference(*written.values())
    for stored in built:
        current_ids = written.get((stored.record.namespace, stored.record.name), set())
        volume_ids = tuple(sorted(current_ids | idle_ids.intersection(stored.record.volume_ids)))
        if volume_ids != stored.record.volume_ids:
            yield Change(
                puts=(PutRecord(stored.key, replace(stored.record, volume_ids=volume_ids)),),
                preconditions=(Precondition(stored.key, stored.mod_revision),),
                reason=f"record the volumes to which {stored.title} has written",
                routine=True,
            )
