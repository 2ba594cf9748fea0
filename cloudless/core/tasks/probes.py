"""Schedule the probes of a running task and evaluate their results.

::

    result ──► count ──► tally ──► evaluate ──► True: passed │ False: failed │ None: undecided
                                                    └──► the Probed event for `core.tasks.state_machine`

Each probe of a task is counted separately. It fails after `failure_threshold` consecutive failures and passes after
`success_threshold` consecutive successes. In between, the previous outcome remains in effect. If a probe cannot run at
all, for example because the container engine is unavailable, the run counts as neither and does not reset the counts.

A task that is adopted after an agent restart keeps its readiness. The counts start from zero, so the task becomes
unready only after a full series of failures. The initial delay is measured from the start of the attempt, and probes
that would all be due at the same time are spread over one period.

Between the probes of a starting task, the agent watches the task's ports, and probes as soon as one of them opens.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum
from zlib import crc32

from cloudless.core.model import Probe, ProbeKind, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask, ProbePurpose

STARTUP_PERIOD_MIN_S = 1.0
STARTUP_PERIOD_FRACTION = 0.1
"""While a program is starting, it is probed again after this fraction of the time since it started."""
PORT_WATCH_PERIOD_MIN_S = 0.02
PORT_WATCH_PERIOD_MAX_S = 0.1
PORT_WATCH_MAX_S = 120.0
"""How long after its start a task's ports are watched. A task that never becomes ready then costs only its probes."""
OPEN_PORT_PERIOD_MIN_S = 0.2
STARTUP_JITTER = 0.25


class ProbeAnswer(Enum):
    """The result of one probe run. UNKNOWN means that the probe could not run for a reason unrelated to the task."""

    SUCCESS = "success"
    FAILURE = "failure"
    UNKNOWN = "unknown"


@dataclass(frozen=True, slots=True)
class ProbeCounts:
    """The numbers of consecutive probe successes and failures. At least one of them is always zero."""

    successes: int = 0
    failures: int = 0


def count(tally: ProbeCounts, result: ProbeAnswer) -> ProbeCounts:
    """Add a probe result to the counts of consecutive successes and failures, and return the new counts."""
    match result:
        case ProbeAnswer.SUCCESS:
            return ProbeCounts(successes=tally.successes + 1)
        case ProbeAnswer.FAILURE:
            return ProbeCounts(failures=tally.failures + 1)
        case ProbeAnswer.UNKNOWN:
            return tally


def evaluate_probe(probe: Probe, tally: ProbeCounts) -> bool | None:
    """Return whether a probe has passed or failed, based on its consecutive results.

    Return None if neither the success threshold nor the failure threshold is reached.
    """
    if tally.failures >= probe.failure_threshold:
        return False
    if tally.successes >= probe.success_threshold:
        return True
    return None


def probes_of(task: LocalTask) -> Iterator[tuple[ProbePurpose, Probe]]:
    """Yield the health probes to run for a task. Nothing is yielded if the task is not running or is about to stop."""
    if task.state is not TaskState.RUNNING or task.unhealthy or not task.wanted:
        return
    spec = task.desired.spec
    if spec.liveness_probe is not None:
        yield ProbePurpose.LIVENESS, spec.liveness_probe
    if spec.readiness_probe is not None:
        yield ProbePurpose.READINESS, spec.readiness_probe


def merge_image_healthcheck(probe: Probe, check: Probe, purpose: ProbePurpose) -> Probe:
    """Fill in the unset fields of a probe from the container image's health check.

    This applies to probes that set `of_image` or `prefers_image`. The latter take all their timing from the image.

    The initial delay of `check` is the image's start period. It protects a starting task from the liveness probe, but
    does not delay readiness. Docker runs its first check after one period.
    """
    if probe.prefers_image:
        probe = replace(probe, kind=check.kind, period_s=0.0, timeout_s=0.0, failure_threshold=0)
    period_s = probe.period_s or check.period_s
    grace_s = max(check.initial_delay_s, period_s) if purpose is ProbePurpose.LIVENESS else 0.0
    return replace(
        probe,
        command=check.command,
        initial_delay_s=probe.initial_delay_s or grace_s,
        period_s=period_s,
        start_period_s=probe.start_period_s or check.initial_delay_s,
        timeout_s=probe.timeout_s or check.timeout_s,
        failure_threshold=probe.failure_threshold or check.failure_threshold,
    )


def is_port_check(probe: Probe) -> bool:
    """Return whether a probe only waits for its required ports. Such a probe does not check a task that is ready."""
    return probe.kind is ProbeKind.TCP and probe.port in probe.required_ports


def measure_grant_s(probe: Probe, duration_s: float = 0.0) -> float:
    """Return how long the settings of a probe allow a task to start, if each check takes `duration_s`."""
    retries_s = 0.0 if is_port_check(probe) else probe.failure_threshold * (probe.period_s + duration_s)
    return probe.initial_delay_s + probe.start_period_s + retries_s


def first_try_s(task: LocalTask, probe: Probe, now_s: float) -> float:
    """Return the time of a probe's first run, in monotonic seconds.

    The first run is normally the initial delay after the attempt started. For an adopted attempt that started long ago,
    it is a point in the next period that depends on the task ID. This keeps hundreds of adopted tasks from being probed
    simultaneously.
    """
    due_s = task.attempt_started_s + probe.initial_delay_s
    if due_s + probe.period_s >= now_s:
        return max(due_s, now_s)
    return now_s + probe.period_s * crc32(task.id.encode()) / 2**32


def next_try_s(probe: Probe, due_s: float, now_s: float) -> float:
    """Return the time of the next probe run. This is one period after `due_s`, but never in the past."""
    return max(due_s + probe.period_s, now_s)


def choose_startup_period_s(probe: Probe, starting_s: float, listening_s: float = math.inf) -> float:
    """Return the period for a program that started `starting_s` ago, and is not ready yet.

    Such a program is probed more often, so that a long period does not delay its readiness much. `listening_s` is the
    time since it last opened a port. Most programs are ready shortly after that, so the period starts short and then
    doubles.
    """
    startup_period_s = max(STARTUP_PERIOD_MIN_S, starting_s * STARTUP_PERIOD_FRACTION)
    return min(probe.period_s, startup_period_s, max(OPEN_PORT_PERIOD_MIN_S, listening_s))


def next_startup_try_s(period_s: float, now_s: float) -> float:
    """Return the time of the next probe run of a starting task, whose previous run has just ended.

    The work of a migration is recognized only between checks. The period therefore starts now, so that slow checks
    leave a pause, and it has jitter, so that periodic work does not coincide with every check.
    """
    fraction = crc32(str(now_s).encode()) / 2**32
    return now_s + period_s * (1 + STARTUP_JITTER * (2 * fraction - 1))


def choose_port_watch_period_s(starting_s: float) -> float:
    """Return the time until the next look at the ports of a program that started `starting_s` seconds ago."""
    return min(PORT_WATCH_PERIOD_MAX_S, max(PORT_WATCH_PERIOD_MIN_S, starting_s * STARTUP_PERIOD_FRACTION))
