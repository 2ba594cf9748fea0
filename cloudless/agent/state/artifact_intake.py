"""Write the blobs of an artifact as they come, one after the other, and verify each.

They are put on the disk in batches: one sync for thousands of small files. What was verified is kept when the rest does
not come, so the next try goes on from there.
"""

from __future__ import annotations

import hashlib
import os
import shutil
import threading
from collections import deque
from collections.abc import Iterable
from pathlib import Path
from typing import BinaryIO

from cloudless.adapters.host.disk import measure_space
from cloudless.adapters.host.durable import sync_filesystem
from cloudless.agent.state.artifact_files import ArtifactFiles
from cloudless.agent.state.disk_space import INODES_KEPT
from cloudless.core.artifacts.encoding import Blob
from cloudless.errors import NoSpace, Temporary

BATCH_BYTES = 32 << 20
SYNCED_SINGLY_MAX = 32
"""So few files are synced each by itself: a sync of the file system also waits for all that tasks have written."""
BLOCK_BYTES = 4_096


class Intake:
    """Takes `blobs` for a namespace, on a disk that keeps `reserve_bytes` free. For threads; raises OSError."""

    def __init__(self, files: ArtifactFiles, namespace: str, blobs: Iterable[Blob], reserve_bytes: int) -> None:
        self._files = files
        self._namespace = namespace
        self._awaited = deque(blobs)
        self._reserve_bytes = reserve_bytes
        self.left_bytes = sum(blob.size_bytes for blob in self._awaited)
        self._lock = threading.Lock()  # a write whose caller was cancelled still runs when `close` comes
        self._place: Path | None = None
        self._file: BinaryIO | None = None
        self._checksum = hashlib.sha256()
        self._verified: list[Path] = []
        self._unsynced_bytes = 0

    def require_room(self) -> None:
        """Raise NoSpace if what is still to come does not fit."""
        space, count = measure_space(self._files.root), len(self._awaited)
        needed, free = self.left_bytes + count * BLOCK_BYTES, max(0, space.free_bytes - self._reserve_bytes)
        if needed > free:
            raise NoSpace(f"its disk is full: {-(-needed >> 20)}Mi are needed, {free >> 20}Mi are free")
        if count and space.total_inodes and space.free_inodes < count + INODES_KEPT:
            raise NoSpace(f"its disk is full: {count} inodes are needed, {space.free_inodes} are free")

    def write(self, chunk: bytes) -> None:
        """Take the next bytes. Raises Temporary if they are not what the index says, and NoSpace."""
        with self._lock:
            if len(chunk) > self.left_bytes:
                raise Temporary("more has come than the index lists")
            rest = memoryview(chunk)
            while self._awaited and (rest or not self._awaited[0].size_bytes):
                rest = self._write_some(self._awaited[0], rest)
            self.left_bytes -= len(chunk)
            self._unsynced_bytes += len(chunk)
            if self._unsynced_bytes >= BATCH_BYTES:
                self._keep_verified()
                if self._file is not None:  # a slow disk would take longer for a whole layer than the sender waits
                    os.fsync(self._file.fileno())
                self.require_room()

    def close(self) -> None:
        """Keep what is verified, and remove the rest."""
        with self._lock:
            self._awaited.clear()
            try:
                if self._file is not None:
                    self._file.close()
                self._keep_verified()
            finally:
                if self._place is not None:
                    shutil.rmtree(self._place, ignore_errors=True)

    def _write_some(self, blob: Blob, data: memoryview) -> memoryview:
        """Write what belongs to `blob`, and return the rest."""
        self._place = self._place or self._files.make_place()
        path = self._place / blob.sha256
        if self._file is None:
            self._file, self._checksum = path.open("wb"), hashlib.sha256()
        own = data[: blob.size_bytes - self._file.tell()]
        self._file.write(own)
        self._checksum.update(own)
        if self._file.tell() == blob.size_bytes:
            self._file.close()
            self._file = None
            if self._checksum.hexdigest() != blob.sha256:
                raise Temporary(f"a file is not what the index says ({blob.sha256[:12]}): its checksum is another")
            self._verified.append(path)
            self._awaited.popleft()
        return data[len(own) :]

    def _keep_verified(self) -> None:
        paths, self._verified, self._unsynced_bytes = self._verified, [], 0
        if len(paths) > SYNCED_SINGLY_MAX:
            sync_filesystem(self._files.root)
        else:
            for path in paths:
                with path.open("rb") as file:
                    os.fsync(file.fileno())
        self._files.adopt(self._namespace, paths)
