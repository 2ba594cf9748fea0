"""Detect that the host stopped without a shutdown, which loses the lines that were only in its page cache.

A marker with the boot ID is written when the proxy starts to log, and removed when the agent stops. A marker from
another boot therefore proves a crash. The methods do blocking file I/O.
"""

from __future__ import annotations

from pathlib import Path

from cloudless.adapters.host.durable_files import atomic_writer

_NAME = "running"


class BootMarker:
    def __init__(self, directory: Path, boot_id: str) -> None:
        self._path = directory / _NAME
        self._boot_id = boot_id

    def find_crashed_run_ms(self) -> int | None:
        """Return the time at which the proxy started to log in a boot that has crashed, or None."""
        try:
            started_ms, _, boot_id = self._path.read_text(encoding="ascii").partition(" ")
            return int(started_ms) if boot_id != self._boot_id else None
        except (OSError, ValueError):
            return None

    def write(self, now_ms: int) -> None:
        self._path.parent.mkdir(mode=0o700, exist_ok=True)
        with atomic_writer(self._path) as file:
            file.write(f"{now_ms} {self._boot_id}".encode())

    def remove(self) -> None:
        self._path.unlink(missing_ok=True)
