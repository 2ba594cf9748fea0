"""Describe why a workload's tasks cannot be placed, are failing or do not become ready.

The messages appear in workload explanations, in the progress output of a rollout, and in the status of a failed
rollout. Normal delays, such as waiting for other tasks to stop or become ready, are not blockers. The planner reports
those in `waiting`.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from itertools import takewhile

from cloudless.core.model import TaskState
from cloudless.core.orchestration.prefetch.prefetch_status import describe_prefetch
from cloudless.core.orchestration.restart_backoff import (
    STABLE_MS,
    describe_exit,
    describe_last_crash,
    has_failed_to_start,
)
from cloudless.core.orchestration.task_inventory import Slot, TaskInventory
from cloudless.core.scheduling import Diagnosis
from cloudless.core.state.cluster_view import Task

_STOP_FIRST_HINT = "to stop old tasks first, use a rolling update with `rollout.maxUnavailable: 1`"
REASONS_MAX = 5
CRASH_LOOP_THRESHOLD = 5
"""The number of consecutive restarts after which a task is considered crash-looping.

These restarts take about half a minute, which allows for a task that is waiting for another task.
"""


def describe_unplaced(inventory: TaskInventory, unplaced: Iterable[tuple[int, Diagnosis]]) -> tuple[str, ...]:
    """Describe why tasks cannot be placed, with one line for each distinct reason.

    Add a hint if old tasks are blocking new tasks during an update.
    """
    active = [occupant.task for slot in inventory.slots.values() for occupant in slot.occupants]
    updating = any(task.desired.task_generation != inventory.generation for task in active)
    lines = []
    for diagnosis, count in Counter(diagnosis for _, diagnosis in unplaced).items():
        tasks = "1 task" if count == 1 else f"{count} tasks"
        lines.append(f"{tasks} cannot be placed: {diagnosis.text}")
        if "host-port" in diagnosis.codes and updating:
            lines.append(
                "the new tasks cannot be placed because an old task still uses the host port that they need; "
                f"{_STOP_FIRST_HINT}"
            )
        if "workload-anti-affinity" in diagnosis.codes and updating:
            lines.append(
                f"cannot schedule the new tasks: an anti-affinity rule conflicts with the old tasks; {_STOP_FIRST_HINT}"
            )
    return tuple(lines)


def describe_unhealthy(inventory: TaskInventory) -> tuple[str, ...]:
    """Describe the scheduled tasks that are unavailable or have failed permanently. Identical messages are merged."""
    return _format_with_counts(message for slot in inventory.slots.values() for message in _explain_slot(slot))


def describe_blockers(inventory: TaskInventory, unplaced: Iterable[tuple[int, Diagnosis]]) -> tuple[str, ...]:
    """Describe the problems that block a workload. The result covers placement failures, unhealthy tasks, and the last
    exit in each slot that is waiting for a new task.
    """
    messages = [
        message for slot in inventory.slots.values() for message in _explain_slot(slot) or _describe_last_exit(slot)
    ]
    return (*describe_unplaced(inventory, unplaced), *_format_with_counts(messages))


def describe_crash_loop(inventory: TaskInventory) -> str:
    """Describe the last exit of a crash-looping task, or return "" if there is no such task.

    Only tasks of the newest template count, because an update may be the fix for the old tasks.
    """
    for slot in inventory.slots.values():
        if slot.has_failed_update and slot.outcome.done is not None:
            return f"{describe_exit(slot.outcome.done)}; the old task keeps running"
        if failures := _describe_start_failures(slot):
            return failures
    crashes, description = find_worst_crash(inventory)
    return description if crashes >= CRASH_LOOP_THRESHOLD else ""


def find_worst_crash(inventory: TaskInventory) -> tuple[int, str]:
    """Return the highest crash count among the unavailable tasks of the newest template, and describe that task."""
    worst = _find_most_restarted(inventory)
    return (worst.crashes, _describe_restarts(worst)) if worst is not None else (0, "")


def is_start_failure(inventory: TaskInventory) -> bool:
    """Return whether the task that `describe_crash_loop` or `find_worst_crash` describes has failed to start."""
    for slot in inventory.slots.values():
        if slot.has_failed_update and slot.outcome.done is not None:
            return has_failed_to_start(slot.outcome.done)
        if _describe_start_failures(slot):
            return True
    worst = _find_most_restarted(inventory)
    return worst is not None and has_failed_to_start(worst)


def _find_most_restarted(inventory: TaskInventory) -> Task | None:
    new = (o for slot in inventory.slots.values() for o in slot.occupants if not o.outdated)
    crashed = (o.task for o in new if o.absent_s is None and not o.available and o.task.crashes)
    return max(
        (task for task in crashed if not _has_outlived_crashes(task)), key=lambda task: task.crashes, default=None
    )


def _has_outlived_crashes(task: Task) -> bool:
    """An agent resets the count only at the next exit, so a task that loses its readiness can have an old count."""
    observed = task.observed
    if observed is None or observed.state is not TaskState.RUNNING:
        return False
    return not observed.ready and observed.ready_since_ms - observed.started_at_ms >= STABLE_MS


def _describe_start_failures(slot: Slot) -> str:
    """Describe a slot whose tasks keep failing to start. The agent does not retry such a task, so it has no crashes.

    Only a slot in its backoff counts, because the cause may be gone when the next attempt starts.
    """
    if not slot.outcome.resume_in_s or any(not occupant.outdated for occupant in slot.occupants):
        return ""
    newest_first = (task for task in reversed(slot.ended) if task.desired.task_generation == slot.target)
    failed = list(takewhile(_has_never_started, newest_first))
    if len(failed) < CRASH_LOOP_THRESHOLD:
        return ""
    return f"failed to start {len(failed)} times, {describe_exit(failed[0])}"


def _has_never_started(task: Task) -> bool:
    return task.observed is not None and not task.observed.started_at_ms


def _explain_slot(slot: Slot) -> list[str]:
    unready = [occupant.task for occupant in slot.occupants if occupant.absent_s is None and not occupant.available]
    done = slot.outcome.done
    if done is not None and (done.state is not TaskState.COMPLETED or slot.has_failed_update):
        unready.append(done)
    prefetches = map(describe_prefetch, slot.list_prefetch_occupants())
    return list(filter(None, (*map(_describe_task, unready), *prefetches)))


def _describe_task(task: Task) -> str:
    observed = task.observed
    if observed is None or observed.message or not task.crashes:
        return observed.message if observed is not None else ""
    return _describe_restarts(task)  # The task has just restarted and has no message yet.


def _describe_restarts(task: Task) -> str:
    times = "once" if task.crashes == 1 else f"{task.crashes} times"
    return f"{'failed to start' if has_failed_to_start(task) else 'restarted'} {times}, {describe_last_crash(task)}"


def _describe_last_exit(slot: Slot) -> list[str]:
    """Describe the slot's last exit, unless a newer task is ready or uses other volumes than the task that exited."""
    last = slot.outcome.last
    if last is None or slot.updated:
        return []
    is_stale = any(
        occupant.available_in_s is not None or occupant.task.desired.volume_ids != last.desired.volume_ids
        for occupant in slot.occupants
        if not occupant.outdated
    )
    return [] if is_stale else [describe_exit(last)]


def _format_with_counts(messages: Iterable[str]) -> tuple[str, ...]:
    counted = Counter(messages).most_common(REASONS_MAX)
    return tuple(f"{count} task{'s' * (count > 1)}: {message}" for message, count in counted)
