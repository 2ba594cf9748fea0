"""Unpack a tar archive that somebody without rights on this machine has sent.

::

    a path with `..`, or below a link or a file    refused
    a hard link to what the archive does not have   refused
    an archive without its end                      refused: whoever wrote it may have died
    a device                                        left out
    set-user-id, set-group-id, attributes           taken off a file

Owners, modes, times, links and holes are kept. Long runs of zeros also become holes, because BusyBox tar and Docker do
not record holes. Nobody else can reach the directory meanwhile.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import tarfile
from collections.abc import AsyncIterator, Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from pathlib import Path
from typing import IO, Any

from cloudless.adapters.host.trees import limit_mode
from cloudless.errors import InvalidSpec, Problem

CHUNK_BYTES = 1 << 20
HOLE_BYTES = 64 << 10
"""A file is written in blocks of this size. A block of zeros is skipped."""
HEADER_BYTES_MAX = 64 << 10
DEPTH_MAX = 200
DIRECTORY_MODE = 0o755
"""Of one that the archive has no entry for."""
_HEADERS = (
    tarfile.XHDTYPE,
    tarfile.XGLTYPE,
    tarfile.SOLARIS_XHDTYPE,
    tarfile.GNUTYPE_LONGNAME,
    tarfile.GNUTYPE_LONGLINK,
)

Parts = tuple[str, ...]


async def unpack_foreign(directory: Path, archive: AsyncIterator[bytes]) -> None:
    """Make `directory` of an archive. Raises InvalidSpec, OSError, and what `archive` raises."""
    loop = asyncio.get_running_loop()
    ours, theirs = socket.socketpair()
    ours.setblocking(False)

    def read() -> None:
        with theirs, theirs.makefile("rb") as stream:
            extract(stream, directory)

    # A thread of its own: the sender decides how long it takes.
    with ThreadPoolExecutor(1, "import") as thread:
        reading = loop.run_in_executor(thread, read)
        try:
            with ours, suppress(BrokenPipeError, ConnectionResetError):  # `reading` says why
                async for chunk in archive:
                    await loop.sock_sendall(ours, chunk)
        finally:
            await asyncio.wait({reading})  # nothing writes any more when the directory is removed
            reading.exception()
    reading.result()


def extract(stream: IO[bytes], directory: Path) -> None:
    """Do the same with a stream, which is read to its end."""
    tree = _Tree(directory)
    try:
        with tarfile.open(fileobj=stream, mode="r|", tarinfo=_Member) as files:
            while (member := files.next()) is not None:
                tree.add(member, files.fileobj)
                files.members.clear()  # type: ignore[attr-defined]
        tree.finish()
    except (tarfile.TarError, ValueError, OverflowError, IndexError, RecursionError) as error:
        raise _refuse(f"is not a whole, uncompressed tar archive: {error}") from error
    except OSError as error:
        if error.errno in (errno.ENAMETOOLONG, errno.EINVAL, errno.EFBIG):
            raise _refuse(f"has what this node's disk cannot hold: {error.strerror}") from error
        raise
    while chunk := stream.read(CHUNK_BYTES):
        if chunk.strip(b"\0"):
            raise _refuse("goes on after its end: several archives cannot be imported as one")


class _Member(tarfile.TarInfo):
    """Is strict where `tarfile` takes a damaged header for the end, or reads one of any size into memory."""

    @classmethod
    def fromtarfile(cls, files: tarfile.TarFile) -> Any:
        try:
            return super().fromtarfile(files)
        except tarfile.EOFHeaderError:  # type: ignore[attr-defined]
            raise
        except tarfile.HeaderError as error:
            raise tarfile.ReadError("it is cut off or damaged") from error

    def _proc_member(self, files: tarfile.TarFile) -> Any:
        """Is what `tarfile` offers subclasses to look at each header."""
        if self.size < 0 or (self.type in _HEADERS and self.size > HEADER_BYTES_MAX):
            raise tarfile.ReadError("a header has an impossible size")
        return super()._proc_member(files)  # type: ignore[misc]


class _Tree:
    """Writes only into directories that it has made itself, so no link is ever followed."""

    def __init__(self, top: Path) -> None:
        self._top = top
        self._directories: dict[Parts, tarfile.TarInfo | None] = {}
        self._make_directories(())

    def add(self, member: tarfile.TarInfo, stream: Any) -> None:
        parts = _split(member.name)
        if member.isdir():
            self._make_directories(parts)
            self._directories[parts] = member
            return
        if parts in self._directories:
            raise _refuse(f"has {member.name!r} both as a directory and as something else")
        self._make_directories(parts[:-1])
        path = self._top.joinpath(*parts)
        if member.islnk():
            self._link(member, path)
            return
        path.unlink(missing_ok=True)  # the later of two counts
        if member.issym():
            path.symlink_to(member.linkname)
        elif member.isfifo():
            os.mkfifo(path, 0o600)
        elif member.isreg():
            _write(member, stream.read, path)
        else:
            return
        _own(member, path)

    def finish(self) -> None:
        for parts, member in reversed(self._directories.items()):
            if member is not None:
                _own(member, self._top.joinpath(*parts))

    def _make_directories(self, parts: Parts) -> None:
        for above in (parts[:length] for length in range(len(parts) + 1)):
            if above not in self._directories:
                path = self._top.joinpath(*above)
                if os.path.lexists(path):
                    raise _refuse(f"has {'/'.join(above)!r} both as a directory and as something else")
                path.mkdir()
                path.chmod(DIRECTORY_MODE)
                self._directories[above] = None

    def _link(self, member: tarfile.TarInfo, path: Path) -> None:
        parts = _split(member.linkname)
        linked = self._top.joinpath(*parts)
        if parts in self._directories or parts[:-1] not in self._directories or not os.path.lexists(linked):
            raise _refuse(f"has {member.name!r} as a hard link to {member.linkname!r}, which is no file of it")
        if linked != path:
            path.unlink(missing_ok=True)
            os.link(linked, path, follow_symlinks=False)


def _split(name: str) -> Parts:
    parts = tuple(part for part in name.split("/") if part not in ("", "."))
    if ".." in parts:
        raise _refuse(f"has the path {name[:200]!r}, which leads out of it")
    if len(parts) > DEPTH_MAX:
        raise _refuse(f"has a path of more than {DEPTH_MAX} directories")
    return parts


def _write(member: tarfile.TarInfo, read: Callable[[int], bytes], path: Path) -> None:
    regions: Any = member.sparse if member.sparse is not None else [(0, member.size)]
    with path.open("xb") as file:
        for offset, size in regions:
            file.seek(offset)
            left = size
            while left > 0:
                chunk = read(min(left, HOLE_BYTES))
                if not chunk:
                    raise tarfile.ReadError("it is cut off")
                if chunk == bytes(len(chunk)):
                    file.seek(len(chunk), os.SEEK_CUR)
                else:
                    file.write(chunk)
                left -= len(chunk)
        file.truncate(member.size)


def _own(member: tarfile.TarInfo, path: Path) -> None:
    if os.geteuid() == 0:
        os.chown(path, member.uid, member.gid, follow_symlinks=False)
    if not member.issym():
        path.chmod(limit_mode(member.mode, is_directory=member.isdir()))
    os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)


def _refuse(why: str) -> InvalidSpec:
    return InvalidSpec([Problem("archive", why)])
