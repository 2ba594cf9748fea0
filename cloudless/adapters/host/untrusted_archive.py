"""Safely extract a tar archive that was uploaded by an untrusted user. The user has no privileges on this host.

::

    a path with `..`, or under a symlink or a file    rejected
    a hard link to a file outside the archive         rejected
    an archive without an end marker                  rejected, because its writer may have crashed
    a device                                          skipped
    setuid, setgid, extended attributes               removed from files

Owners, modes, timestamps, links and holes are preserved. Long runs of zeros also become holes, because BusyBox tar and
Docker do not record holes. No other process can access the directory during the extraction.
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

from cloudless.adapters.host.artifact_files import sanitize_mode
from cloudless.errors import FieldViolation, InvalidSpec

CHUNK_BYTES = 1 << 20
HOLE_BYTES = 64 << 10
"""Files are written in blocks of this size. Blocks that contain only zeros are skipped and become holes."""
HEADER_BYTES_MAX = 64 << 10
DEPTH_MAX = 200
DIRECTORY_MODE = 0o755
"""The mode of a directory that has no entry of its own in the archive."""
_HEADERS = (
    tarfile.XHDTYPE,
    tarfile.XGLTYPE,
    tarfile.SOLARIS_XHDTYPE,
    tarfile.GNUTYPE_LONGNAME,
    tarfile.GNUTYPE_LONGLINK,
)

Parts = tuple[str, ...]


async def unpack_untrusted(directory: Path, archive: AsyncIterator[bytes]) -> None:
    """Create `directory` and extract an untrusted tar archive into it.

    Raises InvalidSpec or OSError, and propagates errors from `archive`.
    """
    loop = asyncio.get_running_loop()
    write_socket, read_socket = socket.socketpair()
    write_socket.setblocking(False)

    def read() -> None:
        with read_socket, read_socket.makefile("rb") as stream:
            extract(stream, directory)

    # Use a dedicated thread, because the sender controls how long the extraction takes.
    with ThreadPoolExecutor(1, "import") as thread:
        extraction = loop.run_in_executor(thread, read)
        try:
            with write_socket, suppress(BrokenPipeError, ConnectionResetError):  # `extraction` reports the cause
                async for chunk in archive:
                    await loop.sock_sendall(write_socket, chunk)
        finally:
            await asyncio.wait({extraction})  # finish all writes before the caller removes the directory
            extraction.exception()
    extraction.result()


def extract(stream: IO[bytes], directory: Path) -> None:
    """Extract an untrusted tar archive from a blocking stream into `directory`. The stream is read to its end."""
    tree = _TreeWriter(directory)
    try:
        with tarfile.open(fileobj=stream, mode="r|", tarinfo=StrictTarInfo) as files:
            while (member := files.next()) is not None:
                tree.add(member, files.fileobj)
                files.members.clear()  # type: ignore[attr-defined]
        tree.finish()
    except (tarfile.TarError, ValueError, OverflowError, IndexError, RecursionError) as error:
        raise _archive_error(f"the data is not a complete, uncompressed tar archive: {error}") from error
    except OSError as error:
        if error.errno in (errno.ENAMETOOLONG, errno.EINVAL, errno.EFBIG):
            raise _archive_error(
                f"the archive contains an entry that this node's file system cannot store: {error.strerror}"
            ) from error
        raise
    while chunk := stream.read(CHUNK_BYTES):
        if chunk.strip(b"\0"):
            raise _archive_error("the archive has data after its end marker; concatenated archives cannot be imported")


class StrictTarInfo(tarfile.TarInfo):
    """A TarInfo that rejects corrupt and oversized headers.

    By default, `tarfile` treats a corrupt header as the end of the archive and reads headers of any size into memory.
    """

    @classmethod
    def fromtarfile(cls, files: tarfile.TarFile) -> Any:
        try:
            return super().fromtarfile(files)
        except tarfile.EOFHeaderError:  # type: ignore[attr-defined]
            raise
        except tarfile.HeaderError as error:
            raise tarfile.ReadError("the tar data is truncated or corrupt") from error

    def _proc_member(self, files: tarfile.TarFile) -> Any:
        """Validate the size field of a tar header before `tarfile` processes the archive member. A negative or
        excessive size is rejected. `tarfile` provides this hook for subclasses.
        """
        if self.size < 0 or (self.type in _HEADERS and self.size > HEADER_BYTES_MAX):
            raise tarfile.ReadError("a tar header has an invalid size field")
        return super()._proc_member(files)  # type: ignore[misc]


class _TreeWriter:
    """Write archive members to disk without following symlinks, by writing only into directories that this class
    created.
    """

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
            raise _archive_error(
                f"the archive contains the path {member.name!r} both as a directory and as another file type"
            )
        self._make_directories(parts[:-1])
        path = self._top.joinpath(*parts)
        if member.islnk():
            self._link(member, path)
            return
        path.unlink(missing_ok=True)  # a later entry replaces an earlier entry with the same name
        if member.issym():
            path.symlink_to(member.linkname)
        elif member.isfifo():
            os.mkfifo(path, 0o600)
        elif member.isreg():
            _write(member, stream.read, path)
        else:
            return
        _apply_metadata(member, path)

    def finish(self) -> None:
        for parts, member in reversed(self._directories.items()):
            if member is not None:
                _apply_metadata(member, self._top.joinpath(*parts))

    def _make_directories(self, parts: Parts) -> None:
        for prefix in (parts[:length] for length in range(len(parts) + 1)):
            if prefix not in self._directories:
                path = self._top.joinpath(*prefix)
                if os.path.lexists(path):
                    raise _archive_error(
                        f"the archive contains the path {'/'.join(prefix)!r} both as a directory and as another file "
                        "type"
                    )
                path.mkdir()
                path.chmod(DIRECTORY_MODE)
                self._directories[prefix] = None

    def _link(self, member: tarfile.TarInfo, path: Path) -> None:
        parts = _split(member.linkname)
        linked = self._top.joinpath(*parts)
        if parts in self._directories or parts[:-1] not in self._directories or not os.path.lexists(linked):
            raise _archive_error(
                f"the archive contains a hard link {member.name!r} whose target {member.linkname!r} is not a file in "
                "the archive"
            )
        if linked != path:
            path.unlink(missing_ok=True)
            os.link(linked, path, follow_symlinks=False)


def _split(name: str) -> Parts:
    parts = tuple(part for part in name.split("/") if part not in ("", "."))
    if ".." in parts:
        raise _archive_error(f"the archive contains the path {name[:200]!r}, which points outside the archive")
    if len(parts) > DEPTH_MAX:
        raise _archive_error(f"the archive contains a path that is more than {DEPTH_MAX} directories deep")
    return parts


def _write(member: tarfile.TarInfo, read: Callable[[int], bytes], path: Path) -> None:
    regions: Any = member.sparse if member.sparse is not None else [(0, member.size)]
    with path.open("xb") as file:
        for offset, size in regions:
            file.seek(offset)
            remaining = size
            while remaining > 0:
                chunk = read(min(remaining, HOLE_BYTES))
                if not chunk:
                    raise tarfile.ReadError("the data is truncated")
                if chunk == bytes(len(chunk)):
                    file.seek(len(chunk), os.SEEK_CUR)
                else:
                    file.write(chunk)
                remaining -= len(chunk)
        file.truncate(member.size)


def _apply_metadata(member: tarfile.TarInfo, path: Path) -> None:
    if os.geteuid() == 0:
        os.chown(path, member.uid, member.gid, follow_symlinks=False)
    if not member.issym():
        path.chmod(sanitize_mode(member.mode, is_directory=member.isdir()))
    os.utime(path, (member.mtime, member.mtime), follow_symlinks=False)


def _archive_error(message: str) -> InvalidSpec:
    return InvalidSpec([FieldViolation("archive", message)])
