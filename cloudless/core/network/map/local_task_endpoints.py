"""Determine whether a task on this node receives traffic, and how long to drain its connections before stopping it.

Many servers exit as soon as they receive SIGTERM, so the signal waits for routed requests. That wait never exceeds
`stopAfter`, and is skipped after a failed liveness probe. The signal is not delayed for the last task behind a
published port without a route, because no other task could take its connections.
"""

from __future__ import annotations

from cloudless.core.model import TaskState
from cloudless.core.model.service import resolve_drain_timeout_s
from cloudless.core.network.map.service_map_entries import TASKS, MapEntry
from cloudless.core.network.map.task_entries import build_stopping_entry, build_task_entry, build_unready_task_entry
from cloudless.core.network.service_map import MappedService
from cloudless.core.tasks.disconnect_timeout import is_fenced
from cloudless.core.tasks.state_machine_types import LocalTask

DRAIN_MAX_S = 5.0


def derive_local_entry(task: LocalTask, host: str) -> MapEntry:
    """Build the service map entry for a task on this node without waiting for the coordinators. The coordinators will
    derive the same entry once they receive the task's current status.
    """
    if task.wanted and task.state is TaskState.RUNNING:
        if task.ready:
            return build_task_entry(task.desired, host, task.ports)
        if not task.unhealthy:  # otherwise the attempt is being stopped
            return build_unready_task_entry(task.desired, host, task.ports)
    return MapEntry(key=TASKS + task.id)


def derive_local_stop(task: LocalTask, host: str) -> MapEntry | None:
    """Build the entry for a task on this node whose stop starts a planned gap. Return None for every other task."""
    is_running = task.state in (TaskState.RUNNING, TaskState.STOPPING) and task.started_at_ms
    if not is_running or task.desired.given_up or task.fence_expired or is_fenced(task):
        return None
    is_planned = task.interrupted or task.desired.restart_attempt == task.attempt or (task.ready and not task.wanted)
    if not is_planned:
        return None
    entry = build_stopping_entry(task.desired, host, task.ports, is_planned=True)
    return entry if entry.starts_gap else None


def find_drain_s(task: LocalTask, unanswered_s: float, limit_s: float = DRAIN_MAX_S) -> float:
    """Return how many seconds the stop signal may wait for a task's connections to drain, which is at most `limit_s`.
    The default limit gives other nodes time to stop sending traffic to the task.

    `unanswered_s` is the time since a coordinator last responded. The delay never extends beyond `stopAfter`, and there
    is no delay if a user has abandoned the task. The next writer of the task's volume relies on both rules.
    """
    is_alive = task.state in (TaskState.RUNNING, TaskState.STOPPING) and task.started_at_ms
    was_endpoint = task.ports and (task.ready or task.ready_since_ms)
    if not is_alive or not was_endpoint or task.desired.given_up or is_fenced(task):
        return 0.0
    stop_after_s = task.desired.spec.stop_after_s
    return max(0.0, min(limit_s, stop_after_s - unanswered_s)) if stop_after_s else limit_s


def find_request_wait_s(task: LocalTask, unanswered_s: float, service: MappedService | None) -> float:
    """Return how many seconds the stop signal may wait for the proxied requests that a task is processing.

    `service` is None if the workload was deleted. A task that failed its liveness probe will not finish its requests.
    """
    if task.unhealthy and not (task.interrupted or task.desired.restart_attempt == task.attempt):
        return 0.0
    return find_drain_s(task, unanswered_s, resolve_drain_timeout_s(service.drain_timeout_s if service else None))
