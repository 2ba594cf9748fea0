"""Derive the fence of each task from the volumes that the task mounts.

The fence is not part of the task's template, so a new fence restarts no task, and a rollback cannot remove the fence.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import FailoverMode, VolumeFence, VolumeRecord
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.volume_lookup import StoredVolume


def build_fence(volumes: Iterable[VolumeRecord]) -> VolumeFence | None:
    """Return the fence for a new task that mounts `volumes`, or None if no volume has automatic failover."""
    protections = [volume.protection for volume in volumes if volume.protection is not None]
    automatic = [protection for protection in protections if protection.failover is FailoverMode.AUTO]
    if not automatic:
        return None
    return VolumeFence(
        stop_after_s=min(protection.stop_after_s for protection in automatic),
        stop_grace_s=min(protection.stop_grace_s for protection in automatic),
    )


def plan_fence_updates(view: View) -> tuple[Change, ...]:
    """Plan to update `fence` and `protected_volume_ids` of active tasks after a volume's protection has changed.

    A task that mounts a former directory of a volume keeps its fence.
    """
    volumes = {
        entry.record.id: StoredVolume(entry.record, entry.mod_revision)
        for entry in view.entries_of(VolumeRecord).values()
    }
    changes = []
    for node_id in sorted({volume.record.node_id for volume in volumes.values()}):
        for task in (view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id))):
            volume_ids = set(task.desired.volume_ids.values())
            if volume_ids and task.active and volume_ids <= volumes.keys():
                changes.append(_plan_update(view, task, [volumes[id] for id in sorted(volume_ids)]))
    return tuple(change for change in changes if change is not None)


def _plan_update(view: View, task: Task, volumes: list[StoredVolume]) -> Change | None:
    records = [volume.record for volume in volumes]
    updated = replace(
        task.desired,
        fence=_update_fence(task.desired.fence, build_fence(records), view.revision),
        protected_volume_ids=_update_protected_ids(view, task, records),
    )
    if updated == task.desired:
        return None
    key = keys.task_desired(task.id)
    unchanged_volumes = (
        Precondition(keys.volume(volume.record.namespace, volume.record.name), volume.mod_revision)
        for volume in volumes
    )
    return Change(
        puts=(PutRecord(key, updated),),
        preconditions=(Precondition(key, task.desired_revision), *unchanged_volumes),
        reason=f"update the volume protection of task {task.id}",
    )


def _update_fence(existing: VolumeFence | None, required: VolumeFence | None, revision: int) -> VolumeFence | None:
    if required is None:
        return None
    if existing and (existing.stop_after_s, existing.stop_grace_s) == (required.stop_after_s, required.stop_grace_s):
        return existing
    return replace(required, revision=revision)


def _update_protected_ids(view: View, task: Task, volumes: list[VolumeRecord]) -> tuple[str, ...]:
    """Add only directories that are already in the pool. The conversion of any other directory replaces the task."""
    existing, node = task.desired.protected_volume_ids, view.nodes.get(task.desired.node_id)
    protected = {volume.id for volume in volumes if volume.protection is not None}
    directories = node.info.volumes if protected and node is not None and node.info is not None else ()
    pooled = (directory.id for directory in directories if directory.pooled)
    return tuple(volume_id for volume_id in dict.fromkeys((*existing, *pooled)) if volume_id in protected)
