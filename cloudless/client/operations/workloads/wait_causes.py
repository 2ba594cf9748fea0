"""Report why workloads are waiting, and stop a wait that only a user can end.

The coordinator makes the decision (`core.waits`). Its result counts only after it has lasted briefly, so routine steps
print no lines, and a command that another client sends at the same moment can still take effect.
"""

from __future__ import annotations

import math
import time
from collections.abc import Iterable

from cloudless.client.progress import report
from cloudless.core.text.durations import format_duration
from cloudless.core.waits import WaitReason
from cloudless.errors import WaitTimeout
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, RolloutWait

SETTLE_S = 1.5
_STAYS_PENDING = "the cluster continues by itself once you have removed the cause"


class OutageNotice:
    """The line that names the limit of a wait for an unavailable node."""

    def __init__(self, timeout_s: float) -> None:
        self._expires_s = time.monotonic() + timeout_s
        self._is_due = not math.isinf(timeout_s)

    def report_once(self) -> None:
        if self._is_due:
            self._is_due = False
            limit = format_duration(max(1, math.ceil(self._expires_s - time.monotonic())))
            report(f"a node is unavailable, so this command waits for up to {limit}; --wait-timeout sets the limit")


class WaitCauses:
    """The causes in one wait, keyed by `namespace/name`."""

    def __init__(self, timeout_s: float, *, outlook: str = _STAYS_PENDING) -> None:
        self._outlook = outlook
        self._settle_s = min(SETTLE_S, timeout_s / 2)
        self._outage_notice = OutageNotice(timeout_s)
        self._since_s: dict[str, tuple[str, float]] = {}
        self._causes: dict[str, RolloutWait] = {}

    def observe(self, response: GetRolloutResponse) -> None:
        name, wait, now_s = _get_name(response), response.wait, time.monotonic()
        if name not in self._since_s or self._since_s[name][0] != wait.reason:
            self._since_s[name] = wait.reason, now_s
        self._causes[name] = wait if now_s - self._since_s[name][1] >= self._settle_s else RolloutWait()
        if self._causes[name].reason == WaitReason.NODE_UNAVAILABLE.code:
            self._outage_notice.report_once()

    def add_cause(self, progress: str, response: GetRolloutResponse) -> str:
        """Append the cause to a description of a workload's progress, unless the description already has it."""
        cause = self._get_cause(response)
        shown = [line for line in response.hindrances if line in progress]
        repeats_exit = bool(shown or response.crashing) and cause.reason == WaitReason.RESTART_BACKOFF.code
        if repeats_exit or cause.message in progress or any(line in cause.message for line in shown):
            return progress
        return f"{progress}; {cause.message}"

    def needs_user(self, response: GetRolloutResponse) -> bool:
        return self._get_cause(response).needs_user

    def check(self, response: GetRolloutResponse, progress: str) -> str:
        """Observe a workload that is not ready, and return `progress` with the cause. Raises WaitTimeout."""
        self.observe(response)
        if self.needs_user(response):
            raise build_blocked_error([response], self._outlook)
        return self.add_cause(progress, response)

    def _get_cause(self, response: GetRolloutResponse) -> RolloutWait:
        return self._causes.get(_get_name(response), RolloutWait())


def build_blocked_error(responses: Iterable[GetRolloutResponse], outlook: str = _STAYS_PENDING) -> WaitTimeout:
    """The error is the same as for a timeout, because the operation has not failed and can still complete."""
    waits = {_get_name(response): response.wait for response in responses}
    lines = (f"workload {name} cannot continue: {wait.message}" for name, wait in waits.items())
    hints = dict.fromkeys(wait.hint for wait in waits.values() if wait.hint)
    hint = "; ".join((*hints, outlook))
    return WaitTimeout("\n".join(lines), hint=hint).with_reason(next(iter(waits.values())).reason)


def _get_name(response: GetRolloutResponse) -> str:
    return f"{response.workload.record.namespace}/{response.workload.record.name}"
