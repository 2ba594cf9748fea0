"""Compare the snapshots on each node with the cluster state, after every relevant change and periodically.

A sweep deletes unneeded snapshots, and keeps a retired standby as a copy if it is the only remaining data. If a primary
is unavailable, the sweep also records a newer snapshot that the standby received before a leader could record it.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.core.model import RetiredStandby, VolumeStandby
from cloudless.core.model.storage.standby import UNKNOWN_AGE_MS
from cloudless.core.plan import Change
from cloudless.core.standbys.base_snapshots import list_base_volume_ids
from cloudless.core.standbys.failover import check_primary
from cloudless.core.standbys.fallbacks import is_fallback
from cloudless.core.standbys.groups import (
    VolumeGroup,
    find_newest_standby,
    is_moving,
    list_protected_groups,
    list_volume_records,
)
from cloudless.core.standbys.kept_standbys import build_kept_directory, plan_kept_copy, plan_retired_update
from cloudless.core.standbys.snapshot_cleanup import (
    index_by_volume,
    is_view_complete,
    list_common_ids,
    must_keep,
    select_obsolete,
)
from cloudless.core.standbys.snapshot_ids import build_snapshot_id, is_cycle_snapshot
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.standby_records import list_standbys, plan_received_snapshot
from cloudless.core.standbys.unrecorded_standbys import plan_standby_recovery
from cloudless.errors import Unavailable

SWEEP_PERIOD_S = 300.0
RETRY_DELAY_S = 5.0
FAILOVER_PERIOD_S = 1.0
"""The period while a standby waits for a fence. Its primary may be disconnected only from the coordinators."""


@dataclass(slots=True)
class _Sweep:
    """The latest sweep of a node. `inputs` is the state whose change triggers another sweep."""

    job: Job | None = None
    inputs: object = None
    started_s: float = -math.inf


class PoolSweeper:
    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._sweeps: dict[str, _Sweep] = {}

    def reconcile(self, groups: Sequence[VolumeGroup]) -> None:
        """Start the sweeps that are due. Nodes that were never involved with a protected volume are not contacted."""
        view, now_s = self._context.view, self._context.clock.monotonic_s()
        standbys = list_standbys(view)
        node_ids = self._list_nodes(groups, standbys)
        self._sweeps = {node_id: self._sweeps.get(node_id) or _Sweep() for node_id in node_ids}
        shared_inputs = (
            [(group.ids, check_primary(view, group), group.records[0].switch) for group in groups],
            [(standby.source_id, standby.retired, bool(standby.snapshot_id)) for standby in standbys],
            [is_fallback(view, standby, former) for standby in standbys for former in standby.retired],
            [record.id for record in list_volume_records(view) if is_moving(record)],
            is_view_complete(view),
        )
        waiting_ids = {standby.node_id for standby in standbys if standby.failover_pending}
        for node_id, sweep in self._sweeps.items():
            period_s = FAILOVER_PERIOD_S if node_id in waiting_ids else SWEEP_PERIOD_S
            info = view.nodes[node_id].info
            if info is None or check_pool(view, node_id, info.agent_id):
                sweep.inputs = None
            elif _is_due(sweep, inputs := (shared_inputs, info.volumes), now_s, period_s):
                work = self._sweep(Disk(node_id, info.agent_id))
                sweep.job = self._context.jobs.start(f"checking the snapshots on node {node_id}", work)
                sweep.inputs, sweep.started_s = inputs, now_s

    def _list_nodes(self, groups: Sequence[VolumeGroup], standbys: Sequence[VolumeStandby]) -> list[str]:
        involved = {
            *self._sweeps,
            *self._context.target_node_ids,
            *(standby.node_id for standby in standbys),
            *(former.node_id for standby in standbys for former in standby.retired),
            *(record.move.node_id for group in groups for record in group.records if record.move is not None),
        }
        return sorted(
            node.id
            for node in self._context.view.nodes.values()
            if node.id in involved or (node.info and any(directory.pooled for directory in node.info.volumes))
        )

    async def _sweep(self, disk: Disk) -> None:
        context = self._context
        retired = [
            (standby, former)
            for standby in list_standbys(context.view)
            for former in standby.retired
            if Disk(former.node_id, former.agent_id) == disk
        ]
        snapshots = await context.storage.list_snapshots(disk)
        for group in list_protected_groups(context.view):
            if check_primary(context.view, group):
                await self._record_newest(disk, group, snapshots)
        base_ids = list_base_volume_ids(context.view, disk.node_id)
        kept = [
            former
            for standby, former in retired
            if must_keep(context.view, standby, former)
            or is_fallback(context.view, standby, former)
            or former.source_id in base_ids  # Without its entry, it would be mistaken for an unrecorded standby.
            # The snapshot of an abandoned first copy becomes obsolete only when a newer snapshot is recorded.
            or (former.source_id == standby.source_id and not standby.snapshot_id and disk.node_id != standby.node_id)
            or not is_view_complete(context.view)
        ]
        if obsolete := select_obsolete(context.view, disk.node_id, snapshots, context.build_snapshot_id()):
            if recovery := self._plan_recovery(disk, [snapshot for snapshot in snapshots if snapshot in obsolete]):
                await self._commit(recovery)  # The change triggers another sweep.
                return
            await context.storage.delete_snapshots(disk, index_by_volume(obsolete))
        for standby, former in retired:
            if former not in kept:
                await self._commit(*plan_retired_update(context.view, former, None))
            elif must_keep(context.view, standby, former):
                await self._keep_as_copy(disk, standby, former, snapshots)

    def _plan_recovery(self, disk: Disk, obsolete: Sequence[PoolSnapshot]) -> Change | None:
        """Prefer a volume's oldest snapshot, because a newer snapshot may be missing for the rest of its group."""
        term_start_id = build_snapshot_id(self._context.term, 0)  # A cluster restore always starts a new term.
        earlier = (snapshot for snapshot in obsolete if is_cycle_snapshot(snapshot.id) and snapshot.id < term_start_id)
        for snapshot in sorted(earlier, key=lambda snapshot: snapshot.id):
            found = RetiredStandby(
                source_id=snapshot.volume_id, node_id=disk.node_id, agent_id=disk.agent_id, snapshot_id=snapshot.id
            )
            if change := plan_standby_recovery(self._context.view, found, snapshot.label):
                return change
        return None

    async def _record_newest(self, disk: Disk, group: VolumeGroup, snapshots: Sequence[PoolSnapshot]) -> None:
        view = self._context.view
        standby, ids = find_newest_standby(view, group), list_common_ids(snapshots, group.ids)
        if standby is None or Disk(standby.node_id, standby.agent_id) != disk or not ids:
            return
        captured_at_ms, age_ms = standby.captured_at_ms, standby.age_ms  # These are valid bounds for a newer snapshot.
        if not standby.snapshot_id or age_ms >= UNKNOWN_AGE_MS:
            captured_at_ms = next(snapshot.captured_at_ms for snapshot in snapshots if snapshot.id == ids[-1])
            age_ms = UNKNOWN_AGE_MS
        change = plan_received_snapshot(
            view, group, disk.node_id, disk.agent_id, ids[-1], captured_at_ms=captured_at_ms, age_ms=age_ms
        )
        await self._commit(change)

    async def _commit(self, *changes: Change | None) -> None:
        """Fail the sweep if a change is not written, so that it is repeated after `RETRY_DELAY_S`."""
        if not await self._context.jobs.commit(*changes):
            raise Unavailable("the result could not be recorded in etcd; the check will be repeated")

    async def _keep_as_copy(
        self, disk: Disk, standby: VolumeStandby, former: RetiredStandby, snapshots: Sequence[PoolSnapshot]
    ) -> None:
        context = self._context
        by_id = {snapshot.id: snapshot for snapshot in snapshots if snapshot.volume_id == former.source_id}
        if not by_id:
            await self._commit(*plan_retired_update(context.view, former, None))
            return
        snapshot = by_id.get(former.snapshot_id) or by_id[max(by_id)]  # The recorded ID is consistent within its group.
        copy = build_kept_directory(context.view, standby, former, snapshot.captured_at_ms)
        await context.storage.clone(disk, snapshot.volume_id, snapshot.id, copy)
        await self._commit(*plan_kept_copy(context.view, former, copy, context.clock.wall_ms()))


def _is_due(sweep: _Sweep, inputs: object, now_s: float, period_s: float) -> bool:
    if sweep.job is None:
        return True
    if describe_failure(sweep.job):
        period_s = RETRY_DELAY_S
    return sweep.job.done() and (inputs != sweep.inputs or now_s >= sweep.started_s + period_s)
