"""Give an open file or directory a path that no task can change, for as long as it takes to mount it.

An engine mounts by path, and a task that shares the volume could put a link there after it was checked. So what was
checked is mounted at `<place>/source`, in a file system of its own. Beneath that lies a link to the checked path, for
an agent that may not mount or whose mounts the engine does not see: then the check is all there is.
"""

from __future__ import annotations

import ctypes
import errno
import os
from pathlib import Path

from cloudless.adapters.host.beneath import Found

SOURCE = "source"
_MS_BIND = 0x1000
_MNT_DETACH = 2
_NOT_ALLOWED = (errno.EPERM, errno.EACCES, errno.ENOSYS)


def pin(place: Path, top: Path, found: Found) -> Path:
    """Return the path for what was found within `top`; `release` has to follow. Raises OSError."""
    remove(place)
    place.mkdir(mode=0o700, parents=True)
    source = place / SOURCE
    source.symlink_to(os.path.relpath((top.resolve() / found.path), place.resolve()))
    try:
        _mount("tmpfs", place, "tmpfs", 0, "size=16k,mode=700")
    except OSError as error:
        if error.errno in _NOT_ALLOWED:
            return source
        raise
    if found.is_directory:
        source.mkdir()
    else:
        source.touch()
    _mount(f"/proc/self/fd/{found.handle}", source, "", _MS_BIND, "")
    return source


def release(place: Path) -> None:
    """Take the mounts away, if there are any; who has mounted the path keeps what it was."""
    ctypes.CDLL(None).umount2(os.fsencode(place), _MNT_DETACH)


def remove(place: Path) -> None:
    """Leave nothing of a pin. Never by deleting a tree: a mount that is still there leads into a volume."""
    release(place)
    if place.is_dir():
        (place / SOURCE).unlink(missing_ok=True)
        place.rmdir()


def _mount(source: str, target: Path, kind: str, flags: int, options: str) -> None:
    libc = ctypes.CDLL(None, use_errno=True)
    if libc.mount(source.encode(), os.fsencode(target), kind.encode(), ctypes.c_ulong(flags), options.encode()):
        number = ctypes.get_errno()
        raise OSError(number, os.strerror(number), str(target))
