"""The system calls that create mounts. They raise OSError."""

from __future__ import annotations

import ctypes
import os
from enum import IntFlag
from pathlib import Path

_NEW_MOUNTS = 0x20000
_libc = ctypes.CDLL(None, use_errno=True)


class MountFlag(IntFlag):
    READ_ONLY = 0x1
    NO_SUID = 0x2
    NO_DEVICES = 0x4
    REMOUNT = 0x20
    NO_SYMLINKS = 0x100
    BIND = 0x1000
    RECURSIVE = 0x4000
    PRIVATE = 0x40000
    SLAVE = 0x80000


def unshare_mounts() -> None:
    """Move the calling thread into a new mount namespace."""
    check_result(_libc.unshare(_NEW_MOUNTS))


def mount(source: str, target: str | Path, kind: str, flags: int, options: str = "") -> None:
    names = map(os.fsencode, (source, target, kind))
    check_result(_libc.mount(*names, ctypes.c_ulong(flags), options.encode()), str(target))


def check_result(result: int, path: str | None = None) -> None:
    if result != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()), path)
