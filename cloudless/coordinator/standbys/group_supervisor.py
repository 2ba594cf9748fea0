"""Keep one group protected: convert its volumes, replicate them, report the status, and start automatic failovers."""

from __future__ import annotations

import math
from typing import Any

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.lag_tracker import LagTracker
from cloudless.coordinator.standbys.replicator import Replicator
from cloudless.core.model import SwitchKind, VolumeProtection, VolumeSwitch
from cloudless.core.plan import Change
from cloudless.core.standbys.conversion import (
    find_failed_switch,
    find_restart_obstacle,
    find_unconverted,
    plan_inherited_protection,
    start_conversion,
)
from cloudless.core.standbys.failover import (
    PREPARATION_S,
    check_primary,
    find_automatic_obstacle,
    is_automatic,
    should_delay_standby,
    start_failover,
)
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby, find_newest_standby, is_pooled
from cloudless.core.standbys.pool_failures import find_pool_wait
from cloudless.core.standbys.standby_choice import check_disk
from cloudless.core.standbys.standby_records import is_failing_over, plan_checkpoint, plan_standby_update
from cloudless.core.standbys.switch_records import build_directory_id
from cloudless.core.standbys.switch_steps import SwitchFacts
from cloudless.core.standbys.writer_stops import plan_invalid_stop_removal, plan_writer_stop
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.volume_fencing import WaitState, find_fence_wait

PROGRESS_PERIOD_S = 30.0
FAILOVER_RETRY_S = 10.0
CONVERSION_RETRY_S = 60.0
CONVERSION_BACKOFF_FACTOR = 4
"""Conversions are retried rarely, because each attempt may restart the volume's tasks."""
CONVERSION_RETRY_MAX_S = 24 * 3600.0


class GroupSupervisor:
    """`due_in_s` is the time after which the group must be reconciled again."""

    def __init__(self, context: StandbyContext, lags: LagTracker) -> None:
        self._context = context
        self._lags = lags
        self._replicator = Replicator(context, lags)
        self._failover_at_s = -math.inf
        self._progress_due_s = context.clock.monotonic_s() + PROGRESS_PERIOD_S
        self._failed_conversion_order = ""
        self._conversion_at_s = 0.0
        self._conversion_delay_s = CONVERSION_RETRY_S
        self.due_in_s = math.inf

    def reconcile(self, group: VolumeGroup, facts: SwitchFacts) -> Change | None:
        """Start or cancel a cycle, and return the next change to commit."""
        view, protection, self.due_in_s = self._context.view, group.protection, math.inf
        assert protection is not None, "cannot supervise a group without protection"
        if inherited := plan_inherited_protection(group):
            return inherited
        is_promoting, outage = any(map(is_failing_over, group.records)), check_primary(view, group)
        if not is_promoting and not outage:
            return self._protect(group, protection, facts.now_ms)
        self.cancel()
        if is_promoting:
            self._failover_at_s = self._context.clock.monotonic_s() + FAILOVER_RETRY_S
            fence_wait = find_fence_wait(view, group.records, facts.outage, automatic=True)
            if fence_wait.state is WaitState.TIMED:
                self.due_in_s = fence_wait.remaining_s
            return None
        is_online = not check_disk(view, group.node_id, group.agent_id)
        if facts.outage.pool_failed_s and (
            stop := self._plan_writer_stop(group, protection, facts.outage.pool_failed_s)
        ):
            return stop
        if removal := plan_invalid_stop_removal(view, group):
            return removal
        wait = self._find_failover_wait(group, facts) if is_automatic(group) else ""
        if is_automatic(group) and not wait:
            order = build_directory_id(*group.ids, view.revision)
            return start_failover(view, group, VolumeSwitch(order=order, ordered_at_ms=facts.now_ms, automatic=True))
        is_pending = self.due_in_s < math.inf
        if not is_online:
            return plan_standby_update(view, group, failover_wait=wait, failover_pending=is_pending)
        status = plan_standby_update(view, group, failover_wait=wait, failover_pending=is_pending, error=outage)
        return status or self._plan_checkpoint(group, protection)

    def cancel(self) -> None:
        """Cancel the running cycle. The next cycle starts as soon as the primary is available."""
        self._replicator.cancel()
        self._replicator = Replicator(self._context, self._lags)

    def _protect(self, group: VolumeGroup, protection: VolumeProtection, now_ms: int) -> Change | None:
        view, writer_stop = self._context.view, self._plan_writer_stop(group, protection)
        if should_delay_standby(view, group, now_ms):
            return writer_stop
        error: str | None = ""
        if pooled := tuple(volume for volume in group.volumes if is_pooled(view, volume.record)):
            self.due_in_s = self._replicator.reconcile(VolumeGroup(pooled), protection)
            error = self._replicator.error
        if unconverted := find_unconverted(view, group, now_ms):
            if not (obstacle := self._find_conversion_wait(unconverted)):
                return start_conversion(view, unconverted, now_ms)
            error = f"{unconverted.describe()} cannot be moved into the pool: {obstacle}"
        status: dict[str, Any] = {} if error is None else {"error": error}
        status |= {"failover_wait": "", "failover_pending": False}
        status |= self._sample_progress(group)
        return writer_stop or self._plan_checkpoint(group, protection) or plan_standby_update(view, group, **status)

    def _sample_progress(self, group: VolumeGroup) -> dict[str, int]:
        view, now_s = self._context.view, self._context.clock.monotonic_s()
        if find_complete_standby(view, group):
            return {"copied_bytes": 0}
        if now_s < self._progress_due_s:
            return {}
        self._progress_due_s = now_s + PROGRESS_PERIOD_S
        return {"copied_bytes": self._replicator.copied_bytes}

    def _plan_writer_stop(
        self, group: VolumeGroup, protection: VolumeProtection, pool_failed_s: float = 0.0
    ) -> Change | None:
        context = self._context
        if (standby := find_complete_standby(context.view, group)) is None:
            return None
        age_s = self._lags.measure_age_s(standby, protection)
        return plan_writer_stop(context.view, group, age_s, context.build_snapshot_id(), pool_failed_s)

    def _plan_checkpoint(self, group: VolumeGroup, protection: VolumeProtection) -> Change | None:
        view, lags = self._context.view, self._lags
        standby = find_newest_standby(view, group)
        if standby is None or not standby.snapshot_id or not lags.is_checkpoint_due(standby, protection, group.node_id):
            return None
        return plan_checkpoint(view, group, standby.snapshot_id, lags.measure_age_s(standby, protection))

    def _find_conversion_wait(self, group: VolumeGroup) -> str:
        now_s = self._context.clock.monotonic_s()
        if failed := find_failed_switch(group, SwitchKind.CONVERT):
            if failed.order != self._failed_conversion_order:
                self._failed_conversion_order = failed.order
                delay_s = self._conversion_delay_s
                self._conversion_at_s = now_s + delay_s
                self._conversion_delay_s = min(CONVERSION_BACKOFF_FACTOR * delay_s, CONVERSION_RETRY_MAX_S)
            if now_s < self._conversion_at_s:
                full_name = qualified(group.namespace, group.names[0])
                return f"{failed.message}. To try again now, run `cloudless volume protect {full_name}`"
        return find_restart_obstacle(self._context.view, group)

    def _find_failover_wait(self, group: VolumeGroup, facts: SwitchFacts) -> str:
        view = self._context.view
        if obstacle := find_automatic_obstacle(view, group, facts.lag_s):
            return obstacle
        wait, preparation_s = find_fence_wait(view, group.records, facts.outage, automatic=True), PREPARATION_S
        if not wait.needs_confirmation and not check_disk(view, group.node_id, group.agent_id):
            wait, preparation_s = find_pool_wait(view, group, facts.outage, facts.now_ms), 0.0
        if wait.state not in (WaitState.TIMED, WaitState.OVER):
            return wait.message
        if wait.remaining_s > preparation_s:
            self.due_in_s = wait.remaining_s - preparation_s
            return wait.message
        failed = find_failed_switch(group, SwitchKind.FAILOVER)
        if failed is not None and self._context.clock.monotonic_s() < self._failover_at_s:
            return f"the last attempt failed: {failed.message}"
        return ""
