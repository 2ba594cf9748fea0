"""Find the copy of each volume that survives a loss, assuming that the disks of the lost nodes never return."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator
from dataclasses import replace

from cloudless.core.backups.volumes.catalog import (
    find_storage_node,
    index_repositories,
    list_repositories,
    list_restorable,
    list_volumes_with_data,
)
from cloudless.core.backups.volumes.live_copies import is_unconfirmed
from cloudless.core.backups.volumes.origin_backups import list_origin_backups
from cloudless.core.model import BackupRepository, VolumeRecord, VolumeSnapshot, VolumeStandby
from cloudless.core.monitoring.loss_report import (
    AUTOMATIC_FAILOVER,
    LOST,
    MANUAL_FAILOVER,
    RECREATED,
    RESTORE,
    STANDBY_LOST,
    VolumeOutcome,
)
from cloudless.core.monitoring.what_if.failovers import explain_no_failover, measure_loss_s
from cloudless.core.standbys.groups import find_volume_group
from cloudless.core.standbys.standby_choice import is_disk_gone
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.volume_lookup import find_volume


def list_volume_outcomes(
    before: View, after: View, lost_node_ids: Collection[str], *, has_quorum: bool
) -> Iterator[VolumeOutcome]:
    """Yield an outcome for each volume whose data or standby is on a lost node."""
    repositories = index_repositories(before)
    for record in list_volumes_with_data(before):
        standby, stored = find_standby(before, record), find_volume(after, record.namespace, record.name)
        if record.node_id not in lost_node_ids:
            if standby is not None and standby.node_id in lost_node_ids:
                reason = "no failover is possible until a new standby is complete"
                yield _build_outcome(record, STANDBY_LOST, reason, loss_s=0.0)
        elif stored is not None and stored.record.replaced_id == record.id:
            yield _build_outcome(
                record, RECREATED, "the container gets an empty volume", to_node_id=stored.record.node_id
            )
        elif standby is not None and _survives(before, standby, lost_node_ids):
            yield _describe_failover(after, record, standby, has_quorum=has_quorum)
        else:
            yield _describe_backup(after, record, repositories.get((record.namespace, record.id), ()), lost_node_ids)


def _survives(view: View, standby: VolumeStandby, lost_node_ids: Collection[str]) -> bool:
    is_lost = standby.node_id in lost_node_ids or is_disk_gone(view, standby.node_id, standby.agent_id)
    return bool(standby.snapshot_id) and not is_lost


def _describe_failover(after: View, record: VolumeRecord, standby: VolumeStandby, *, has_quorum: bool) -> VolumeOutcome:
    loss_s = measure_loss_s(after, record.node_id, standby.captured_at_ms)
    outcome = _build_outcome(record, AUTOMATIC_FAILOVER, "", to_node_id=standby.node_id, loss_s=loss_s)
    group = find_volume_group(after, record.namespace, record.name)
    if group is None or group.node_id != record.node_id:
        return outcome
    reason = explain_no_failover(after, group) if has_quorum else "the quorum must be restored first"
    return replace(outcome, outcome=MANUAL_FAILOVER, reason=reason)


def _describe_backup(
    after: View, record: VolumeRecord, repositories: Iterable[BackupRepository], lost_node_ids: Collection[str]
) -> VolumeOutcome:
    own = _list_surviving(after, repositories, lost_node_ids)
    if times_ms := [snapshot.current_at_ms for snapshot in own if not is_unconfirmed(snapshot)]:
        reason = f"requires `cloudless backup restore {qualified(record.namespace, record.name)}`"
        return _build_outcome(record, RESTORE, reason, loss_s=measure_loss_s(after, record.node_id, max(times_ms)))
    for repository, event, covered_until_ms in list_origin_backups(after, record):
        if _list_surviving(after, [repository], lost_node_ids):
            reason = f"the newest backup predates the volume's {event}, so the writes since then are lost"
            loss_s = measure_loss_s(after, record.node_id, covered_until_ms)
            return _build_outcome(record, RESTORE, reason, loss_s=loss_s)
    if own:
        return _build_outcome(record, LOST, "only unconfirmed backups remain, which may lack files")
    if _list_surviving(after, list_repositories(after, record.namespace, record.name), lost_node_ids):
        return _build_outcome(record, LOST, "only backups from before the volume was replaced remain")
    return _build_outcome(record, LOST, "no complete standby or backup remains")


def _list_surviving(
    view: View, repositories: Iterable[BackupRepository], lost_node_ids: Collection[str]
) -> list[VolumeSnapshot]:
    return [
        snapshot
        for repository in repositories
        if (storage := find_storage_node(repository)) is None or storage.node_id not in lost_node_ids
        for snapshot in list_restorable(view, repository)
    ]


def _build_outcome(
    record: VolumeRecord, outcome: str, reason: str, *, to_node_id: str = "", loss_s: float | None = None
) -> VolumeOutcome:
    return VolumeOutcome(
        namespace=record.namespace,
        name=record.name,
        node_id=record.node_id,
        to_node_id=to_node_id,
        outcome=outcome,
        loss_s=loss_s,
        reason=reason,
    )
