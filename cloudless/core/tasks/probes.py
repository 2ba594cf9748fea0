"""When a running task's probes are tried, and what their answers come to.

::

    answer ──► count ──► tally ──► judge ──► True: passed │ False: failed │ None: not settled
                                                └──► the event Probed, for `core.tasks.step`

Each probe of a task is counted for itself: `failure_threshold` failures in a row settle it as failed,
`success_threshold` successes in a row as passed, and in between the last verdict stands. A try that could not be
made at all (the container engine is away) is no answer: it counts as neither and ends no row.

A task that is found again after its agent restarted keeps the readiness it had; the counts begin anew, so it takes
a full row of failures to lose it. Its delay counts from when the attempt started, and tries that would all be due at
once are spread over one period.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from zlib import crc32

from cloudless.core.model import Probe, TaskState
from cloudless.core.tasks.local_task import LocalTask, ProbePurpose

STARTING_PERIOD_LEAST_S = 1.0
STARTING_SHARE = 0.1
"""A program that starts is asked again after so much of the time that it has taken already."""


class ProbeAnswer(Enum):
    """What one try came to. UNKNOWN: it could not be made, for a reason that is not the task's."""

    SUCCESS = "success"
    FAILURE = "failure"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class ProbeCounts:
    """Answers of one kind in a row; at most one of the two is not zero."""

    successes: int = 0
    failures: int = 0


def count(tally: ProbeCounts, answer: ProbeAnswer) -> ProbeCounts:
    """Return the tally with one more answer."""
    match answer:
        case ProbeAnswer.SUCCESS:
            return ProbeCounts(successes=tally.successes + 1)
        case ProbeAnswer.FAILURE:
            return ProbeCounts(failures=tally.failures + 1)
        case ProbeAnswer.UNKNOWN:
            return tally


def judge(probe: Probe, tally: ProbeCounts) -> bool | None:
    """Return whether the probe has passed or failed; None: the row is not long enough for either."""
    if tally.failures >= probe.failure_threshold:
        return False
    if tally.successes >= probe.success_threshold:
        return True
    return None


def probes_of(task: LocalTask) -> Iterator[tuple[ProbePurpose, Probe]]:
    """Yield what is to be asked of the task as it is now: nothing unless it runs and is to go on."""
    if task.state is not TaskState.RUNNING or task.unhealthy or not task.wanted:
        return
    spec = task.desired.spec
    if spec.liveness_probe is not None:
        yield ProbePurpose.LIVENESS, spec.liveness_probe
    if spec.readiness_probe is not None:
        yield ProbePurpose.READINESS, spec.readiness_probe


def follow_image(probe: Probe, check: Probe, purpose: ProbePurpose) -> Probe:
    """Return a probe `of_image` with what it leaves to the image's `check`, whose delay is its start period.

    That keeps a task from being ended while it starts, not from being found ready. Docker first asks after one period.
    """
    period_s = probe.period_s or check.period_s
    grace_s = max(check.initial_delay_s, period_s) if purpose is ProbePurpose.LIVENESS else 0.0
    return replace(
        probe,
        command=check.command,
        initial_delay_s=probe.initial_delay_s or grace_s,
        period_s=period_s,
        timeout_s=probe.timeout_s or check.timeout_s,
        failure_threshold=probe.failure_threshold or check.failure_threshold,
    )


def first_try_s(task: LocalTask, probe: Probe, now_s: float) -> float:
    """Return when the probe is first tried, on the clock of `now_s` (monotonic seconds).

    That is the delay after the attempt began. For one that began long ago (adopted) it is a moment of the coming period
    that depends on the task's id: hundreds of tasks found again at once are not all asked at once.
    """
    due_s = task.begun_s + probe.initial_delay_s
    if due_s + probe.period_s >= now_s:
        return max(due_s, now_s)
    return now_s + probe.period_s * crc32(task.id.encode()) / 2**32


def next_try_s(probe: Probe, due_s: float, now_s: float, starting_s: float | None = None) -> float:
    """Return when to try again after the try that was due at `due_s` has ended: one period on, never in the past.

    Tries that were missed meanwhile are not made up for. `starting_s`: how long a program has been starting that is not
    ready yet. It is asked again sooner, so that a long period makes nobody wait much longer than the program needs.
    """
    period_s = probe.period_s
    if starting_s is not None:
        period_s = min(period_s, max(STARTING_PERIOD_LEAST_S, starting_s * STARTING_SHARE))
    return max(due_s + period_s, now_s)
