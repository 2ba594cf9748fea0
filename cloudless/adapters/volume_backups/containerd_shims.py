"""Delay Docker's health checks of a container by suspending the container's containerd shim.

Docker has no API to suspend a health check, and a check fails immediately in a frozen container. While the shim is
suspended, Docker instead waits up to 30 seconds for the check to start. Since Docker 23, this wait does not count
toward the timeout of the check.

Docker still counts one failed check for every 30 seconds of a freeze, and Docker 20.10 one for each of the check's own
timeouts. This is harmless, because cloudless does not use Docker's health status.
"""

from __future__ import annotations

import os
import signal
import time
from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

IDLE_WAIT_S = 2.0
POLL_S = 0.005
IDLE_POLLS = 8
"""A shim must be idle for this many polls, so that it has delivered the result of the last check."""


def find_shim(container_pid: int) -> int | None:
    with suppress(OSError):
        parent = int(Path(f"/proc/{container_pid}/stat").read_bytes().rpartition(b")")[2].split()[1])
        return parent if _is_shim(parent) else None
    return None


def suspend_when_idle(shims: Sequence[int]) -> None:
    """Suspend the shims. Wait briefly for running health checks first, because they could fail during the freeze."""
    deadline_s = time.monotonic() + IDLE_WAIT_S
    while shims:
        _wait_until_idle(shims, deadline_s)
        for pid in shims:
            _send_signal(pid, signal.SIGSTOP)
        if _poll_idle(shims) or time.monotonic() >= deadline_s:
            return
        for pid in shims:  # A check has started just before the signal arrived.
            resume(pid)


def _wait_until_idle(shims: Sequence[int], deadline_s: float) -> None:
    idle_polls = 0
    while idle_polls < IDLE_POLLS and time.monotonic() < deadline_s:
        idle_polls = idle_polls + 1 if _poll_idle(shims) else 0


def _poll_idle(shims: Sequence[int]) -> bool:
    time.sleep(POLL_S)
    return all(_count_children(pid) <= 1 for pid in shims)


def resume(pid: int) -> None:
    _send_signal(pid, signal.SIGCONT)


def _send_signal(pid: int, number: int) -> None:
    with suppress(OSError):
        if _is_shim(pid):
            os.kill(pid, number)


def _is_shim(pid: int) -> bool:
    return Path(f"/proc/{pid}/comm").read_bytes().startswith(b"containerd-shim")


def _count_children(pid: int) -> int:
    """Count the container's main process and the commands that are running in the container."""
    with suppress(OSError):
        return sum(len(path.read_bytes().split()) for path in Path(f"/proc/{pid}/task").glob("*/children"))
    return 0
