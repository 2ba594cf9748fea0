"""Stop counting a standby's lag while no task can write to its volumes.

The leader records a `WriterStop`. The record applies only while the cluster state shows that no task has run since, so
it is safe even if the primary fails before the leader has removed it. The tasks of a host that has shut down resume
only in a new session of its agent, and opening that session removes the node's `shutting-down` condition.

A failed pool also stops the writers, for as long as the node reports the same failure.
"""

from __future__ import annotations

import math
from collections.abc import Sequence
from typing import NamedTuple

from cloudless.core.model.node_condition import find_shutdown
from cloudless.core.model.storage.standby import UNKNOWN_AGE_MS, WriterStop
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, find_complete_standby
from cloudless.core.standbys.standby_records import plan_standby_update
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.writers import has_processes, list_mounting_tasks, may_write


class AttemptToken(NamedTuple):
    """Identifies the last attempt of a task that has ended, or that waits on a host that has shut down."""

    task_id: str
    attempt: int


class DowntimeToken(NamedTuple):
    """Identifies the downtime of a task. Each start that waits for the pool is a new attempt, but keeps this token."""

    task_id: str
    restarts: int
    down_since_ms: int


class PoolFailureToken(NamedTuple):
    """Identifies a period in which the pool accepts no writes, regardless of the tasks."""

    kind: str
    since_ms: int


Token = AttemptToken | DowntimeToken | PoolFailureToken
"""`WriterStop.attempts` stores the fields of each token in this order, so never change them."""


def limit_lag_s(view: View, group: VolumeGroup, lag_s: float) -> float:
    """Return a standby's lag without the time since its writers have stopped."""
    standby, stop = find_complete_standby(view, group), _find_valid_stop(view, group)
    if standby is None or stop is None or standby.age_ms >= UNKNOWN_AGE_MS:
        return lag_s
    return 0.0 if standby.snapshot_id >= stop.snapshot_id else min(lag_s, stop.lag_ms / 1000)


def plan_writer_stop(
    view: View, group: VolumeGroup, age_s: float, next_snapshot_id: str, pool_failed_s: float = 0.0
) -> Change | None:
    """Record that the writers have stopped or resumed. `age_s` is the current age of the standby's snapshot."""
    if _find_valid_stop(view, group):
        return None
    if (attempts := _list_stopped_attempts(view, group)) is None:
        return plan_standby_update(view, group, writer_stop=None)
    if (failure := view.nodes[group.node_id].pool_failure) and failure.unwritable_ms:
        age_s = max(0.0, age_s - pool_failed_s - failure.unwritable_ms / 1000)
    stop = WriterStop(lag_ms=math.ceil(age_s * 1000), snapshot_id=next_snapshot_id, attempts=attempts)
    return plan_standby_update(view, group, writer_stop=stop)


def is_writer_stop_due(view: View, group: VolumeGroup) -> bool:
    """Return whether the writers have stopped, but `plan_writer_stop` has not recorded that yet."""
    return _find_valid_stop(view, group) is None and _list_stopped_attempts(view, group) is not None


def plan_invalid_stop_removal(view: View, group: VolumeGroup) -> Change | None:
    """A stop would appear valid again after the deletion of the task that has run since."""
    return None if _find_valid_stop(view, group) else plan_standby_update(view, group, writer_stop=None)


def _find_valid_stop(view: View, group: VolumeGroup) -> WriterStop | None:
    standbys = (find_standby(view, record) for record in group.records)
    stop, *others = (standby.writer_stop if standby else None for standby in standbys)
    if stop is None or any(other != stop for other in others):
        return None
    attempts = _list_stopped_attempts(view, group)
    return stop if attempts is not None and set(attempts) <= set(stop.attempts) else None


def _list_stopped_attempts(view: View, group: VolumeGroup) -> tuple[str, ...] | None:
    """Return the current tokens for `WriterStop.attempts`, or None if a task may write."""
    tokens = _list_tokens(view, group)
    if tokens is None:
        return None
    return tuple("/".join(map(str, token)) for token in tokens)


def _list_tokens(view: View, group: VolumeGroup) -> Sequence[Token] | None:
    node = view.nodes.get(group.node_id)
    if node is None or node.info is None or node.info.stale or node.info.agent_id != group.agent_id or view.quarantined:
        return None
    tasks = list_mounting_tasks(view, group.records)
    reports = [task.observed for task in tasks if task.observed is not None]
    if failure := node.pool_failure:
        if failure.unwritable_ms:
            return [PoolFailureToken(failure.kind, failure.since_ms)]
        if not any(map(has_processes, tasks)):
            return [DowntimeToken(report.task_id, report.restarts, report.down_since_ms) for report in reports]
    is_shut_down = find_shutdown(node.info.conditions) is not None
    if any(may_write(task, is_host_shut_down=is_shut_down) for task in tasks):
        return None
    return [AttemptToken(report.task_id, report.attempt) for report in reports]
