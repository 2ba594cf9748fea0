"""The timeout of a wait for which the user has set no limit. It does not expire while the cluster reports work."""

from __future__ import annotations

from typing import Self

UNATTENDED_WORK_LIMIT_S = 3600.0


class DefaultTimeout(float):
    """A timeout in seconds that restarts during `OngoingWork`, until the wait has lasted `work_limit_s`."""

    work_limit_s: float

    def __new__(cls, timeout_s: float, work_limit_s: float = UNATTENDED_WORK_LIMIT_S) -> Self:
        timeout = super().__new__(cls, timeout_s)
        timeout.work_limit_s = work_limit_s
        return timeout


ROLLOUT_TIMEOUT_S = DefaultTimeout(300.0)
UP_TIMEOUT_S = DefaultTimeout(600.0)
"""The defaults of the library."""


class OngoingWork(str):
    """A pending reason for which the cluster waits without a deadline, such as a migration that is making progress."""

    __slots__ = ()


def get_limit_s(timeout_s: float) -> float:
    """Return how long a wait may last during `OngoingWork`."""
    return max(timeout_s, timeout_s.work_limit_s) if isinstance(timeout_s, DefaultTimeout) else timeout_s


def shorten_timeout(timeout_s: float, waited_s: float) -> float:
    """Return the timeout for the next stage of a wait. The earlier stages may have waited for work."""
    if not isinstance(timeout_s, DefaultTimeout):
        return max(0.0, timeout_s - waited_s)
    work_limit_s = max(0.0, get_limit_s(timeout_s) - waited_s)
    return DefaultTimeout(min(timeout_s, work_limit_s), work_limit_s)
