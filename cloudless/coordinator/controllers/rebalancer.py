"""Decide when the leader rebalances tasks across nodes.

`core.orchestration.rebalance` chooses the task. Rebalancing starts after the nodes have been stable for
`rebalance_after_s`. That time is measured on the monotonic clock from the last node change that this leader observed,
so a new leader waits for the full time again. Tasks are then moved one at a time, with a delay of one tenth of
`rebalance_after_s` between moves.

The workload scheduler calls the rebalancer between its rounds, so a move never uses capacity that another plan has
allocated. A workload that starts waiting for a node resets the timer, but a workload that stays unschedulable does not
block rebalancing forever.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace

from loguru import logger

from cloudless.core.keys import Kind
from cloudless.core.model import NodeInfo, NodeStatus
from cloudless.core.orchestration.rebalance import plan_move
from cloudless.core.orchestration.task_transactions import DecisionStamp
from cloudless.core.plan import Change
from cloudless.core.scheduling import FreeCapacity, get_scheduler_settings
from cloudless.core.state import Transition, View

NEVER_S = float("inf")
_NODE_RECORDS = frozenset({Kind.NODE_SPEC, Kind.NODE_INFO, Kind.NODE_STATUS})
_TASK_RECORDS = frozenset({Kind.TASK_DESIRED, Kind.TASK_OBSERVED, Kind.WORKLOAD, Kind.ROLLOUT, Kind.SCHEDULER})


@dataclass(frozen=True, slots=True)
class RebalancerSettings:
    """Limits on the frequency and size of rebalancing scans.

    - `scan_interval_min_s`: the minimum interval between two scans.
    - `scan_time_fraction`: the maximum fraction of time that is spent scanning.
    - `scan_workloads_max`, `scan_tasks_max`: the size of one scan, which limits how long the event loop is blocked.
    - `resync_period_s`: the interval of full scans, which make up for missed notifications.
    """

    scan_interval_min_s: float = 1.0
    scan_time_fraction: float = 0.02
    scan_workloads_max: int = 200
    scan_tasks_max: int = 1_000
    resync_period_s: float = 60.0


class Rebalancer:
    """Tracks how long the nodes have been stable and which workloads still have to be scanned."""

    def __init__(self, settings: RebalancerSettings | None = None) -> None:
        self._settings = settings or RebalancerSettings()
        self._stable_since_s = self._next_scan_s = self._resync_s = 0.0
        self._pending: list[tuple[str, str]] = []
        self._waiting: frozenset[tuple[str, str]] = frozenset()
        self._changed = True

    def reset(self, now_s: float) -> None:
        """Reset the rebalancer's timers and pending scans when this coordinator becomes the leader."""
        self._stable_since_s = self._next_scan_s = self._resync_s = now_s
        self._pending = []
        self._waiting = frozenset()
        self._changed = True

    def record_unscheduled(self, refs: frozenset[tuple[str, str]], now_s: float) -> None:
        """Record which workloads currently have unscheduled tasks."""
        if not refs <= self._waiting:
            self._stable_since_s = now_s
        self._waiting = refs

    def on_transition(self, transition: Transition, now_s: float) -> None:
        """Flag the cluster for a new rebalancing scan when a node or task changes. If a node has changed, also restart
        the waiting period before the next rebalancing.
        """
        if transition.kind in _NODE_RECORDS:
            self._changed = True
            if not _is_same_reachability(transition) and not _is_memory_report(transition):
                self._stable_since_s = now_s
        elif transition.kind in _TASK_RECORDS:
            self._changed = True

    def due_s(self, view: View) -> float:
        """Return the monotonic time of the next rebalancing scan, or infinity if rebalancing is disabled."""
        after_s = get_scheduler_settings(view).rebalance_after_s
        if not after_s:
            return NEVER_S
        due_s = max(self._stable_since_s + after_s, self._next_scan_s)
        return due_s if self._pending or self._changed else max(due_s, self._resync_s)

    def plan(
        self,
        view: View,
        now_s: float,
        decider: DecisionStamp,
        unreachable_s: Mapping[str, float],
        capacity: FreeCapacity,
    ) -> Change | None:
        """Plan the move of one task to a better node. Only the next batch of workloads is scanned. Return None if no
        task should move.
        """
        if not self._pending:
            self._pending = sorted(view.workloads, reverse=True)
            self._changed = False
            self._resync_s = now_s + self._settings.resync_period_s
        change = plan_move(view, self._next_refs(view), decider, unreachable_s, capacity)
        if change is not None:
            logger.info("rebalance: {}", change.reason)
        return change

    def schedule_next_scan(self, view: View, started_s: float, now_s: float, *, moved: bool) -> None:
        """Set the time at which the rebalancer next looks for tasks to move. The delay depends on the duration of the
        last scan and on whether a task was moved.
        """
        delay_s = max(self._settings.scan_interval_min_s, (now_s - started_s) / self._settings.scan_time_fraction)
        if moved:
            delay_s = max(delay_s, get_scheduler_settings(view).rebalance_after_s / 10)
        self._next_scan_s = now_s + delay_s

    def _next_refs(self, view: View) -> Iterator[tuple[str, str]]:
        """Yield the workloads to examine in the next rebalancing scan. The remaining workloads stay pending for the
        next scan.
        """
        tasks = 0
        for _ in range(self._settings.scan_workloads_max):
            if not self._pending or tasks >= self._settings.scan_tasks_max:
                return
            ref = self._pending.pop()
            tasks += len(view.tasks_of(*ref))
            yield ref


def _is_memory_report(transition: Transition) -> bool:
    before, after = transition.before, transition.after
    if not isinstance(before, NodeInfo) or not isinstance(after, NodeInfo) or before == after:
        return False
    return replace(before, memory_used_percent=after.memory_used_percent) == after


def _is_same_reachability(transition: Transition) -> bool:
    """Return whether a node's status update leaves the node's reachability unchanged.

    Such a change, for example a new reliability score, does not affect the node's tasks.
    """
    before, after = transition.before, transition.after
    return (
        isinstance(before, NodeStatus) and isinstance(after, NodeStatus) and before.reachability is after.reachability
    )
