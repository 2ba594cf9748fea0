"""Plan the steps of active restores. The plan depends only on the cluster state, so any leader can continue it.

::

    requested ─► a node is chosen ─► its agent restores a new directory ─► tasks stop ─► one change switches the volumes
              └► error or cancellation: the volumes are unchanged and the new directories are deleted

An agent reports a directory only when it is complete, so a bad backup never stops a task. The previous directory is
never deleted and becomes a copy. Tasks on an unreachable node do not delay the switch, because they can write only to
that copy. They stop when their node returns.

An undo repeats the last two steps with the previous directories. It deletes nothing, even if it is aborted.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any

from cloudless.core.backups.restores.destination import choose_destination
from cloudless.core.backups.restores.disk_space import UNMEASURED
from cloudless.core.backups.restores.major_versions import find_origin_id
from cloudless.core.backups.restores.previous_data import get_previous_data
from cloudless.core.backups.volumes.node_outages import is_briefly_offline
from cloudless.core.feature_gates import SAFE_DEFAULTS
from cloudless.core.model import RestorePhase, VolumeRecord, VolumeRestore
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.plan import Change
from cloudless.core.state.cluster_view import View, feature_level_of
from cloudless.core.versions import has_reached
from cloudless.core.volumes.database_versions import follow_data
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.directory_installs import Cause, Installation, install_directories
from cloudless.core.volumes.restore_state import find_restore, is_data_available, is_undoing, mark_failed
from cloudless.core.volumes.status import find_tasks_using
from cloudless.core.volumes.volume_lookup import StoredVolume, find_copies, write_records
from cloudless.errors import Conflict


@dataclass(frozen=True, slots=True)
class RestorePlan:
    """The changes to commit, and the volumes whose backups agents must download."""

    changes: tuple[Change, ...] = ()
    downloads: tuple[StoredVolume, ...] = ()


def find_active_restores(view: View) -> dict[tuple[str, str], list[StoredVolume]]:
    """Group the volumes that are being restored by namespace and request. Each group is sorted by name."""
    restores: dict[tuple[str, str], list[StoredVolume]] = {}
    for _, stored in sorted(view.entries_of(VolumeRecord).items()):
        record = stored.record
        if (restore := find_restore(record)) is not None:
            restores.setdefault((record.namespace, restore.order), []).append(StoredVolume(record, stored.mod_revision))
    return restores


def get_restore(volume: StoredVolume) -> VolumeRestore:
    assert volume.record.restore is not None, "expected a restore request in the volume's record"
    return volume.record.restore


def has_assignment_due(view: View) -> bool:
    """Return whether the next plan updates a restore without a node. Only such a plan needs the free disk space."""
    waiting = (volumes for volumes in find_active_restores(view).values() if not get_restore(volumes[0]).node_id)
    return any(_assign_node(view, volumes, UNMEASURED) is not None for volumes in waiting)


def plan_restores(view: View, now_ms: int, free_bytes: Mapping[str, int] = UNMEASURED) -> RestorePlan:
    changes: list[Change] = []
    downloads: list[StoredVolume] = []
    assignment: Change | None = None
    for volumes in find_active_restores(view).values():
        restore = get_restore(volumes[0])
        if restore.upgrade is not None:  # See `data_upgrades`.
            continue
        missing = [volume for volume in volumes if not is_downloaded(view, volume)]
        if restore.phase is RestorePhase.UNDOING:
            changes += filter(None, [_plan_undo(view, volumes, now_ms)])
        elif not restore.node_id:
            assignment = assignment or _assign_node(view, volumes, free_bytes)  # Each choice affects the next choice.
        elif not missing and _awaits_destination(view, volumes[0], now_ms):
            continue
        elif error := _check_destination(view, restore, is_complete=not missing):
            changes.append(abort_restore(view, volumes, error))
        elif missing:
            downloads += missing
        elif restore.phase is RestorePhase.DOWNLOADING:
            changes.append(_start_switch(view, volumes))
        elif not any(_is_in_use(view, volume.record) for volume in volumes):
            changes.append(_switch_volumes(view, volumes, now_ms))
    return RestorePlan((*changes, *filter(None, [assignment])), tuple(downloads))


def abort_restore(view: View, volumes: Sequence[StoredVolume], error: str) -> Change:
    """Return the change that marks a restore as failed and deletes its new directories, which no task has used."""
    failed = [replace(volume, record=mark_failed(volume.record, error)) for volume in volumes]
    if is_undoing(volumes[0].record):
        return write_records(failed, f"the restore of volume {_join_names(volumes)} was not undone: {error}")
    change = write_records(failed, f"volume {_join_names(volumes)} was not restored: {error}")
    return schedule_deletion(view, {restore.id: restore.node_id for restore in map(get_restore, volumes)}, change)


def record_progress(volume: StoredVolume, restored_bytes: int, message: str) -> Change:
    reason = f"volume {volume.record.name}: {restored_bytes >> 20} MiB restored"
    return replace(update_restores([volume], reason, restored_bytes=restored_bytes, message=message), routine=True)


def update_restores(volumes: Sequence[StoredVolume], reason: str, **fields: Any) -> Change:
    updated = [
        replace(volume, record=replace(volume.record, restore=replace(get_restore(volume), **fields)))
        for volume in volumes
    ]
    return write_records(updated, reason)


def _assign_node(view: View, volumes: Sequence[StoredVolume], free_bytes: Mapping[str, int]) -> Change | None:
    """Return the change that records the chosen node or a new reason to wait, or None if nothing has changed."""
    sources = {volume.record.name: get_restore(volume).source for volume in volumes}
    try:
        node = choose_destination(view, volumes[0].record.namespace, sources, free_bytes)
    except Conflict as error:
        is_known = get_restore(volumes[0]).message == error.message
        return None if is_known else update_restores(volumes, error.message, message=error.message)
    reason = f"restore volume {_join_names(volumes)} on node {node.id}"
    return update_restores(volumes, reason, node_id=node.id, agent_id=node.agent_id, message="")


def _start_switch(view: View, volumes: Sequence[StoredVolume]) -> Change:
    node = view.nodes[get_restore(volumes[0]).node_id]
    if not node.schedulable and any(_is_in_use(view, volume.record) for volume in volumes):
        error = f"node {node.id} was cordoned or drained during the restore, so the containers would not start again"
        return abort_restore(view, volumes, error)
    reason = f"volume {_join_names(volumes)} was downloaded; stopping its containers"
    return update_restores(volumes, reason, phase=RestorePhase.SWITCHING, message="")


def _switch_volumes(view: View, volumes: Sequence[StoredVolume], now_ms: int) -> Change:
    installations = []
    for volume in volumes:
        restore = replace(get_restore(volume), phase=RestorePhase.COMPLETED, displaced_id=volume.record.id)
        restore = replace(restore, restored_bytes=restore.source.size_bytes)
        finished = _finish_restore(view, volume, restore, restore.id, now_ms)
        installations.append(
            Installation(finished, restore.id, restore.node_id, restore.agent_id, restore.ordered_at_ms, now_ms)
        )
    reason = f"volume {_join_names(volumes)} was restored on node {installations[0].node_id}"
    return install_directories(view, Cause.RESTORE, installations, reason)


def _plan_undo(view: View, volumes: Sequence[StoredVolume], now_ms: int) -> Change | None:
    """Return the change that completes or aborts an undo, or None while the tasks are stopping."""
    try:
        copies = get_previous_data(view, [volume.record for volume in volumes])
    except Conflict as error:
        return abort_restore(view, volumes, error.message)
    if any(_is_in_use(view, volume.record) for volume in volumes):
        return None
    installations = []
    for volume, copy in zip(volumes, copies, strict=True):
        restore = replace(get_restore(volume), phase=RestorePhase.UNDONE, displaced_id=volume.record.id)
        finished = _finish_restore(view, volume, restore, copy.held.id, now_ms)
        installations.append(
            Installation(finished, copy.held.id, copy.node_id, copy.agent_id, restore.ordered_at_ms, now_ms)
        )
    reason = f"volume {_join_names(volumes)} was returned to its previous data on node {copies[0].node_id}"
    return install_directories(view, Cause.UNDO, installations, reason)


def _finish_restore(
    view: View, volume: StoredVolume, restore: VolumeRestore, directory_id: str, now_ms: int
) -> StoredVolume:
    """Update the fields that belong to the data, for the directory that the restore or its undo installs."""
    record, is_undo = volume.record, restore.phase is RestorePhase.UNDONE
    hostnames = restore.displaced_hostnames if is_undo else restore.source.hostnames
    # An undo also withdraws the user's choice, unless the previous data had been chosen earlier.
    is_withdrawn = is_undo and record.chosen_at_ms >= restore.ordered_at_ms
    if has_reached(feature_level_of(view), SAFE_DEFAULTS):
        restore = replace(restore, switched_at_ms=now_ms)
    finished = replace(
        record,
        restore=replace(restore, displaced_hostnames=record.hostnames, displaced_version=record.other_version),
        hostnames={**record.hostnames, **hostnames},
        other_version=_select_other_version(view, record, restore, directory_id),
        chosen_at_ms=0 if is_withdrawn else record.chosen_at_ms,
    )
    return replace(volume, record=finished)


def _select_other_version(
    view: View, record: VolumeRecord, restore: VolumeRestore, directory_id: str
) -> OtherVersion | None:
    if restore.phase is not RestorePhase.UNDONE:
        origin_id = find_origin_id(view, record, restore.source)
        return follow_data(view, record, origin_id, directory_id, restore.ordered_at_ms)
    followed = follow_data(view, record, directory_id, directory_id, restore.ordered_at_ms)
    if followed is None or restore.displaced_version is None:
        return restore.displaced_version
    # A rollback returns to the same copy as before the restore.
    return replace(restore.displaced_version, directory_majors=followed.directory_majors)


def _awaits_destination(view: View, volume: StoredVolume, now_ms: int) -> bool:
    """A missed heartbeat does not discard a finished download, unless that lets stopped tasks start on another node."""
    restore = get_restore(volume)
    delays_tasks = restore.phase is RestorePhase.SWITCHING and restore.node_id != volume.record.node_id
    return not delays_tasks and is_briefly_offline(view, restore.node_id, now_ms)


def _check_destination(view: View, restore: VolumeRestore, *, is_complete: bool) -> str:
    """Return why a restore must be aborted, or "". A download to an offline node is retried by the controller."""
    node = view.nodes.get(restore.node_id)
    if node is None or node.info is None:
        return f"node {restore.node_id} was removed"
    if node.info.agent_id != restore.agent_id:
        return f"the data disk of node {node.id} has been replaced"
    return f"node {node.id} is offline" if is_complete and not node.reachable else ""


def is_downloaded(view: View, volume: StoredVolume) -> bool:
    restore, copies = get_restore(volume), find_copies(view, volume.record.namespace, volume.record.name)
    return any((copy.held.id, copy.node_id) == (restore.id, restore.node_id) for copy in copies)


def _is_in_use(view: View, record: VolumeRecord) -> bool:
    return is_data_available(view, record) and bool(find_tasks_using(view, record.id, record.node_id))


def _join_names(volumes: Sequence[StoredVolume]) -> str:
    return ", ".join(volume.record.name for volume in volumes)
