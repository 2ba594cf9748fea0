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
    """Plan to add, change or remove the fences of active tasks after the protection of their volumes has changed.

    A task that mounts a former directory of a volume keeps its fence.
    """
    volumes = {
        entry.record.id: StoredVolume(entry.record, entry.mod_revision)
        for entry in view.entries_of(keys.Kind.VOLUME).values()
        if isinstance(entry.record, VolumeRecord)
    }
    changes = []
    for node_id in sorted({volume.record.node_id for volume in volumes.values()}):
        for task in (view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id))):
            volume_ids = set(task.desired.volume_ids.values())
            if volume_ids and task.active and volume_ids <= volumes.keys():
                changes.append(_plan_update(task, [volumes[id] for id in sorted(volume_ids)], view.revision))
    return tuple(change for change in changes if change is not None)


def _plan_update(task: Task, volumes: list[StoredVolume], revision: int) -> Change | None:
    fence, existing = build_fence(volume.record for volume in volumes), task.desired.fence
    if fence == (existing and VolumeFence(stop_after_s=existing.stop_after_s, stop_grace_s=existing.stop_grace_s)):
        return None
    key = keys.task_desired(task.id)
    unchanged_volumes = (
        Precondition(keys.volume(volume.record.namespace, volume.record.name), volume.mod_revision)
        for volume in volumes
    )
    return Change(
        puts=(PutRecord(key, replace(task.desired, fence=replace(fence, revision=revision) if fence else None)),),
        preconditions=(Precondition(key, task.desired_revision), *unchanged_volumes),
        reason=f"{'set' if fence else 'remove'} the volume fence of task {task.id}",
    )
