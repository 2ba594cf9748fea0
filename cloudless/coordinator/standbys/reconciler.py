"""The leader's loop for protected volumes and restore points. Calls to agents are jobs, so none delays a failover."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.data_rollback_runner import DataRollbackRunner
from cloudless.coordinator.standbys.evacuation_runner import EvacuationRunner
from cloudless.coordinator.standbys.group_supervisor import GroupSupervisor
from cloudless.coordinator.standbys.lag_tracker import LagTracker
from cloudless.coordinator.standbys.move_runner import MoveRunner
from cloudless.coordinator.standbys.outage_timer import OutageTimer
from cloudless.coordinator.standbys.pool_sweeper import PoolSweeper
from cloudless.coordinator.standbys.switch_runner import SwitchRunner
from cloudless.coordinator.standbys.undo_snapshotter import UndoSnapshotter
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.plan import Change
from cloudless.core.standbys.base_snapshots import plan_base_expiry
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, list_protected_groups
from cloudless.core.standbys.standby_records import plan_retirements
from cloudless.core.standbys.switch_records import list_active_switches
from cloudless.core.standbys.switch_steps import SwitchFacts
from cloudless.core.state import Applied

POLL_PERIOD_S = 2.0
_GROUP_KINDS = frozenset({Kind.VOLUME, Kind.WORKLOAD})
_RELEVANT_KINDS = _GROUP_KINDS | {Kind.PROJECT, Kind.VOLUME_STANDBY, Kind.NODE_STATUS, Kind.NODE_INFO, Kind.NODE_SPEC}
_TASK_KINDS = frozenset({Kind.TASK_DESIRED, Kind.TASK_OBSERVED})


class StandbyReconciler:
    def __init__(self, context: StandbyContext, lags: LagTracker, outages: OutageTimer) -> None:
        self._context = context
        self._lags = lags
        self._outages = outages
        self._switch_runner = SwitchRunner(context, self._observe)
        self._moves = MoveRunner(context)
        self._evacuations = EvacuationRunner(context)
        self._undo = UndoSnapshotter(context)
        self._data_rollbacks = DataRollbackRunner(context)
        self._sweeper = PoolSweeper(context)
        self._supervisors: dict[tuple[str, ...], GroupSupervisor] = {}
        self._groups: Sequence[VolumeGroup] | None = None
        self._switches: Sequence[VolumeGroup] = ()

    async def run(self) -> None:
        await self._context.jobs.run(self._reconcile, self._apply)

    def _apply(self, applied: Applied) -> bool:
        """Return whether a state change requires a reconciliation."""
        if applied.kinds & _GROUP_KINDS:
            self._groups = None
        if self._switches or self._moves.is_active or applied.kinds & _RELEVANT_KINDS:
            return True
        if self._data_rollbacks.is_active or (self._undo.awaits_stops and applied.kinds & _TASK_KINDS):
            return True
        return any(self._is_writer(change.key) for change in applied.transitions if change.kind in _TASK_KINDS)

    def _is_writer(self, task_key: str) -> bool:
        parsed = keys.parse(task_key)
        task = self._context.view.tasks.get(parsed.parts[0]) if parsed else None
        return task is not None and bool(task.desired.protected_volume_ids)

    async def _reconcile(self) -> float:
        await self._context.jobs.commit(*self._advance())
        return min([POLL_PERIOD_S, *(supervisor.due_in_s for supervisor in self._supervisors.values())])

    def _advance(self) -> list[Change | None]:
        view = self._context.view
        if self._groups is None:
            self._groups, self._switches = list_protected_groups(view), list_active_switches(view)
            self._update_supervisors(self._groups)
        self._sweeper.reconcile(self._groups)
        return [
            *self._switch_runner.reconcile(self._switches),
            *(self._supervisors[group.ids].reconcile(group, self._observe(group)) for group in self._groups),
            *self._moves.reconcile(),
            *self._evacuations.reconcile(self._groups),
            *self._undo.reconcile(self._groups),
            *self._data_rollbacks.reconcile(self._switches),
            *plan_retirements(view),
            *(plan_base_expiry(view, group, self._context.clock.wall_ms()) for group in self._groups),
        ]

    def _update_supervisors(self, groups: Sequence[VolumeGroup]) -> None:
        previous = self._supervisors
        self._supervisors = {
            group.ids: previous.pop(group.ids) if group.ids in previous else GroupSupervisor(self._context, self._lags)
            for group in groups
        }
        for supervisor in previous.values():
            supervisor.cancel()

    def _observe(self, group: VolumeGroup) -> SwitchFacts:
        standby, protection = find_complete_standby(self._context.view, group), group.protection
        return SwitchFacts(
            now_ms=self._context.clock.wall_ms(),
            outage=self._outages.observe(group.node_id),
            lag_s=self._lags.measure_lag_s(standby, protection, group.node_id) if standby and protection else 0.0,
        )
