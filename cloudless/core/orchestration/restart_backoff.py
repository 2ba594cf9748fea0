"""Decide whether to replace a terminated task, and compute the backoff delay.

The agent has already restarted the task according to its restart policy, so an exit that reaches the leader is final.
Retries are exhausted when all starts in the slot, by the agent and by the leader, have used up `max_retries`.

    ============  =========================  ====================================================
    condition     COMPLETED                  FAILED (or STOPPED without a request)
    ============  =========================  ====================================================
    ALWAYS        replace after a backoff    replace after a backoff
    ON_FAILURE    done                       replace after a backoff, until retries are exhausted
    NEVER         done                       done
    ============  =========================  ====================================================

A `max_retries` of 0 means no limit. The next task avoids the node on which the last task failed, if another node fits.

After the n-th consecutive exit, the backoff is min(60, 2**(n-1)) seconds from the time of the exit. The count is reset
if the task had run for a minute. Exit times come from the wall clocks of other machines. An implausible time is
replaced by the task's creation time, so a wrong clock can neither block a slot nor cause a tight restart loop.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

from cloudless.core.backoff import compute_backoff
from cloudless.core.model import RestartCondition, RestartPolicy, TaskState
from cloudless.core.state.cluster_view import Task
from cloudless.core.tasks.crash_history import FailureReason

BACKOFF_MAX_S = 60.0
STABLE_MS = 60_000
TRACKED_EXITS_MAX = 7
"""The number of consecutive exits after which the backoff stops growing. `task_reaper` keeps that many tasks."""
EXIT_MESSAGE_MAX = 120
_WORD_LENGTH_MAX = 30


@dataclass(frozen=True, slots=True)
class SlotOutcome:
    """The restart decision for one slot, based on its terminated tasks.

    `done` is the task that has finished the slot permanently. If it is None, the slot may get a new task in
    `resume_in_s` seconds, following `consecutive_exits` exits. `last` is the most recently terminated task, or None if
    no task has terminated.
    """

    done: Task | None = None
    last: Task | None = None
    consecutive_exits: int = 0
    resume_in_s: float = 0.0


def evaluate_exits(ended: Sequence[Task], policy: RestartPolicy, now_ms: int) -> SlotOutcome:
    """Decide whether and when to replace the exited task of a replica slot.

    `ended` lists the slot's tasks of the current template that exited without a stop request, oldest first.
    """
    if not ended:
        return SlotOutcome()
    last = ended[-1]
    if is_done(ended, policy):
        return SlotOutcome(done=last, last=last)
    exits = _count_consecutive_exits(ended)
    delay_s = compute_backoff(exits, 1.0, BACKOFF_MAX_S)
    return SlotOutcome(last=last, consecutive_exits=exits, resume_in_s=_remaining_s(last, delay_s, now_ms))


def is_done(ended: Sequence[Task], policy: RestartPolicy) -> bool:
    """Return whether the restart policy forbids any further restarts in a replica slot."""
    match policy.condition:
        case RestartCondition.ALWAYS:
            return False
        case RestartCondition.NEVER:
            return True
        case RestartCondition.ON_FAILURE:
            return ended[-1].state is TaskState.COMPLETED or _retries_exhausted(ended, policy)


def _retries_exhausted(ended: Sequence[Task], policy: RestartPolicy) -> bool:
    starts = sum(1 + task.crashes for task in ended)
    return policy.max_retries > 0 and starts - 1 >= policy.max_retries


def _count_consecutive_exits(ended: Sequence[Task]) -> int:
    count = 1
    for task in reversed(ended[:-1]):
        if _was_stable(task):
            break
        count += 1
    return 1 if _was_stable(ended[-1]) else count


def _was_stable(task: Task) -> bool:
    observed = task.observed
    return observed is not None and 0 < observed.started_at_ms <= observed.finished_at_ms - STABLE_MS


def _remaining_s(last: Task, delay_s: float, now_ms: int) -> float:
    finished_ms = last.observed.finished_at_ms if last.observed else 0
    created_ms = last.desired.created_at_ms
    ended_ms = finished_ms if created_ms <= finished_ms <= now_ms else created_ms
    remaining_s = delay_s - (now_ms - ended_ms) / 1000
    return remaining_s if 0 < remaining_s <= 2 * delay_s else 0.0


def has_failed_to_start(task: Task) -> bool:
    """Return whether a task's last failure happened before its program ran, as with a missing image or mount."""
    observed = task.observed
    if observed is None or observed.started_at_ms:
        return False
    if observed.crash_history and (task.crashes or observed.state is TaskState.FAILED):
        return observed.crash_history.reason == FailureReason.START_FAILED
    has_failed = bool(task.crashes) or observed.state is TaskState.FAILED
    return has_failed and observed.exit_code < 0 and not observed.signal


def describe_exit(task: Task) -> str:
    """Return a short description of how a task terminated."""
    observed = task.observed
    if observed is None:
        return "no report"
    if observed.message:
        return _shorten(observed.message)
    if observed.crash_history and task.crashes and observed.exit_code:  # the next attempt has cleared the message
        return _shorten(observed.crash_history.message)
    if observed.signal:
        return f"signal {observed.signal}"
    return f"exit code {observed.exit_code}" if observed.exit_code >= 0 else observed.state.value


def describe_last_crash(task: Task) -> str:
    """Like `describe_exit`, but without the time and the number of the next restart."""
    history = task.observed and task.observed.crash_history
    return _shorten(history.message) if history and history.message else describe_exit(task)


def _shorten(message: str) -> str:
    """Truncate a long message between two words. A very long word, such as a path, is cut instead of dropped."""
    if len(message) <= EXIT_MESSAGE_MAX:
        return message
    space = message.rfind(" ", EXIT_MESSAGE_MAX - _WORD_LENGTH_MAX, EXIT_MESSAGE_MAX - 1)
    return f"{message[:space]} …" if space >= 0 else f"{message[: EXIT_MESSAGE_MAX - 1]}…"
