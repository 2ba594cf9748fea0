"""Decide whether the copy of a backup target is complete, and plan the records that follow its new address.

If the old location is lost, only the cluster's records are compared. They cannot show that the oldest part of a log is
missing once a part of it has expired. After a forced move, the missing backups are reported as damaged.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.volumes.targets import has_same_address
from cloudless.core.backups.wal.damage import exclude_damaged
from cloudless.core.backups.wal.missing_uploads import infer_missing_uploads
from cloudless.core.backups.wal.retention import request_log_check
from cloudless.core.backups.wal.streams import to_wal_repository
from cloudless.core.model import BackupRepository, BackupTargetRecord, StateBackupStatus
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.text.backup_labels import SHORT_ID_LENGTH, format_backup_time
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict

LISTED_FAULTS_MAX = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class ExpectedRepository:
    """What the cluster's records say about one restic repository of a target. A log has its volume's `record`."""

    path: str
    title: str
    generation: int
    snapshot_ids: frozenset[str] = frozenset()
    record: BackupRepository | None = None
    is_required: bool = False


@dataclass(frozen=True, slots=True)
class CopyFault:
    """`snapshots` includes those with the `missing_ids`. `is_damaged` means that data files are missing too."""

    repository: ExpectedRepository
    description: str
    snapshots: tuple[ResticSnapshot, ...] = ()
    missing_ids: frozenset[str] = frozenset()
    is_damaged: bool = False

    def __str__(self) -> str:
        return f"{self.repository.path} ({self.repository.title}) {self.description}"


def is_move(view: View, target: BackupTargetRecord) -> bool:
    """Return whether these settings give a target with volume backups another address."""
    existing = catalog.find_target(view, target.name)
    if existing is None or has_same_address(existing, target):
        return False
    return any(repository.snapshots for repository in catalog.list_target_repositories(view, target.name))


def list_volume_repositories(view: View, target_name: str) -> Iterator[ExpectedRepository]:
    """Yield the backups and the logs of all volumes, including those that were replaced or deleted."""
    for record in catalog.list_target_repositories(view, target_name):
        name = qualified(record.namespace, record.volume)
        yield ExpectedRepository(
            path=catalog.format_repository_path(record),
            title=f"the backups of volume {name}",
            generation=record.generation,
            snapshot_ids=frozenset(snapshot.id for snapshot in catalog.list_restorable(view, record)),
        )
        if record.wal is not None:
            yield ExpectedRepository(
                path=_format_wal_path(record),
                title=f"the log of volume {name}",
                generation=record.generation,
                record=record,
            )


def list_source_nodes(view: View, target_name: str) -> list[str]:
    """Return the online nodes whose volumes are backed up to a target."""
    records = catalog.list_target_repositories(view, target_name)
    volumes = filter(None, (catalog.find_source_volume(view, record) for record in records))
    node_ids = {volume.node_id for volume in volumes}
    return sorted(node.id for node in view.nodes.values() if node.reachable and node.id in node_ids)


def find_fault(
    expected: ExpectedRepository,
    copied: Sequence[ResticSnapshot] | None,
    original: Sequence[ResticSnapshot] | None,
    damage: str = "",
) -> CopyFault | None:
    """A listing is None if its repository is missing or unreadable. `damage` is the result of the copy's check."""
    required = original
    if required is None:
        required = infer_missing_uploads(expected.record, copied or ()) if expected.record is not None else ()
    required_ids = expected.snapshot_ids.union(snapshot.id for snapshot in required)
    missing_ids = required_ids.difference(snapshot.id for snapshot in copied or ())
    if copied is None and (missing_ids or expected.is_required or original is not None):
        description = damage or "is missing"
    elif missing_ids and original is None and expected.record is not None:
        description = f"lacks a part of the log before {format_backup_time(required[0].time_ms)}"
    elif missing_ids:
        example = min(missing_ids)[:SHORT_ID_LENGTH]
        description = f"lacks {len(missing_ids)} of {len(required_ids)} backups, such as {example}"
    elif not (description := damage):
        return None
    missing = (snapshot for snapshot in required if snapshot.id in missing_ids)
    return CopyFault(expected, description, (*(copied or ()), *missing), missing_ids, bool(damage))


def build_refusal(target: BackupTargetRecord, faults: Sequence[CopyFault], risks: Sequence[str]) -> Conflict:
    """List everything that --force would accept."""
    reasons, fixes = list(risks), ["fix the access"] if risks else []
    if faults:
        reasons.append(f"the copy in {target.url} is incomplete: {_format_faults(faults)}")
        fixes.append(f"run `cloudless backup target pause {target.name}` and copy the files again")
    return Conflict(
        f"backup target {target.name} was not moved: {'; '.join(reasons)}",
        hint=f"{', '.join(fixes)}, and then repeat this command; if that is impossible, use `cloudless backup target "
        "move --force`",
    )


def _format_faults(faults: Sequence[CopyFault]) -> str:
    listed = [str(fault) for fault in faults[:LISTED_FAULTS_MAX]]
    if len(faults) > len(listed):
        listed.append(f"{len(faults) - len(listed)} more repositories are incomplete")
    return "; ".join(listed)


def plan_moved_records(view: View, target: BackupTargetRecord, faults: Collection[CopyFault], now_ms: int) -> Change:
    """Make a new cluster state due, and record the accepted faults."""
    status = get_status(view, catalog.get_target(view, target.name))
    status = replace(status, url=target.url, attempted_at_ms=0, failures=0, error="", artifacts_due_ms=0)
    if faults:
        status = StateBackupStatus(target=target.name, url=target.url, maintenance_due_ms=now_ms)
    puts = [PutRecord(keys.state_backup(target.name), status)]
    faults_by_path = {fault.repository.path: fault for fault in faults}
    for record in catalog.list_target_repositories(view, target.name):
        updated = record
        if (log_fault := faults_by_path.get(_format_wal_path(record))) is not None:
            updated = _record_log_fault(target, record, log_fault, now_ms)
        if catalog.format_repository_path(record) in faults_by_path:
            updated = replace(updated, needs_repair=True)
        if updated != record:
            puts.append(PutRecord(catalog.repository_key(record), updated))
    return Change(puts=tuple(puts), preconditions=tuple(record_unchanged(view, put.key) for put in puts))


def _record_log_fault(
    target: BackupTargetRecord, record: BackupRepository, fault: CopyFault, now_ms: int
) -> BackupRepository:
    """Keep the log on both sides of each gap. Only a repair can identify the uploads that have lost data files."""
    lost_ids = fault.missing_ids
    if fault.is_damaged and target.append_only and not target.has_pruning_credentials:
        lost_ids = frozenset(snapshot.id for snapshot in fault.snapshots)
    elif fault.is_damaged:
        record = request_log_check(record)
    return exclude_damaged(record, fault.snapshots, lost_ids, now_ms, "the copy of the target was incomplete")


def _format_wal_path(record: BackupRepository) -> str:
    return catalog.format_repository_path(to_wal_repository(record))
