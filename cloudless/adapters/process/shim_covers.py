"""Show a task files of its own in place of the host's, such as /etc/resolv.conf: a part of the shim.

The shim itself takes a mount namespace, which the command inherits. Mounts go one way::

    host ──► shim, command, commands beside it ──► a command that is confined in another namespace

A symbolic link is covered itself, not the file that it leads to, which systemd-resolved replaces at will. When the host
replaces the covered file (NetworkManager, dhclient) the kernel takes the cover off; the shim is woken and puts it back.
"""

from __future__ import annotations

import os

CLONE_NEWNS = 0x00020000
MS_BIND, MS_REC, MS_SLAVE, MS_SHARED = 0x1000, 0x4000, 0x80000, 0x100000


def call_libc(name: str, *arguments: int | bytes | None) -> None:
    """Call through the C half of ctypes: its Python half costs every shim 0.4 MB. Raises OSError."""
    try:
        import _ctypes

        library = _ctypes.dlopen(None, 0)  # type: ignore[arg-type]
        result = _ctypes.call_function(_ctypes.dlsym(library, name), arguments)
    except (ImportError, AttributeError):
        import ctypes

        result = getattr(ctypes.CDLL(None), name)(*arguments)
    if result != 0:
        raise OSError(f"{name} failed")


class Covers:
    """Mounts `sources` on the paths that they are listed by. Raises OSError if this process may not mount.

    `changes` has POLLPRI when a mount has come or gone. `lacking`: a path could not be covered, as while it is missing.
    """

    def __init__(self, sources: dict[str, str]) -> None:
        self.sources = sources
        self.lacking = False
        self.changes = -1
        if sources:
            call_libc("unshare", CLONE_NEWNS)
            call_libc("mount", None, b"/", None, MS_REC | MS_SLAVE, None)
            call_libc("mount", None, b"/", None, MS_REC | MS_SHARED, None)
            self.changes = os.open("/proc/self/mounts", os.O_RDONLY)
            self.put_on()

    def put_on(self) -> None:
        """Cover what is not covered."""
        # Twice: the first try may still meet the file that is being replaced.
        covered = [cover(path, source) or cover(path, source) for path, source in self.sources.items()]
        self.lacking = not all(covered)


def cover(path: str, source: str) -> bool:
    try:
        handle = os.open(path, os.O_PATH | os.O_NOFOLLOW)
        try:
            if not os.path.samestat(os.fstat(handle), os.stat(source)):
                call_libc("mount", os.fsencode(source), b"/proc/self/fd/%d" % handle, None, MS_BIND, None)
        finally:
            os.close(handle)
    except OSError:
        return False
    return True
