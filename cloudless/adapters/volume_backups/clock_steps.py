"""Detect steps of the system clock. Comparing two clocks would miss a step that a second step has reverted."""

from __future__ import annotations

import ctypes
import errno
import os
import time

_ABSOLUTE, _CANCEL_ON_SET = 1, 2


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
