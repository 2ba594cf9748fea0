"""Schedule the replication cycles of one group, and replace a standby whose node remains unsuitable.

Cycles start at a fixed rate, so the duration of a transfer does not add to the interval. The previous standby stays
recorded, and can be promoted, until its replacement is complete. A new leader first continues the unfinished cycle of
its predecessor. A full copy is abandoned if a node returns that needs only an increment.
"""

from __future__ import annotations

import math
from functools import partial

from cloudless.coordinator.standbys.base_watch import find_other_base, wait_for_base
from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.cycle import Cycle
from cloudless.coordinator.standbys.lag_tracker import LagTracker
from cloudless.coordinator.standbys.retries import retry
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.coordinator.standbys.unfinished_cycles import find_unfinished_cycle
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import VolumeProtection, VolumeStandby
from cloudless.core.standbys.base_snapshots import find_base_node_id
from cloudless.core.standbys.groups import VolumeGroup, find_newest_standby, is_moving, is_stopped_for_shutdown
from cloudless.core.standbys.standby_choice import (
    check_pool,
    check_workloads,
    choose_standby,
    is_disk_gone,
    is_rebooting,
)
from cloudless.errors import Conflict

REPLACE_AFTER_S = 120.0
"""How long a standby or its base may be unusable before it is replaced. A reboot should not cause a full copy."""
REPLACE_RETRY_S = 30.0
RETRY_DELAY_S = 1.0
"""The delay after the first failed cycle. It doubles up to the interval, or up to `FULL_COPY_DELAY_MAX_S`."""
FULL_COPY_DELAY_MAX_S = 60.0
ADOPTION_ATTEMPTS_MAX = 3
TARGET_POLL_PERIOD_S = 2.0
SHUTDOWN_INTERVAL_S = 1.0
"""The interval while an agent delays the shutdown of its host until the standby has the last writes."""


class Replicator:
    """`error` is the reason why the standby is not usable, or None while this leader has no result yet."""

    def __init__(self, context: StandbyContext, lags: LagTracker) -> None:
        self._context = context
        self._lags = lags
        self._adoption: Job | None = None
        self._running: tuple[Cycle, Job] | None = None
        self._base_watch: tuple[Disk, Job] | None = None
        self._has_abandoned_copy = False
        self._started_s = -math.inf
        self._retry_at_s: float | None = None
        self._failures = 0
        self._failed_node_ids: set[str] = set()
        self._unusable_since_s: float | None = None
        self._replace_at_s = -math.inf
        self._target_problem = ""
        self.error: str | None = None

    def reconcile(self, group: VolumeGroup, protection: VolumeProtection) -> float:
        """Start a cycle if one is due. Return the seconds until the next cycle."""
        now_s = self._context.clock.monotonic_s()
        if self._adoption is None:
            name = f"looking for an unfinished copy of {group.describe()}"
            work = retry(self._context.clock, partial(self._adopt, group), ADOPTION_ATTEMPTS_MAX)
            self._adoption = self._context.jobs.start(name, work)
        if not self._adoption.done():
            return math.inf
        if self._running is not None and _is_moving_to(group, self._running[0].target):
            self.cancel()
        if self._running is not None:
            cycle, job = self._running
            outage = check_pool(self._context.view, cycle.target.node_id, cycle.target.agent_id)
            if not job.done() and not outage:
                self._switch_to_returned_base(group)
                return math.inf
            self._end_cycle(group, protection, cycle, outage or describe_failure(job))
        due_s = self._started_s + protection.interval_s if self._retry_at_s is None else self._retry_at_s
        if is_stopped_for_shutdown(self._context.view, group):
            due_s = min(due_s, self._started_s + SHUTDOWN_INTERVAL_S)
        if due_s > now_s and not self._has_target_recovered(group):
            return due_s - now_s
        target = self._select_target(group, now_s)
        if target is None or _is_moving_to(group, target):
            self._retry_at_s = now_s + TARGET_POLL_PERIOD_S
            return TARGET_POLL_PERIOD_S
        self._start_cycle(group, Cycle(self._context, group, target))
        self._started_s = now_s
        return math.inf

    @property
    def copied_bytes(self) -> int:
        return sum(self._running[0].copied_bytes.values()) if self._running else 0

    def cancel(self) -> None:
        if self._adoption is not None:
            self._adoption.cancel()
        for _, job in filter(None, (self._running, self._base_watch)):
            job.cancel()
        self._running = self._base_watch = None

    async def _adopt(self, group: VolumeGroup) -> None:
        if unfinished := await find_unfinished_cycle(self._context, group):
            view, target = self._context.view, unfinished[0]
            standby = find_newest_standby(view, group)
            if standby is not None and standby.snapshot_id and standby.node_id != target.node_id:
                self._failed_node_ids.add(standby.node_id)  # The previous leader had a reason to replace it.
            self._start_cycle(group, Cycle(self._context, group, *unfinished))

    def _start_cycle(self, group: VolumeGroup, cycle: Cycle) -> None:
        name = f"copying {group.describe()} to node {cycle.target.node_id}"
        self._running = (cycle, self._context.jobs.start(name, cycle.run()))
        disk = find_other_base(self._context.view, group, cycle.target, self._failed_node_ids)
        if disk is not None and not self._has_abandoned_copy:
            name = f"looking for a snapshot of {group.describe()} on node {disk.node_id}"
            self._base_watch = (disk, self._context.jobs.start(name, wait_for_base(self._context, group, disk)))

    def _switch_to_returned_base(self, group: VolumeGroup) -> None:
        """Abandon at most one full copy, so that a node that keeps failing cannot prevent a standby."""
        if self._base_watch is None:
            return
        disk, job = self._base_watch
        if job.done() and not describe_failure(job):
            self.cancel()
            self._has_abandoned_copy, self._unusable_since_s, self.error = True, None, ""
            self._start_cycle(group, Cycle(self._context, group, disk))

    def _has_target_recovered(self, group: VolumeGroup) -> bool:
        """Return whether the reported obstacle is gone, so that `node reboot` does not wait for a whole interval."""
        view = self._context.view
        if not self._target_problem or self._failures or (standby := find_newest_standby(view, group)) is None:
            return False
        outage = check_pool(view, standby.node_id, standby.agent_id)
        return not outage and not check_workloads(view, group, standby.node_id)

    def _end_cycle(self, group: VolumeGroup, protection: VolumeProtection, cycle: Cycle, error: str) -> None:
        self.cancel()
        now_s, node_id = self._context.clock.monotonic_s(), cycle.target.node_id
        if not error:
            # Groups whose cycles start together share their queries, their etcd writes and their Btrfs commits.
            self._started_s -= self._started_s % protection.interval_s
            self._failed_node_ids.discard(node_id)
            self._has_abandoned_copy = False
            self._retry_at_s, self._failures = None, 0
            self._report(node_id, self._target_problem)
            return
        if cycle.transfer_failed:
            self._failed_node_ids.add(node_id)
        if self._failures:  # A single failure, such as a restart of an agent, is not reported.
            self.error = error
            if cycle.transfer_failed or check_pool(self._context.view, node_id, cycle.target.agent_id):
                self._report(node_id, error)
        standby = find_newest_standby(self._context.view, group)
        if standby is not None and standby.node_id != node_id:  # Update the existing standby in the meantime.
            self._replace_at_s = now_s + REPLACE_RETRY_S
        delay_max_s = min(FULL_COPY_DELAY_MAX_S, protection.interval_s if standby and standby.snapshot_id else math.inf)
        self._failures += 1
        self._retry_at_s = now_s + compute_backoff(self._failures, RETRY_DELAY_S, delay_max_s)

    def _report(self, node_id: str, error: str) -> None:
        """Set the error, unless a planned reboot of the target explains it and is not overdue."""
        since_s = self._unusable_since_s
        is_overdue = since_s is not None and self._context.clock.monotonic_s() >= since_s + REPLACE_AFTER_S
        self.error = "" if is_rebooting(self._context.view, node_id) and not is_overdue else error

    def _select_target(self, group: VolumeGroup, now_s: float) -> Disk | None:
        view, self._target_problem = self._context.view, ""
        standby = find_newest_standby(view, group)
        if standby is None or is_disk_gone(view, standby.node_id, standby.agent_id):
            return self._choose_target(group)
        outage = check_pool(view, standby.node_id, standby.agent_id)
        obstacle = outage or check_workloads(view, group, standby.node_id)
        if not obstacle and standby.node_id not in self._failed_node_ids:
            self._unusable_since_s = None
        elif self._is_replacement_due(group, standby, obstacle, now_s) and (replacement := self._choose_target(group)):
            if obstacle and not standby.snapshot_id:  # The obstacle does not apply to the replacement.
                self.error = ""
            elif obstacle and is_rebooting(view, standby.node_id):
                self._report(standby.node_id, _describe_obstacle(obstacle))
            return replacement
        if obstacle:
            self._target_problem = _describe_obstacle(obstacle)
            self._report(standby.node_id, self._target_problem)
        return None if outage else Disk(standby.node_id, standby.agent_id)

    def _is_replacement_due(self, group: VolumeGroup, standby: VolumeStandby, obstacle: str, now_s: float) -> bool:
        if self._unusable_since_s is None:
            self._unusable_since_s = now_s
        if standby.error in (self.error, _describe_obstacle(obstacle)):  # An earlier leader may have reported it.
            self._unusable_since_s = min(self._unusable_since_s, now_s - self._lags.measure_error_age_s(standby))
        has_data = standby.node_id == find_base_node_id(self._context.view, group)
        node = self._context.view.nodes[standby.node_id]
        is_unwritable = node.pool_failure is not None and node.pool_failure.unwritable_ms
        if node.spec.draining or is_unwritable or (obstacle and not has_data):
            grace_s = 0.0
        else:
            grace_s = REPLACE_AFTER_S if has_data else REPLACE_RETRY_S
        return now_s >= max(self._unusable_since_s + grace_s, self._replace_at_s)

    def _choose_target(self, group: VolumeGroup) -> Disk | None:
        view = self._context.view
        try:
            node = choose_standby(view, group, self._failed_node_ids, preferred_id=find_base_node_id(view, group))
        except Conflict as error:
            self.error = error.message
            return None
        if node.id in self._failed_node_ids:  # All candidates have failed, so each of them gets another attempt.
            self._failed_node_ids.clear()
        if find_newest_standby(view, group) is None:
            self.error = ""
        return Disk(node.id, node.agent_id)


def _is_moving_to(group: VolumeGroup, target: Disk) -> bool:
    """Return whether a move sends its own snapshots to the target."""
    return any(is_moving(record, to_node_id=target.node_id) for record in group.records)


def _describe_obstacle(obstacle: str) -> str:
    return f"the standby cannot take over, because {obstacle}"
