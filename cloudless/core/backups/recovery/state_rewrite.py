"""Detach a restored cluster state from the hosts of the original cluster, which may still be running.

The result contains no address and no identity of those hosts. Their tasks and volumes look like the tasks and volumes
of removed nodes, even if a new host has the same name. Finished tasks are kept, so completed jobs do not run again.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from cloudless.core.backups.recovery.state_backups import list_skipped_periods
from cloudless.core.backups.volumes.target_pauses import clear_pause
from cloudless.core.backups.wal.streams import detach_streams
from cloudless.core.keys import Key
from cloudless.core.model import (
    ArtifactRecord,
    BackupRepository,
    BackupTargetRecord,
    ClusterRecord,
    EventRecord,
    IdentityRecord,
    NodeSpec,
    NotificationStatus,
    Record,
    Role,
    TaskDesired,
    TaskObserved,
    VolumeRecord,
)
from cloudless.core.model.event import NOTIFIED_EVENTS
from cloudless.core.model.run import Run, RunHistory, RunState
from cloudless.core.network.public_dns.node_addresses import ADDRESS_LABELS
from cloudless.core.volumes.recovery_state import LOST_NODE_PREFIX, is_lost_node
from cloudless.core.volumes.restore_state import (
    find_restore,
    has_unfinished_restore,
    is_undoing,
    is_undone,
    mark_failed,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class StateRewrite:
    """The origin of a restored state, and the node IDs and ports of the new cluster."""

    target: str
    saved_at_ms: int
    node_ids: tuple[str, ...]
    free_ports: bool
    drill: bool = False


def rewrite_record(rewrite: StateRewrite, key: Key, record: Record) -> Record | None:
    """Return the record for the new cluster, or None to delete the record."""
    match record:
        case ClusterRecord():
            return replace(
                record,
                automation_paused=True,
                recovering=True,
                drill=rewrite.drill,
                restored_from=rewrite.target,
                restored_state_at_ms=rewrite.saved_at_ms,
                common_ports_freed=rewrite.free_ports,
                skipped_periods=list_skipped_periods(record),
            )
        case NodeSpec():
            labels = {name: value for name, value in record.labels.items() if name not in ADDRESS_LABELS}
            is_inherited = key.parts[0] in rewrite.node_ids and (labels or record.taints)
            return NodeSpec(labels=labels, taints=record.taints) if is_inherited else None
        case IdentityRecord(role=Role.AGENT | Role.COORDINATOR, revoked_at_ms=0):
            return None
        case IdentityRecord(role=Role.AGENT | Role.COORDINATOR) if record.name in rewrite.node_ids:
            return None
        case TaskDesired():
            # Writers to network drives wait for `cluster resume`, which confirms that this task no longer runs.
            return replace(record, node_id=_mark_lost(record.node_id), given_up=True, prefetch=None)
        case TaskObserved():
            return replace(record, node_id=_mark_lost(record.node_id), host="", ports={}, ready=False)
        case VolumeRecord():
            return _detach_volume(replace(record, failovers=()))  # Their copies and times refer to the lost data.
        case EventRecord() if record.kind in NOTIFIED_EVENTS:
            return None  # The original cluster may have delivered the event after it saved this state.
        case NotificationStatus():
            return replace(record, pending_events=(), event_ids=())
        case BackupTargetRecord():
            return clear_pause(record)
        case BackupRepository():
            operations = (record.backup, record.verification, record.pruning)
            backup, verification, pruning = (
                replace(op, phase="", completed=op.requested, attempt=None, restarts=0) for op in operations
            )
            return replace(detach_streams(record), backup=backup, verification=verification, pruning=pruning)
        case RunHistory():
            return replace(record, runs=tuple(map(_stop_pending_run, record.runs)))
        case ArtifactRecord():
            return replace(record, versions=tuple(replace(version, holders=()) for version in record.versions))
    return None if key.kind.declaration.host_bound else record


def _detach_volume(record: VolumeRecord) -> VolumeRecord:
    if record.node_id:
        record = mark_failed(record, "") if is_undoing(record) else record
        restore = None if has_unfinished_restore(record) or is_undone(record) else record.restore
        return replace(record, node_id=_mark_lost(record.node_id), move=None, restore=restore, switch=None)
    if (restore := find_restore(record)) is None:
        return record
    # The failed request prevents an empty volume. The recovery repeats it after checking the target's credentials.
    restore = replace(restore, node_id=_mark_lost(restore.node_id), agent_id="", restored_bytes=0)
    return mark_failed(replace(record, restore=restore), "the original cluster was lost during the restore")


def _stop_pending_run(run: Run) -> Run:
    if run.state is not RunState.PENDING:
        return run
    return replace(run, state=RunState.STOPPED, message="the original cluster may have started it before the recovery")


def _mark_lost(node_id: str) -> str:
    return node_id if is_lost_node(node_id) else LOST_NODE_PREFIX + node_id
