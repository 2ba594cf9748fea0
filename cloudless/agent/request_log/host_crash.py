"""Report the lines that a crash of the host has lost, because they were only in its page cache.

A marker with the boot ID is written when the proxy starts to log, and removed when the agent stops. A marker from
another boot therefore proves a crash.
"""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.agent.logs.archive_format import Gap
from cloudless.agent.request_log.blocks import HOST_CRASH
from cloudless.core.network.requests.logged_request import LoggedRequest
from cloudless.core.network.requests.request_batch import LogPosition

_NAME = "running"


class BootMarker:
    """The methods do blocking file I/O."""

    def __init__(self, directory: Path, boot_id: str) -> None:
        self._path = directory / _NAME
        self._boot_id = boot_id

    def find_crash_gap(self, position: LogPosition | None, now_ms: int) -> Gap | None:
        """Return the gap of a boot that has crashed, or None. `position` refers to the last stored request."""
        try:
            booted_text, _, boot_id = self._path.read_text(encoding="ascii").partition(" ")
            booted_ms = int(booted_text)
        except (OSError, ValueError):
            return None
        if boot_id == self._boot_id:
            return None
        # The proxy also logs while the agent restarts, so the loss can start before the marker was written.
        first_ms = position.time_ms if position else booted_ms
        return _build_gap(first_ms, max(first_ms, now_ms))

    def write(self, booted_ms: int) -> None:
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        with atomic_writer(self._path) as file:
            file.write(f"{booted_ms} {self._boot_id}".encode())

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)


def narrow_crash_gap(gap: Gap, requests: Iterable[LoggedRequest]) -> Gap:
    """Move the start of the gap to the last of these requests that has survived the crash."""
    survived_ms = [request.time_ms for request in requests if request.time_ms < gap.last_ms]
    return _build_gap(max([gap.first_ms, *survived_ms]), gap.last_ms)


def _build_gap(first_ms: int, last_ms: int) -> Gap:
    return Gap(str(first_ms), 0, 0, first_ms, last_ms, HOST_CRASH)
