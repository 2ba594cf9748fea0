"""Query the restore request in a volume's record, and its effect on tasks and on other requests.

`core.backups.restores` creates and carries out the requests.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace

from cloudless.core.model import RestorePhase, RestoreSource, VolumeRecord, VolumeRestore
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.text.backup_labels import format_backup_time, format_replay_time
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.volume_lookup import find_volume, list_stale_nodes
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

_ACTIVE_PHASES = (RestorePhase.DOWNLOADING, RestorePhase.SWITCHING, RestorePhase.UNDOING)
_UNFINISHED_PHASES = (RestorePhase.DOWNLOADING, RestorePhase.SWITCHING, RestorePhase.FAILED)


def find_restore(record: VolumeRecord) -> VolumeRestore | None:
    """Return a volume's active restore, or None if no restore is in progress."""
    return record.restore if record.restore is not None and record.restore.phase in _ACTIVE_PHASES else None


def has_unfinished_restore(record: VolumeRecord) -> bool:
    """Return whether a restore is active or has failed. Such a volume is never replaced by an empty volume."""
    return record.restore is not None and record.restore.phase in _UNFINISHED_PHASES


def is_switching(record: VolumeRecord) -> bool:
    return record.restore is not None and record.restore.phase in (RestorePhase.SWITCHING, RestorePhase.UNDOING)


def is_undoing(record: VolumeRecord) -> bool:
    return record.restore is not None and record.restore.phase is RestorePhase.UNDOING


def is_undone(record: VolumeRecord) -> bool:
    return record.restore is not None and record.restore.phase is RestorePhase.UNDONE


def describe_source(source: RestoreSource) -> str:
    origin = "the standby" if source.standby_of else f"backup {source.snapshot_id[:8]}"
    if source.wal_stream_id:
        origin = f"the log up to {_format_end(source)} and {origin}"
    return f"{origin} of volume {qualified(source.namespace, source.volume)}" if source.namespace else origin


def _format_end(source: RestoreSource) -> str:
    if source.replays_all:
        return format_backup_time(source.captured_at_ms)
    return format_replay_time(source.captured_at_ms, source.excluded_us)


def list_active_sources(view: View, *, with_clones: bool = True) -> Iterator[tuple[RestoreSource, str]]:
    """Yield the source of each active restore or clone, with its namespace filled in, and the receiving node."""
    for volume in list_records(view, VolumeRecord):
        if (restore := find_restore(volume)) is not None and (with_clones or not restore.source.namespace):
            yield replace(restore.source, namespace=restore.source.namespace or volume.namespace), restore.node_id


def describe_restore_action(record: VolumeRecord) -> str:
    if record.restore is not None and record.restore.upgrade is not None:
        return f"converted to PostgreSQL {record.restore.upgrade.new.label}"
    return "returned to its data from before a restore" if is_undoing(record) else "restored from a backup"


def is_waiting_for_restore(view: View, record: VolumeRecord) -> bool:
    """Return whether an active restore prevents the volume's tasks from running."""
    return find_restore(record) is not None and (is_switching(record) or not is_data_available(view, record))


def is_data_available(view: View, record: VolumeRecord) -> bool:
    """Return whether the disk that stores a volume's current data belongs to a reachable node."""
    node = view.nodes.get(record.node_id)
    return node is not None and node.reachable and node.info is not None and node.info.agent_id == record.agent_id


def mark_failed(record: VolumeRecord, message: str) -> VolumeRecord:
    """End an active restore or undo. After a failed undo, the restore is still complete and can be undone again."""
    assert record.restore is not None, "cannot mark the restore as failed: the volume has no restore request"
    phase = RestorePhase.COMPLETED if is_undoing(record) else RestorePhase.FAILED
    return replace(record, restore=replace(record.restore, phase=phase, message=message))


def build_retry_action(record: VolumeRecord) -> ProblemAction:
    """Return the command that repeats a volume's failed restore."""
    assert record.restore is not None, "cannot repeat the restore: the volume has no restore request"
    source = record.restore.source
    at_flag = f" --at '{_format_end(source)}'" if source.wal_stream_id else ""
    if source.namespace:
        arguments = f"{qualified(source.namespace, source.volume)} {record.namespace}/{record.name}{at_flag}"
        return build_action("volume clone", record.namespace, record.name, arguments=arguments)
    flags = (at_flag.lstrip() or f"--id {source.snapshot_id[:8]}") + (
        f" --as {record.name}" if record.name != source.volume else ""
    )
    arguments = f"{qualified(record.namespace, source.volume)} {flags}"
    # A client must not mistake the restore of a copy for a restore that replaces the source volume.
    if record.name != source.volume:
        return build_action(
            "backup restore", record.namespace, record.name, arguments=arguments, kind="backup-restore-as"
        )
    return build_action("backup restore", record.namespace, record.name, arguments=arguments)


def describe_restore_wait(view: View, namespace: str, names: Iterable[str]) -> Wait:
    """Return why a restore prevents a task from starting with the named volumes, or "" if no restore does."""
    volumes = filter(None, (find_volume(view, namespace, name) for name in names))
    return next(filter(None, (_describe_wait(view, stored.record) for stored in volumes)), NO_WAIT)


def _describe_wait(view: View, record: VolumeRecord) -> Wait:
    restore = record.restore
    if restore is None:
        return NO_WAIT
    if restore.upgrade is not None:
        activity = f"volume {record.name} is being {describe_restore_action(record)}"
        return WaitReason.VOLUME_BUSY.describe(activity) if is_switching(record) else NO_WAIT
    if is_undoing(record):
        return WaitReason.VOLUME_BUSY.describe(f"the restore of volume {record.name} is being undone")
    if is_waiting_for_restore(view, record):
        progress = f"{format_size(restore.restored_bytes)} of {format_size(restore.source.size_bytes)}"
        return WaitReason.VOLUME_BUSY.describe(
            f"volume {record.name} is being restored from a backup ({restore.message or progress})"
        )
    if restore.phase is not RestorePhase.FAILED:
        return NO_WAIT
    if not is_data_available(view, record):
        full_name, node = qualified(record.namespace, record.name), view.nodes.get(record.node_id)
        reason = WaitReason.NODE_UNAVAILABLE if node is not None and not node.reachable else WaitReason.VOLUME_LOST
        return reason.describe(
            f"volume {record.name} was not restored: {restore.message}. Run {build_retry_action(record)} "
            f"to try again, or `cloudless volume release {full_name}` to start with an empty volume"
        )
    if restore.node_id in list_stale_nodes(view):
        return WaitReason.NODE_UNAVAILABLE.describe(
            f"waiting for node {restore.node_id} to report its volumes: volume {record.name} may have been restored "
            "there after the cluster state was backed up. If the node is permanently lost, run `cloudless node remove`"
        )
    return NO_WAIT
