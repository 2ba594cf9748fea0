"""Report the pending reasons of one wait.

A reason belongs to a subject, such as a service, or to the empty subject. The reporter sends three views of them: each
new reason (`ProgressKind.WAITING`), all current reasons (`WaitStatus`), and those that a log needs (`WaitDelay`).
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass

from cloudless.client.progress import ProgressKind, WaitDelay, WaitStatus, report, report_event

REPEAT_PERIOD_S = 30.0
"""The time after which a pending reason is reported again if it has returned, or if only its progress has changed."""
DELAY_S = 15.0
"""The time after which an unchanged reason counts as a delay."""
SILENCE_S_MAX = 60.0
"""The time after which a reason counts as a delay even though its text keeps changing."""
_AMOUNT = re.compile(r":? [\d.]+(?: ?[kKMGT]?i?B)? of [\d.]+ ?[kKMGT]?i?B\b| (?:in|waiting) \d+ s\b")


class FailureReason(str):
    """A pending reason that describes a failure, and therefore counts as a delay immediately."""

    __slots__ = ()


class WaitReporter:
    def __init__(self) -> None:
        self._last_reported: dict[str, str] = {}
        self._muted_until_s: dict[tuple[str, str], float] = {}
        self._status = ""
        self._histories: dict[str, _ReasonHistory] = {}

    def unmute(self) -> None:
        """Report the reasons again after an outage, whose own reason has the empty subject."""
        self._muted_until_s.clear()
        self._histories = {subject: history for subject, history in self._histories.items() if not subject}

    def report(self, reasons: Mapping[str, str], now_s: float) -> None:
        pending = {subject: reason for subject, reason in reasons.items() if reason}
        self._report_new(reasons, now_s)
        self._report_status(format_reasons(pending))
        self._report_delays(pending, now_s)

    def close(self) -> None:
        self._report_status("")

    def _report_new(self, reasons: Mapping[str, str], now_s: float) -> None:
        new = {}
        for subject, reason in reasons.items():
            key = subject, _AMOUNT.sub("", reason)
            if reason and reason != self._last_reported.get(subject) and now_s >= self._muted_until_s.get(key, 0.0):
                new[subject], self._muted_until_s[key] = reason, now_s + REPEAT_PERIOD_S
        self._last_reported = {
            subject: text for subject, text in self._last_reported.items() if subject in reasons
        } | new
        if new:
            report(format_reasons(new), ProgressKind.WAITING)

    def _report_status(self, status: str) -> None:
        if status != self._status:
            self._status = status
            report_event(WaitStatus(ProgressKind.WAITING, status))

    def _report_delays(self, reasons: Mapping[str, str], now_s: float) -> None:
        delays = {}
        for subject, reason in reasons.items():
            history = self._histories.setdefault(subject, _ReasonHistory(changed_at_s=now_s, reported_at_s=now_s))
            history.observe(reason, now_s)
            if history.is_delay(reason, now_s):
                history.reported = reason
                history.reported_at_s = now_s
                delays[subject] = reason
        if delays:
            report_event(WaitDelay(ProgressKind.WAITING, format_reasons(delays)))


@dataclass(slots=True, kw_only=True)
class _ReasonHistory:
    """The current reason of a subject without its amounts, and the last reason that was reported as a delay."""

    changed_at_s: float
    reported_at_s: float
    current: str = ""
    reported: str = ""

    def observe(self, reason: str, now_s: float) -> None:
        current = _AMOUNT.sub("", reason)
        if current != self.current:
            self.current = current
            self.changed_at_s = now_s

    def is_delay(self, reason: str, now_s: float) -> bool:
        if reason == self.reported:
            return False
        if now_s - self.reported_at_s >= SILENCE_S_MAX:
            return True
        if self.current == _AMOUNT.sub("", self.reported):
            return False
        return isinstance(reason, FailureReason) or now_s - self.changed_at_s >= DELAY_S


def format_reasons(reasons: Mapping[str, str]) -> str:
    return "; ".join(f"{subject}: {reason}" if subject else reason for subject, reason in reasons.items())
