"""Add an event to each change of the leader that displaces a volume's data, so that a crash cannot lose the event."""

from __future__ import annotations

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import EventRecord, Severity, SwitchKind, VolumeRecord, VolumeSwitch
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.volumes.recovery_state import is_lost_node
from cloudless.core.volumes.restore_state import describe_source, is_undoing, is_undone
from cloudless.core.volumes.volume_lookup import find_volume


def add_displacement_events(view: View, change: Change, now_ms: int) -> Change:
    """Return the change with its events. Its preconditions ensure that it overwrites the volume records in `view`."""
    events = [
        PutRecord(keys.event(event.id), event)
        for put in change.puts
        if isinstance(put.record, VolumeRecord) and (event := _build_event(view, put.record, now_ms))
    ]
    return replace(change, puts=(*change.puts, *events)) if events else change


def _build_event(view: View, volume: VolumeRecord, now_ms: int) -> EventRecord | None:
    stored = find_volume(view, volume.namespace, volume.name)
    if stored is None or stored.record.id == volume.id or not (description := _describe(stored.record, volume)):
        return None
    kind, message, severity = description
    leader = next(iter(view.candidates()), None)
    return EventRecord(
        id=f"{now_ms:013d}-{volume.id}",
        at_ms=now_ms,
        kind=kind,
        subject=f"volume/{volume.namespace}/{volume.name}",
        message=message,
        severity=severity,
        source=leader.record.coordinator_id if leader else "",
        term=leader.term if leader else 0,
    )


def _describe(before: VolumeRecord, after: VolumeRecord) -> tuple[str, str, Severity] | None:
    if not before.node_id:
        return None
    if is_undoing(before) and is_undone(after):
        message = f"the restore was undone; the restored data remains in copy {before.id} on node {before.node_id}"
        return "VolumeRestoreUndone", message, Severity.INFO
    if after.restore is not None and after.restore.id == after.id:
        message = f"restored from {describe_source(after.restore.source)} on node {after.node_id}"
        if not is_lost_node(before.node_id):
            message += f"; the previous data on node {before.node_id} was not deleted"
        return "VolumeRestored", message, Severity.INFO
    if (other := after.other_version) is not None and other != before.other_version:
        kept = f"the PostgreSQL {other.major} data remains in copy {before.id} on node {before.node_id}"
        return "VolumeRestored", f"switched to PostgreSQL {other.current_major}; {kept}", Severity.INFO
    if after.switch is not None and after.switch.id == after.id:
        return _describe_switch(before, after.switch)
    if after.replaced_id == before.id:
        message = (
            f"the container cannot use the data on node {before.node_id} and starts on node {after.node_id} with an "
            "empty volume; the previous data is kept, and you can restore it with `cloudless volume adopt`"
        )
        return "VolumeReplaced", message, Severity.WARNING
    return None


def _describe_switch(before: VolumeRecord, switch: VolumeSwitch) -> tuple[str, str, Severity]:
    captured = format_backup_time(switch.captured_at_ms)
    kept = f"writes after {captured} remain only in copy {before.id} on node {before.node_id}"
    if switch.kind is SwitchKind.REVERT:
        return "VolumeReverted", f"reverted to a snapshot; {kept}", Severity.INFO
    if switch.replay_error:
        kept += f"; the received log is kept in the backup target, but was not replayed: {switch.replay_error}"
    cause = "automatically" if switch.automatic else "at a user's request"
    return "VolumeFailedOver", f"failed over to node {switch.node_id} {cause}; {kept}", Severity.WARNING
