"""Extract a tar archive that was downloaded from a container. The archive is not trusted.

Nothing is written outside the target. Every directory is opened relative to its parent without following symlinks, so
neither a symlink in the archive nor an existing symlink can redirect a write. A file is written under a temporary name
and then renamed, so an interrupted download leaves an existing file intact. The files belong to the current user, and
have no setuid or setgid bit. Devices and named pipes are skipped.
"""

from __future__ import annotations

import errno
import io
import os
import secrets
import shutil
import stat
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from cloudless.client.operations.file_copy.target_name import CONTENTS
from cloudless.client.progress import warn
from cloudless.errors import Conflict

Components = tuple[str, ...]
_PERMISSION_BITS = 0o777
_DIRECTORY_FLAGS = os.O_RDONLY | os.O_DIRECTORY


def extract_archive(chunks: Iterator[bytes], directory: str, name: str) -> None:
    """Extract an archive into `directory`, and give the archive's first entry the name `name`.

    Raises Conflict for an invalid or unsafe archive, and OSError.
    """
    root_fd = os.open(directory, _DIRECTORY_FLAGS)
    try:
        with tarfile.open(fileobj=io.BufferedReader(ChunkReader(chunks)), mode="r|") as archive:
            _Extraction(archive, directory, root_fd, name).extract_all()
    except tarfile.TarError as error:
        raise Conflict(f"the container sent an invalid archive: {error}", hint="try the copy again") from error
    finally:
        os.close(root_fd)
    for _ in chunks:  # The end of the stream reports whether the archive was complete.
        pass


class ChunkReader(io.RawIOBase):
    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks = filter(None, chunks)
        self._pending = memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        data = self._pending or memoryview(next(self._chunks, b""))
        count = min(len(data), len(buffer))
        buffer[:count], self._pending = data[:count], data[count:]
        return count


class _Extraction:
    def __init__(self, archive: tarfile.TarFile, directory: str, root_fd: int, name: str) -> None:
        self._archive = archive
        self._directory = directory
        self._root_fd = root_fd
        self._target: Components = () if name == CONTENTS else (name,)
        self._source: Components | None = None
        self._files: set[Components] = set()
        self._new_directories: list[tuple[Components, tarfile.TarInfo]] = []

    def extract_all(self) -> None:
        for member in self._archive:
            path = self._map_path(member.name)
            try:
                self._extract(member, path)
            except OSError as error:
                raise OSError(error.errno, error.strerror, os.path.join(self._directory, *path)) from error
        # A read-only directory gets its mode only after its contents have been written.
        for path, member in reversed(self._new_directories):
            with self._open_directory(path) as fd:
                _set_attributes(fd, member)

    def _map_path(self, entry_name: str) -> Components:
        """Return the path of an entry below the target directory."""
        components = tuple(part for part in entry_name.split("/") if part not in ("", "."))
        if self._source is None:
            self._source = components
        if ".." in components or "\0" in entry_name or components[: len(self._source)] != self._source:
            raise _build_unsafe_error(entry_name, "is outside the copied path")
        return (*self._target, *components[len(self._source) :])

    def _extract(self, member: tarfile.TarInfo, path: Components) -> None:
        if not path:  # The entry is the destination itself, which keeps its attributes.
            if not member.isdir():
                raise _build_unsafe_error(member.name, "would replace the destination directory")
            return
        with self._open_directory(path[:-1]) as parent_fd:
            if member.isdir():
                self._create_directory(member, path, parent_fd)
            elif member.isfile() or member.issym() or member.islnk():
                self._replace_file(member, path, parent_fd)
            else:
                warn(f"skipped {member.name!r} because it is a device or a named pipe")

    def _create_directory(self, member: tarfile.TarInfo, path: Components, parent_fd: int) -> None:
        try:
            os.mkdir(path[-1], 0o700, dir_fd=parent_fd)
            self._new_directories.append((path, member))
        except FileExistsError:
            if not stat.S_ISDIR(os.lstat(path[-1], dir_fd=parent_fd).st_mode):
                raise OSError(errno.ENOTDIR, "a directory cannot replace a file or symlink") from None

    def _replace_file(self, member: tarfile.TarInfo, path: Components, parent_fd: int) -> None:
        temporary = f".cloudless-cp-{secrets.token_hex(8)}"
        try:
            if member.issym():
                os.symlink(member.linkname, temporary, dir_fd=parent_fd)
            elif member.islnk():
                self._create_hard_link(member, temporary, parent_fd)
            else:
                self._write_file(member, temporary, parent_fd)
            os.replace(temporary, path[-1], src_dir_fd=parent_fd, dst_dir_fd=parent_fd)
        finally:
            with suppress(FileNotFoundError):
                os.unlink(temporary, dir_fd=parent_fd)
        self._files.add(path)

    def _write_file(self, member: tarfile.TarInfo, name: str, parent_fd: int) -> None:
        content = self._archive.extractfile(member)
        assert content is not None
        with open(os.open(name, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600, dir_fd=parent_fd), "wb") as file:
            shutil.copyfileobj(content, file)
            file.flush()
            _set_attributes(file.fileno(), member)

    def _create_hard_link(self, member: tarfile.TarInfo, name: str, parent_fd: int) -> None:
        original = self._map_path(member.linkname)
        if original not in self._files:
            raise _build_unsafe_error(member.name, "is a hard link to a file that is not part of the archive")
        with self._open_directory(original[:-1]) as original_fd:
            os.link(original[-1], name, src_dir_fd=original_fd, dst_dir_fd=parent_fd, follow_symlinks=False)

    @contextmanager
    def _open_directory(self, path: Components) -> Iterator[int]:
        fd = os.dup(self._root_fd)
        try:
            for name in path:
                parent_fd, fd = fd, os.open(name, _DIRECTORY_FLAGS | os.O_NOFOLLOW, dir_fd=fd)
                os.close(parent_fd)
            yield fd
        finally:
            os.close(fd)


def _set_attributes(fd: int, member: tarfile.TarInfo) -> None:
    with suppress(PermissionError):  # Some file systems, such as FAT, have no permissions.
        os.fchmod(fd, member.mode & _PERMISSION_BITS)
    with suppress(PermissionError, OverflowError, ValueError):
        os.utime(fd, (member.mtime, member.mtime))


def _build_unsafe_error(entry_name: str, reason: str) -> Conflict:
    return Conflict(
        f"the copy was stopped because the archive entry {entry_name!r} {reason}",
        hint="to inspect the archive, use `-` as the destination and pipe the output to `tar -tv`",
    )
