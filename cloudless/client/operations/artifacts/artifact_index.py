"""Describe the files of a push, and build that description for a local directory."""

from __future__ import annotations

import hashlib
import os
import stat
from collections.abc import Callable, Collection, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO

from cloudless.client.transport import cancellation
from cloudless.core.artifacts.file_index import Entry, EntryKind, Index
from cloudless.core.artifacts.index_encoding import CHUNK_BYTES, MODE_BITS, Blob, check_index_limits
from cloudless.errors import Conflict, NotFound, UserError

ROOT_ENTRY = Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o755)


@dataclass(frozen=True, slots=True)
class Tree:
    """A file index, plus the local path of each blob keyed by SHA-256. `left_out` describes the skipped entries."""

    index: Index
    paths: Mapping[str, Path]
    left_out: tuple[str, ...] = ()

    def read(self, blob: Blob) -> Iterator[bytes]:
        """Yield the content of a blob in chunks.

        If the file has changed, Conflict is raised instead of yielding the last chunk. Raises UserError if the file
        cannot be read.
        """
        path, checksum, remaining_bytes = self.paths[blob.sha256], hashlib.sha256(), blob.size_bytes
        try:
            with path.open("rb", buffering=0) as file:
                while remaining_bytes and (chunk := file.read(min(remaining_bytes, CHUNK_BYTES))):
                    checksum.update(chunk)
                    remaining_bytes -= len(chunk)
                    if not remaining_bytes and checksum.hexdigest() != blob.sha256:
                        break
                    yield chunk
        except OSError as error:
            raise _build_read_error(error) from error
        if checksum.hexdigest() != blob.sha256:
            raise Conflict(
                f"file {path} changed while it was being pushed", hint="stop all writes to the file and push again"
            )


def read_folder(path: Path | None, excluded: Collection[str] = ()) -> Tree:
    """Return the file tree of a directory, without the relative paths in `excluded`.

    If `path` is a file, the tree contains only that file. If `path` is None, the tree is empty and owned by root.
    Symlinks under `path` are not followed. Raises NotFound, UserError or TooLarge.
    """
    if path is None:
        return Tree((ROOT_ENTRY,), {})
    entries: list[Entry] = []
    left_out: list[str] = []
    paths: dict[str, Path] = {}
    try:
        status = path.stat()
        if stat.S_ISREG(status.st_mode):
            entries.append(ROOT_ENTRY)
        elif not stat.S_ISDIR(status.st_mode):
            raise UserError(f"path {path} is neither a directory nor a file")
        pending = [(path.name if entries else ".", path, status)]
        while pending:
            name, local_path, status = pending.pop()
            if (entry := _read_entry(name, local_path, status)) is None:
                left_out.append(f"skipped {local_path} because it is a socket, pipe or device")
                continue
            entries.append(entry)
            if entry.kind is EntryKind.FILE:
                paths.setdefault(entry.sha256, local_path)
            elif entry.kind is EntryKind.DIRECTORY:
                children = sorted(local_path.iterdir(), key=lambda child: child.name, reverse=True)
                names = {child.name if name == "." else f"{name}/{child.name}": child for child in children}
                pending += [(name, child, child.lstat()) for name, child in names.items() if name not in excluded]
                check_index_limits(len(entries) + len(pending))
    except OSError as error:
        raise _build_read_error(error) from error
    return Tree(tuple(entries), paths, tuple(left_out))


def _read_entry(name: str, local_path: Path, status: os.stat_result) -> Entry | None:
    mode, user, group = status.st_mode & MODE_BITS, status.st_uid, status.st_gid
    if stat.S_ISDIR(status.st_mode):
        return Entry(path=name, kind=EntryKind.DIRECTORY, mode=mode, user=user, group=group)
    if stat.S_ISLNK(status.st_mode):
        target = os.readlink(local_path)
        return Entry(path=name, kind=EntryKind.LINK, mode=0o777, user=user, group=group, target=target)
    if not stat.S_ISREG(status.st_mode):
        return None
    with local_path.open("rb", buffering=0) as file:
        sha256, size_bytes = hash_stream(file, lambda chunk: None)
    return Entry(
        path=name, kind=EntryKind.FILE, mode=mode, user=user, group=group, sha256=sha256, size_bytes=size_bytes
    )


def hash_stream(file: IO[bytes], keep: Callable[[bytes], object]) -> Blob:
    """Read a file to its end, pass each chunk to `keep`, and return the hash and size of the content."""
    checksum, size_bytes = hashlib.sha256(), 0
    while chunk := file.read(CHUNK_BYTES // 8):
        cancellation.raise_if_canceled()
        checksum.update(chunk)
        keep(chunk)
        size_bytes += len(chunk)
    return Blob(checksum.hexdigest(), size_bytes)


def _build_read_error(error: OSError) -> UserError:
    kind = NotFound if isinstance(error, FileNotFoundError) else UserError
    return kind(f"cannot read {error.filename}: {error.strerror}")
