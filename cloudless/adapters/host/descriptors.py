"""Open pidfds and memfds through the C library.

Python omits its own functions for them if it was built for an old C library, as the builds of conda are. Child
processes do not inherit the descriptors. Every function raises OSError.
"""

from __future__ import annotations

import ctypes
import os

_LIBC = ctypes.CDLL(None, use_errno=True)
# glibc before 2.36 has no wrappers for these system calls. Their numbers are the same on x86, Arm and RISC-V.
_PIDFD_SEND_SIGNAL = 424
_PIDFD_OPEN = 434
_PIDFD_GETFD = 438
_MFD_CLOEXEC = 1


def open_pidfd(pid: int) -> int:
    """Return a descriptor that refers to this process even if its PID is reused."""
    return _call_kernel(_PIDFD_OPEN, pid, 0)


def signal_pidfd(pidfd: int, number: int) -> None:
    _call_kernel(_PIDFD_SEND_SIGNAL, pidfd, number, 0, 0)


def copy_descriptor(pid: int, descriptor: int) -> int:
    """Duplicate a descriptor of another process. This requires Linux 5.6 and the permission to trace the process."""
    pidfd = open_pidfd(pid)
    try:
        return _call_kernel(_PIDFD_GETFD, pidfd, descriptor, 0)
    finally:
        os.close(pidfd)


def create_memfd(name: str) -> int:
    """Return the descriptor of a new file that exists only in memory."""
    return _check_result(_LIBC.memfd_create(name.encode(), _MFD_CLOEXEC))


def _call_kernel(*arguments: int) -> int:
    return _check_result(_LIBC.syscall(*map(ctypes.c_long, arguments)))


def _check_result(result: int) -> int:
    if result < 0:
        code = ctypes.get_errno()
        raise OSError(code, os.strerror(code))
    return result
