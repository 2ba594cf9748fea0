#!/usr/bin/env python3
"""Run the browser $CHROMIUM without notifications about changes to the host's network interfaces.

Chromium aborts all requests when an IP address of the host changes, which happens whenever any container starts: in
another test, or in the developer's own Docker engine. It learns of these changes through netlink, so a seccomp filter
denies netlink sockets. A network namespace would isolate it too, but needs root and hides the cluster's loopback ports.
"""

from __future__ import annotations

import ctypes
import errno
import os
import platform
import struct
import sys

_SOCKET_CALL = {"x86_64": 41, "aarch64": 198}
_AF_NETLINK = 16
_PR_SET_SECCOMP, _PR_SET_NO_NEW_PRIVS = 22, 38
_FILTER = 2
_LOAD, _SKIP_UNLESS, _ANSWER = 0x20, 0x15, 0x06
_NUMBER_AT, _ARGUMENT_AT = 0, 16
_ALLOW, _REFUSE = 0x7FFF0000, 0x00050000


class _Program(ctypes.Structure):
    _fields_ = (("length", ctypes.c_ushort), ("steps", ctypes.c_char_p))


def refuse_netlink(socket_call: int) -> None:
    """Let `socket(AF_NETLINK, …)` fail in this process and all it starts."""
    steps = (
        (_LOAD, 0, 0, _NUMBER_AT),
        (_SKIP_UNLESS, 0, 3, socket_call),
        (_LOAD, 0, 0, _ARGUMENT_AT),
        (_SKIP_UNLESS, 0, 1, _AF_NETLINK),
        (_ANSWER, 0, 0, _REFUSE | errno.EAFNOSUPPORT),
        (_ANSWER, 0, 0, _ALLOW),
    )
    program = _Program(len(steps), b"".join(struct.pack("HBBI", *step) for step in steps))
    libc = ctypes.CDLL(None, use_errno=True)
    for call in ((_PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0), (_PR_SET_SECCOMP, _FILTER, ctypes.byref(program), 0, 0)):
        if libc.prctl(*call) != 0:
            raise OSError(ctypes.get_errno(), "the filter was refused")


if __name__ == "__main__":
    if platform.machine() in _SOCKET_CALL:
        refuse_netlink(_SOCKET_CALL[platform.machine()])
    os.execv(os.environ["CHROMIUM"], [os.environ["CHROMIUM"], *sys.argv[1:]])
