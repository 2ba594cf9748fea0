"""Write the blobs of an incoming artifact to disk in order, and verify each checksum.

Blobs are synced in batches, so thousands of small files need only one sync. Verified blobs are kept if the transfer is
interrupted, so the next attempt resumes from there.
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

from cloudless.adapters.host.disk_stats import measure_space
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.state.artifact_files import ArtifactFiles
from cloudless.agent.state.disk_shortages import INODES_RESERVED
from cloudless.core.artifacts.index_encoding import Blob
from cloudless.core.text.quantities import format_size
from cloudless.errors import NoSpace, TemporaryError

BATCH_BYTES = 32 << 20
INDIVIDUAL_SYNCS_MAX = 32
"""Up to this many files are synced individually, because a file system sync also waits for the writes of all tasks."""
BLOCK_BYTES = 4_096


class BlobWriter:
    """Writes a stream of `blobs` for a namespace, keeping `reserve_bytes` of disk space free.

    The methods block and raise OSError, so call them from a worker thread.
    """

    def __init__(self, files: ArtifactFiles, namespace: str, blobs: Iterable[Blob], reserve_bytes: int) -> None:
        self._files = files
        self._namespace = namespace
        self._pending = deque(blobs)
        self._reserve_bytes = reserve_bytes
        self.remaining_bytes = sum(blob.size_bytes for blob in self._pending)
        self._lock = threading.Lock()  # a canceled write may still be running when `close` is called
        self._staging_dir: Path | None = None
        self._file: BinaryIO | None = None
        self._checksum = hashlib.sha256()
        self._verified: list[Path] = []
        self._unsynced_bytes = 0

    def measure_need(self) -> int:
        return self.remaining_bytes + len(self._pending) * BLOCK_BYTES

    def require_space(self) -> None:
        """Raise NoSpace if the remaining blobs do not fit on the disk."""
        space, count = measure_space(self._files.root), len(self._pending)
        needed, free = self.measure_need(), max(0, space.free_bytes - self._reserve_bytes)
        if needed > free:
            raise NoSpace(
                f"the node does not have enough disk space: the transfer needs {format_size(needed)}, but only "
                f"{format_size(free)} is free"
            )
        if count and space.total_inodes and space.free_inodes < count + INODES_RESERVED:
            raise NoSpace(f"the node's disk is full: {count} inodes are needed, but only {space.free_inodes} are free")

    def write(self, chunk: bytes) -> None:
        """Write the next chunk of the incoming artifact to disk.

        Raises TemporaryError if the data does not match the index, and NoSpace if the disk is full.
        """
        with self._lock:
            if len(chunk) > self.remaining_bytes:
                raise TemporaryError("received more data than expected while transferring a pushed image or folder")
            rest = memoryview(chunk)
            while self._pending and (rest or not self._pending[0].size_bytes):
                rest = self._write_some(self._pending[0], rest)
            self.remaining_bytes -= len(chunk)
            self._unsynced_bytes += len(chunk)
            if self._unsynced_bytes >= BATCH_BYTES:
                self._commit_verified()
                if self._file is not None:  # syncing a whole layer in one call could exceed the sender's timeout
                    os.fsync(self._file.fileno())
                self.require_space()

    def close(self) -> None:
        """Store the verified blobs and delete any partial data."""
        with self._lock:
            self._pending.clear()
            try:
                if self._file is not None:
                    self._file.close()
                self._commit_verified()
            finally:
                if self._staging_dir is not None:
                    shutil.rmtree(self._staging_dir, ignore_errors=True)

    def _write_some(self, blob: Blob, data: memoryview) -> memoryview:
        """Append received bytes to a blob's file until the blob is complete, and return any leftover bytes."""
        self._staging_dir = self._staging_dir or self._files.create_staging_dir()
        path = self._staging_dir / blob.sha256
        if self._file is None:
            self._file, self._checksum = path.open("wb"), hashlib.sha256()
        blob_data = data[: blob.size_bytes - self._file.tell()]
        self._file.write(blob_data)
        self._checksum.update(blob_data)
        if self._file.tell() == blob.size_bytes:
            self._file.close()
            self._file = None
            if self._checksum.hexdigest() != blob.sha256:
                raise TemporaryError(
                    "checksum mismatch while receiving a file of a pushed image or folder (expected SHA-256 "
                    f"{blob.sha256[:12]})"
                )
            self._verified.append(path)
            self._pending.popleft()
        return data[len(blob_data) :]

    def _commit_verified(self) -> None:
        paths, self._verified, self._unsynced_bytes = self._verified, [], 0
        if len(paths) > INDIVIDUAL_SYNCS_MAX:
            sync_filesystem(self._files.root)
        else:
            for path in paths:
                with path.open("rb") as file:
                    os.fsync(file.fileno())
        self._files.adopt(self._namespace, paths)
