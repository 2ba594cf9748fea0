"""Detect that restic makes no progress.

restic retries each request for 15 minutes, and waits forever for a hung mount. A fixed deadline cannot replace this
detection, because a healthy transfer can take days.
"""

from __future__ import annotations

import re

from cloudless.adapters.restic.failures import DENIED, DOWNLOAD_LIMIT, EXPIRED, FULL, NO_BUCKET, find_cause

TRANSFER_BYTES_MIN = 64 << 10
"""The amount of I/O that counts as progress. An idle Go program also reads and writes a few bytes."""
CPU_MIN_S = 3.0
"""The CPU time that counts as progress. A restore sets the metadata of all files without any output or transfer."""
TIMEOUT_FACTOR_MAX = 10
"""How far waiting for a CPU extends the timeout. The idle threads of a stuck restic also wait on a busy host."""
OPEN_ATTEMPTS_MAX = 2
_REQUEST_OUTCOME = re.compile(r"(\w+\(.*?\)) (returned error, retrying|operation successful|failed:)")
_ELAPSED_TIME = re.compile(r'^\[[\d:]+\]|"seconds_\w+":\d+,?')


class StallDetector:
    """Tracks the output and the I/O of one restic process."""

    def __init__(self, timeout_s: float, now_s: float) -> None:
        self._timeout_s = timeout_s
        self._progress_at_s = now_s
        self._status = ""
        self._output_bytes = 0
        self._transferred_bytes = 0
        self._cpu_s = 0.0
        self._cpu_wait_s = 0.0
        self._idle_since_s = now_s
        self._failing_since_s: dict[str, float] = {}
        self._open_failures = 0
        self._is_rejected = False

    def record_output(self, line: str, now_s: float) -> None:
        self._output_bytes += len(line) + 1
        status = _ELAPSED_TIME.sub("", line)
        if status != self._status:
            self._status, self._progress_at_s = status, now_s

    def record_wait(self, now_s: float) -> None:
        self._progress_at_s = now_s

    def record_io(self, total_bytes: int, now_s: float) -> None:
        transferred_bytes = total_bytes - self._output_bytes
        if transferred_bytes >= self._transferred_bytes + TRANSFER_BYTES_MIN:
            self._transferred_bytes, self._progress_at_s = transferred_bytes, now_s

    def record_cpu(self, total_s: float, now_s: float) -> None:
        if total_s >= self._cpu_s + CPU_MIN_S:
            self._cpu_s, self._progress_at_s = total_s, now_s

    def record_cpu_wait(self, total_s: float, now_s: float) -> None:
        """Exclude the time without a CPU from the timeout. restic has a low priority, so a busy host delays it."""
        waited_s = max(0.0, total_s - self._cpu_wait_s)  # the total decreases when a thread exits
        self._cpu_wait_s = total_s
        idle_since_s = max(self._progress_at_s, self._idle_since_s)
        self._idle_since_s = min(now_s, idle_since_s + waited_s)

    def record_error(self, message: str, now_s: float) -> None:
        match = _REQUEST_OUTCOME.match(message)
        if match is None:
            return
        request, outcome = match.groups()
        if outcome.endswith("retrying"):
            self._failing_since_s.setdefault(request, now_s)
            self._open_failures += request.startswith("Stat(<config")
            self._is_rejected |= find_cause([message])[0] in (FULL, DENIED, DOWNLOAD_LIMIT, EXPIRED, NO_BUCKET)
        else:
            self._failing_since_s.pop(request, None)

    def is_stalled(self, now_s: float) -> bool:
        if self._is_rejected or self._open_failures >= OPEN_ATTEMPTS_MAX:
            return True
        if now_s - self._progress_at_s > TIMEOUT_FACTOR_MAX * self._timeout_s:
            return True
        idle_since_s = max(self._progress_at_s, self._idle_since_s)
        return now_s - min([idle_since_s, *self._failing_since_s.values()]) > self._timeout_s
