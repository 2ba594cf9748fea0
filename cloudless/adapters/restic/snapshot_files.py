"""List and read the files of a snapshot as streams, without locking the repository.

Directories are listed with `cat tree`, because `ls` alters names that are not UTF-8, and fails if a neighboring
directory is damaged. None of the commands treats a path as a pattern.
"""

from __future__ import annotations

import asyncio
import json
import os
import tarfile
from array import array
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing

from cloudless.adapters.restic.archive_check import ArchiveCheck
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.restic.tree_parser import DIRECTORY, FILE, SYMLINK, Entry, TreeParser
from cloudless.errors import BackupError

READER_TIMEOUT_S = 300.0
"""restic is stopped if its output is not read for this long, so that a stalled client does not keep its slot."""
Parts = Sequence[bytes]


class SnapshotFiles:
    """The files below the directory `root` of a snapshot. `slots` limits the number of restic processes."""

    def __init__(self, repository: Repository, snapshot_id: str, root: str, slots: asyncio.Semaphore) -> None:
        self._repository = repository
        self._root = f"{snapshot_id}:{root}"
        self._slots = slots

    async def find(self, path: Parts) -> Entry | None:
        """Return the entry at a path, or None if there is none. Symlinks are not followed."""
        if not path:
            return Entry(name=b"", type=DIRECTORY)
        try:
            return await self._find_in_parent(path)
        except BackupError:
            # restic has no exit code for a missing directory, and its message contains the user's text.
            for length in range(1, len(path)):
                ancestor = await self._find_in_parent(path[:length])
                if ancestor is None or ancestor.type != DIRECTORY:
                    return None
            raise

    async def list_directory(self, path: Parts) -> AsyncGenerator[list[Entry], None]:
        """Yield batches of entries, sorted by name."""
        parser = TreeParser()
        async with aclosing(self._stream("cat", "tree", self._root + _join(path))) as chunks:
            async for chunk in chunks:
                yield parser.feed(chunk)
        if not parser.is_complete:
            raise BackupError("restic printed a directory in an unknown format", hint="check the version of restic")

    def read_file(self, path: Parts) -> AsyncGenerator[bytes, None]:
        return self._stream("dump", self._root, _join(path))

    async def measure_archive(self, path: Parts) -> Sequence[int]:
        """Return the size of each member of a directory's archive."""
        sizes, pending = array("q"), b""
        async with aclosing(self._stream("ls", "--json", self._root + _join(path))) as chunks:
            async for chunk in chunks:
                *lines, pending = (pending + chunk).split(b"\n")
                nodes = (node for node in map(json.loads, lines) if node["message_type"] == "node")
                sizes.extend(node.get("size", 0) for node in nodes if _is_archived(node["type"], node["path"]))
        return sizes

    async def read_archive(self, path: Parts, member_sizes: Sequence[int]) -> AsyncGenerator[bytes, None]:
        """Yield a directory as a tar archive, whose names are relative to the root."""
        yield b"".join([_build_directory_header(name, await self._get_directory(name)) for name in _list_omitted(path)])
        check = ArchiveCheck(member_sizes)
        async with aclosing(self.read_file(path)) as chunks:
            async for chunk in chunks:
                check.feed(chunk)
                yield chunk
        if not check.has_all_members:
            raise BackupError(
                "the archive is incomplete, because restic could not read a directory", hint="repeat the download"
            )

    async def _get_directory(self, path: Parts) -> Entry:
        """Unlike `find`, this also reads the metadata of the root, which is stored in the root's parent."""
        snapshot_id, _, root = self._root.partition(":/")
        snapshot = SnapshotFiles(self._repository, snapshot_id, "/", self._slots)
        if (entry := await snapshot.find([*root.encode().split(b"/"), *path])) is None:
            raise BackupError(f"backup {snapshot_id[:8]} lacks a directory of the archive", hint="use another backup")
        return entry

    async def _find_in_parent(self, path: Parts) -> Entry | None:
        async with aclosing(self.list_directory(path[:-1])) as batches:
            matches = [entry async for batch in batches for entry in batch if entry.name == path[-1]]
        return matches[0] if matches else None

    async def _stream(self, *arguments: str) -> AsyncGenerator[bytes, None]:
        chunks: asyncio.Queue[bytes] = asyncio.Queue()
        consumed, is_closed = asyncio.Event(), False

        def close() -> None:
            nonlocal is_closed
            if not is_closed:
                is_closed = True  # The remaining output is discarded, because restic cannot exit while it is blocked.
                consumed.set()
                producer.cancel()

        async def forward(chunk: bytes) -> None:
            if not is_closed:
                consumed.clear()
                chunks.put_nowait(chunk)
                timer = asyncio.get_running_loop().call_later(READER_TIMEOUT_S, close)
                await consumed.wait()
                timer.cancel()

        async def produce() -> None:
            async with self._slots:
                await self._repository.read(*arguments, on_data=forward)

        producer = asyncio.create_task(produce())
        producer.add_done_callback(lambda _: chunks.put_nowait(b""))
        try:
            while chunk := await chunks.get():
                yield chunk
                consumed.set()
            if is_closed:
                raise BackupError(f"the transfer was aborted, because no data was read for {READER_TIMEOUT_S:g} s")
            await producer
        finally:
            close()
            await asyncio.gather(producer, return_exceptions=True)


def _join(path: Parts) -> str:
    return "/" + os.fsdecode(b"/".join(path))


def _list_omitted(path: Parts) -> list[Parts]:
    """Return the directories that need a tar header, because restic archives only the contents of `path`.

    A partial archive has no header for the root, which would change the directory in which the user extracts it.
    """
    return [path[:length] for length in range(1, len(path) + 1)] or [path]


def _build_directory_header(path: Parts, entry: Entry) -> bytes:
    header = tarfile.TarInfo(os.fsdecode(b"/".join(path)) or ".")
    header.type, header.mode, header.mtime = tarfile.DIRTYPE, entry.mode, entry.modified_at_ms // 1000
    header.uid, header.gid, header.uname, header.gname = entry.uid, entry.gid, entry.user, entry.group
    return header.tobuf(tarfile.GNU_FORMAT)


def _is_archived(file_type: str, path: str) -> bool:
    """restic archives pipes and devices as empty files at the top level, and omits them in subdirectories."""
    return file_type in (FILE, DIRECTORY, SYMLINK) or path.count("/") == 1
