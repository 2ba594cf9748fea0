"""Retry controller operations with exponential backoff when they fail unexpectedly. The leader tracks these failures.

Only the failing item is skipped, and it is listed as a problem. Without this, a single bad record could end the term
of one leader after another. An unavailable store or a lost term is not tracked here, because another leader may
succeed.

Failures are kept in memory, so a new leader starts with an empty list.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

from loguru import logger

from cloudless.core.backoff import compute_backoff
from cloudless.errors import CloudlessError, InvariantBroken, UserError
from cloudless.ports import Clock

INITIAL_DELAY_S = 5.0
DELAY_MAX_S = 600.0


@dataclass(frozen=True, slots=True)
class _Failure:
    message: str
    count: int
    delay_s: float
    retry_at_s: float
    revision: int


class FailureBackoff:
    """Tracks the failures and retry delays of one coordinator.

    Entries are keyed by a human-readable subject, for example "workload default/web".
    """

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._failures: dict[str, _Failure] = {}

    def add(self, subject: str, error: Exception, revision: int = 0) -> float:
        """Record a failed operation, and return the backoff delay in seconds. `subject` identifies the operation, and
        `revision` is the version of its input.
        """
        previous = self._find(subject)
        count = previous.count + 1 if previous else 1
        delay_s = compute_backoff(count, INITIAL_DELAY_S, DELAY_MAX_S)
        message = f"{type(error).__name__}: {error}"
        self._failures[subject] = _Failure(message, count, delay_s, self._clock.monotonic_s() + delay_s, revision)
        logger.opt(exception=error).error(
            "processing of {} failed and will be retried in {:.0f} s: {}", subject, delay_s, message
        )
        return delay_s

    def retry_in_s(self, subject: str, revision: int = 0) -> float:
        """Return the number of seconds until a failed operation may be retried. `subject` identifies the operation.
        Return 0 if `revision` has changed since the failure.
        """
        failure = self._failures.get(subject)
        if failure is None or failure.revision != revision:
            return 0.0
        return max(0.0, failure.retry_at_s - self._clock.monotonic_s())

    def clear(self, subject: str) -> None:
        """Reset the retry backoff of an operation that has succeeded. `subject` identifies the operation."""
        if self._failures.pop(subject, None) is not None:
            logger.info("processing of {} succeeded after an earlier failure", subject)

    def clear_all(self) -> None:
        self._failures.clear()

    def describe(self) -> Mapping[str, str]:
        """Describe each operation that is currently failing. The result is keyed by the name of the operation."""
        now_s = self._clock.monotonic_s()
        failures = {subject: self._find(subject) for subject in sorted(self._failures)}
        return {
            subject: f"{failure.message} (this is failure number {failure.count}; the next retry is in "
            f"{max(0.0, failure.retry_at_s - now_s):.0f} s)"
            for subject, failure in failures.items()
            if failure is not None
        }

    def list_repeated(self, count_min: int) -> dict[str, str]:
        """Return the last error of each operation that has failed at least `count_min` times in a row."""
        failures = {subject: self._find(subject) for subject in sorted(self._failures)}
        return {subject: f.message for subject, f in failures.items() if f is not None and f.count >= count_min}

    def _find(self, subject: str) -> _Failure | None:
        """Return the latest failure of an operation, or None if the operation has not failed recently. `subject`
        identifies the operation.

        A failure expires once its retry time has been exceeded by twice its delay.
        """
        failure = self._failures.get(subject)
        if failure is not None and self._clock.monotonic_s() > failure.retry_at_s + 2 * failure.delay_s:
            del self._failures[subject]
            return None
        return failure


def is_unexpected_error(error: Exception) -> bool:
    """Return whether an error indicates a bug or invalid stored data. Such an error would occur on any leader."""
    if isinstance(error, ExceptionGroup):
        return all(is_unexpected_error(inner) for inner in error.exceptions)
    return isinstance(error, (InvariantBroken, UserError)) or not isinstance(error, (CloudlessError, OSError))
