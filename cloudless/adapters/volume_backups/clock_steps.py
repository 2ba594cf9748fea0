"""Detect steps of the system clock. Comparing two clocks would miss a step that a second step has reverted."""

from __future__ import annotations

import ctypes
import errno
import os
import time
from pathlib import Path

CLOCK_REALTIME_COARSE, _CLOCK_MONOTONIC_COARSE = 5, 6
_ABSOLUTE, _CANCEL_ON_SET = 1, 2


def read_clock_epoch() -> str:
    """Return a value that changes when the host reboots or its clock is set. Unlike a timer, it outlives a process.

    The coarse clocks advance together, so their difference is exact to the nanosecond.
    """
    boot_id = Path("/proc/sys/kernel/random/boot_id").read_text(encoding="ascii").strip()
    while True:
        monotonic_ns = time.clock_gettime_ns(_CLOCK_MONOTONIC_COARSE)
        offset_ns = time.clock_gettime_ns(CLOCK_REALTIME_COARSE) - monotonic_ns
        if time.clock_gettime_ns(_CLOCK_MONOTONIC_COARSE) == monotonic_ns:
            return f"{boot_id}/{offset_ns}"


class ClockSteps:
    """A timer that never expires. The kernel cancels it whenever the clock is set (`timerfd_clock_was_set`)."""

    def __init__(self) -> None:
        libc = ctypes.CDLL(None, use_errno=True)
        self._fd = libc.timerfd_create(time.CLOCK_REALTIME, os.O_NONBLOCK | os.O_CLOEXEC)
        never = (ctypes.c_long * 4)(0, 0, ctypes.c_ulong(-1).value >> 1, 0)
        if self._fd < 0 or libc.timerfd_settime(self._fd, _ABSOLUTE | _CANCEL_ON_SET, never, None):
            raise OSError(ctypes.get_errno(), "cannot create a timer")

    def poll(self) -> bool:
        """Return whether the clock has been set since the previous call."""
        try:
            os.read(self._fd, 8)
        except OSError as error:
            return error.errno != errno.EAGAIN
        return True

    def close(self) -> None:
        fd, self._fd = self._fd, -1  # a canceled thread may still poll
        os.close(fd)
