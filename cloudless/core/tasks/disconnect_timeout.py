"""Decide when to stop tasks on a node that cannot reach any coordinator.

Tasks keep running, but for no longer than their `stop_after_s`. To ensure that at most one instance of a task runs, set
this limit below the workload's `lost_after_s`. The node then stops the task before the leader starts a replacement
elsewhere.

The time is measured from the last response of any coordinator, on a clock that is unaffected by clock changes and keeps
running while the machine is suspended. That clock does not survive a reboot. After a reboot, or if the agent has no
record of the last response, the elapsed time is unknown and the limit counts as exceeded.

The agent may crash or hang, so a separate watchdog also enforces each task's `TaskLimit`.

The watchdog cannot stop other containers if the agent's own container is killed. If Docker hangs, it kills a container
through its cgroup, which needs root on the host. After a restart of the agent, the limit may expire early by up to 10%
or 30 seconds. A task that finished while the agent was away also counts as stopped, so a job can run again.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.core.model import TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final

PERSIST_INTERVAL_MAX_S = 30.0
PERSIST_INTERVAL_FRACTION = 0.1
"""Interval at which the last contact is written to disk, as a fraction of the shortest `stop_after_s`.

A restarted agent may stop tasks early by up to this interval.
"""
PING_AFTER_FRACTION = 0.3
"""Fraction of the shortest `stop_after_s` after which the agent explicitly requests a response from coordinators.

In a large cluster, heartbeats are too infrequent for a response to arrive in time.
"""


@dataclass(frozen=True, slots=True)
class LastContact:
    """The time of the last response from a coordinator, in monotonic seconds of the boot `boot_id`."""

    heard_s: float = 0.0
    boot_id: str = ""

    def silence_s(self, now_s: float, boot_id: str) -> float:
        """Return the seconds since the last contact with a coordinator, or infinity if that is unknown."""
        return max(0.0, now_s - self.heard_s) if self.boot_id and self.boot_id == boot_id else float("inf")


@dataclass(frozen=True, slots=True)
class TaskLimit:
    """How long a task may run without contact with a coordinator, as enforced by the watchdog."""

    task_id: str
    executor: str
    stop_after_s: float
    grace_s: float


def find_limits(tasks: Iterable[LocalTask]) -> tuple[TaskLimit, ...]:
    """Return the disconnect timeouts of all tasks that set `stop_after_s`, sorted by task ID."""
    bounded = sorted((task for task in tasks if _is_bounded(task) or _may_drain(task)), key=lambda task: task.id)
    return tuple(
        TaskLimit(task.id, task.desired.spec.executor.value, _stop_after_s(task), task.desired.spec.stop_grace_s)
        for task in bounded
    )


def find_overdue(tasks: Iterable[LocalTask], silence_s: float) -> tuple[str, ...]:
    """Return the sorted IDs of the tasks whose disconnect timeout has expired.

    `silence_s` is the time since the last contact with a coordinator.
    """
    return tuple(sorted(task.id for task in tasks if _is_bounded(task) and silence_s >= _stop_after_s(task)))


def describe_overdue(task: LocalTask, silence_s: float) -> str:
    """Return the status message for a task whose disconnect timeout has expired."""
    limit = f"stopAfter is {_stop_after_s(task):g} s"
    if silence_s == float("inf"):
        return (
            "the task was stopped because its node has been disconnected from the coordinators for an "
            f"unknown time ({limit})"
        )
    return f"the task was stopped because no coordinator has been reachable for {silence_s:.0f} s ({limit})"


def describe_stalled(task: LocalTask, stalled_s: float) -> str:
    """Return the status message for a task whose disconnect timeout has expired only in the watchdog."""
    limit = f"stopAfter is {_stop_after_s(task):g} s"
    return f"the task was stopped because the agent did not update its watchdog for {stalled_s:.0f} s ({limit})"


def shortest_stop_after_s(tasks: Iterable[LocalTask]) -> float:
    """Return the shortest disconnect timeout (`stop_after_s`) of all active tasks, or infinity if there is none."""
    return min((_stop_after_s(task) for task in tasks if _is_bounded(task)), default=float("inf"))


def persist_interval_s(tasks: Iterable[LocalTask]) -> float | None:
    """Return how often the agent must save the timestamp of its last contact with a coordinator.

    Return None if no task requires it.
    """
    limit_s = shortest_stop_after_s(tasks)
    return min(PERSIST_INTERVAL_MAX_S, limit_s * PERSIST_INTERVAL_FRACTION) if limit_s < float("inf") else None


def is_fenced(task: LocalTask) -> bool:
    """Return whether the agent is stopping a task on its own initiative, without a request from a coordinator.

    Only tasks that set `stop_after_s` are considered.

    The stop signal of such a task is not delayed for draining.
    """
    return (
        _stop_after_s(task) > 0 and task.state is TaskState.STOPPING and bool(task.unhealthy) and not task.interrupted
    )


def _may_drain(task: LocalTask) -> bool:
    """Return whether a task with a disconnect timeout may still be draining connections. Such a task has not received
    its stop signal yet.

    If the agent crashes during this wait, it never sends the signal.
    """
    return _stop_after_s(task) > 0 and task.state is TaskState.STOPPING and bool(task.ports) and not is_fenced(task)


def _is_bounded(task: LocalTask) -> bool:
    # After a shutdown of the host, the task resumes only once a coordinator has confirmed its assignment.
    is_suspended = task.state is TaskState.BACKOFF and task.interrupted
    return _stop_after_s(task) > 0 and task.wanted and not is_final(task.state) and not is_suspended


def _stop_after_s(task: LocalTask) -> float:
    return task.desired.spec.stop_after_s
