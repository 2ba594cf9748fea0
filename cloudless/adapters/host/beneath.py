"""Find a path within a directory that tasks write to, without ever leaving that.

Each step is opened from the one before, and no link is followed by the kernel. So what a task renames or replaces
meanwhile can make the search fail, but not lead it elsewhere.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Literal, NamedTuple

from cloudless.errors import Permanent

LINKS_MAX = 40
Make = Literal["directory", "file", None]


class Found(NamedTuple):
    """`handle` is opened with O_PATH; `path` is relative, and has no links in it."""

    handle: int
    path: str
    is_directory: bool


@contextmanager
def open_beneath(top: Path, path: str, make: Make = None) -> Iterator[Found]:
    """Give the file or directory at `path`; links count as far as they stay within `top`.

    What is missing is made if `make` says as what. Raises Permanent for what leads out or is something else, OSError.
    """
    with ExitStack() as stack:
        handles = [os.open(top, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)]
        stack.callback(os.close, handles[0])
        names: list[str] = []
        rest, links = _split(path), 0
        while rest:
            name = rest.pop(0)
            if name == "..":
                if not names:
                    raise _leads_out(path)
                del names[-1], handles[-1]
                continue
            handle = _open(handles[-1], name, make and ("directory" if rest else make))
            stack.callback(os.close, handle)
            if not stat.S_ISLNK(os.fstat(handle).st_mode):
                names.append(name)
                handles.append(handle)
                continue
            target, links = os.readlink("", dir_fd=handle), links + 1
            if target.startswith("/") or links > LINKS_MAX:
                raise _leads_out(path)
            rest = _split(target) + rest
        mode = os.fstat(handles[-1]).st_mode
        if not stat.S_ISDIR(mode) and not stat.S_ISREG(mode):
            raise Permanent(f"{path} is neither a file nor a directory")
        yield Found(handles[-1], "/".join(names), stat.S_ISDIR(mode))


def _split(path: str) -> list[str]:
    return [part for part in path.split("/") if part not in ("", ".")]


def _open(above: int, name: str, make: Make) -> int:
    flags = os.O_PATH | os.O_NOFOLLOW | os.O_CLOEXEC
    try:
        return os.open(name, flags, dir_fd=above)
    except FileNotFoundError:
        if make is None:
            raise
    with suppress(FileExistsError):
        if make == "file":
            os.close(os.open(name, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o644, dir_fd=above))
        else:
            _make_directory(above, name)
    return os.open(name, flags, dir_fd=above)


def _make_directory(above: int, name: str) -> None:
    """Make a directory with the owner and mode of the one that it is in."""
    like = os.fstat(above)
    os.mkdir(name, 0o700, dir_fd=above)
    handle = os.open(name, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW | os.O_CLOEXEC, dir_fd=above)
    try:
        if os.geteuid() == 0:
            os.fchown(handle, like.st_uid, like.st_gid)
        os.fchmod(handle, stat.S_IMODE(like.st_mode))
    finally:
        os.close(handle)


def _leads_out(path: str) -> Permanent:
    return Permanent(
        f"{path} leads out of its volume by a symbolic link", hint="delete the link, or let it name a relative path"
    )
