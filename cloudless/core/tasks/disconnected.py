"""What becomes of tasks whose node reaches no coordinator: they go on, but no longer than their `stop_after_s`.

Whoever wants at most one task of a kind alive sets it below the workload's `lost_after_s`: the node then has ended the
task before the leader starts another elsewhere. Time runs from the last answer of any coordinator, on a clock that no
clock setting moves and that goes on while the machine sleeps. No clock survives a reboot: after one nobody can say how
long it was, so it counts as too long; the same goes for an agent that has no record of that last answer.

A watchdog beside the agent counts too, by the tasks' `TaskLimit`s, for an agent may be dead or frozen.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from cloudless.core.model import TaskState
from cloudless.core.tasks.local_task import LocalTask
from cloudless.core.tasks.states import is_final

NOTE_PERIOD_MAX_S = 30.0
NOTE_SHARE = 0.1
"""The last word is noted on disk so often, by the shortest `stop_after_s`: a restarted agent errs by that, on the early
side."""
ASK_SHARE = 0.3
"""Silent for so much of the shortest `stop_after_s`, coordinators are asked for a word: agents of a large cluster beat
too seldom for an answer to come in time."""


@dataclass(frozen=True, slots=True)
class LastContact:
    """When a coordinator was last heard: monotonic seconds of the boot `boot_id`."""

    heard_s: float = 0.0
    boot_id: str = ""

    def silence_s(self, now_s: float, boot_id: str) -> float:
        """Return for how long no coordinator was heard; infinite if nobody can say."""
        return max(0.0, now_s - self.heard_s) if self.boot_id and self.boot_id == boot_id else float("inf")


@dataclass(frozen=True, slots=True)
class TaskLimit:
    """How long a task may go on without a coordinator, for whoever outlives the agent."""

    task_id: str
    executor: str
    stop_after_s: float
    grace_s: float


def find_limits(tasks: Iterable[LocalTask]) -> tuple[TaskLimit, ...]:
    """Return the limits of the tasks that have one, in order."""
    bounded = sorted((task for task in tasks if _is_bounded(task) or _may_drain(task)), key=lambda task: task.id)
    return tuple(
        TaskLimit(task.id, task.desired.spec.executor.value, _stop_after_s(task), task.desired.spec.stop_grace_s)
        for task in bounded
    )


def find_overdue(tasks: Iterable[LocalTask], silence_s: float) -> tuple[str, ...]:
    """Return the ids of tasks that must not go on after so long a silence, in order."""
    return tuple(sorted(task.id for task in tasks if _is_bounded(task) and silence_s >= _stop_after_s(task)))


def describe_overdue(task: LocalTask, silence_s: float) -> str:
    """Return why the task is stopped."""
    limit = f"stopAfter is {_stop_after_s(task):g} s"
    if silence_s == float("inf"):
        return f"stopped: nobody can say for how long no coordinator was reached ({limit})"
    return f"stopped: no coordinator was reached for {silence_s:.0f} s ({limit})"


def patience_s(tasks: Iterable[LocalTask]) -> float:
    """Return the shortest `stop_after_s` that bounds one of them; infinite if none does."""
    return min((_stop_after_s(task) for task in tasks if _is_bounded(task)), default=float("inf"))


def note_period_s(tasks: Iterable[LocalTask]) -> float | None:
    """Return how old the note of the last word may become; None: no task asks for it."""
    limit_s = patience_s(tasks)
    return min(NOTE_PERIOD_MAX_S, limit_s * NOTE_SHARE) if limit_s < float("inf") else None


def is_fenced(task: LocalTask) -> bool:
    """Return whether a task with a limit is being stopped for a reason of its node's: its signal does not wait."""
    return _stop_after_s(task) > 0 and task.state is TaskState.STOPPING and bool(task.unhealthy)


def _may_drain(task: LocalTask) -> bool:
    """Return whether a task with a limit may still wait for its stop signal, which an agent that dies never sends."""
    return _stop_after_s(task) > 0 and task.state is TaskState.STOPPING and bool(task.ports) and not is_fenced(task)


def _is_bounded(task: LocalTask) -> bool:
    return _stop_after_s(task) > 0 and task.wanted and not is_final(task.state)


def _stop_after_s(task: LocalTask) -> float:
    return task.desired.spec.stop_after_s
