"""Receive, fetch and garbage-collect the pushed images and folders on this node.

A complete local artifact can be used without a coordinator. An artifact is deleted only when the same cluster store
that recorded it no longer lists it. A store that was restored from a backup has no record of later pushes, and that
must not cause their deletion.
"""

from __future__ import annotations

import asyncio
import errno
import math
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.malloc_tuning import reuse_large_buffers
from cloudless.agent.state.artifact_files import PART, ArtifactFiles, ArtifactRef
from cloudless.agent.state.artifact_space import ArtifactSpace
from cloudless.agent.state.blob_writer import BlobWriter
from cloudless.agent.state.image_stages import ImageStages
from cloudless.core.artifacts.docker_save_archive import read_saved_image
from cloudless.core.artifacts.file_index import Index
from cloudless.core.artifacts.index_encoding import Blob, decode_index, digest_of, list_blobs
from cloudless.core.artifacts.names import shorten_digest
from cloudless.errors import CloudlessError, ExecutorUnavailable, ImageMissing, NoSpace, TemporaryError

GRACE_S = 120.0
"""A newly received artifact is kept for at least this long, because its record is written after the transfer."""
LOW_SPACE_GRACE_S = 10.0
PARTIAL_RETENTION_S = 86_400.0
IDLE_TIMEOUT_S = 120.0
PRELOADS_MAX = 32

ProgressCallback = Callable[[str], None]
Fetch = Callable[[ArtifactRef, Callable[[int, int], None]], Awaitable[Index]]
"""Fetches an artifact from another node into the store. The callback receives the transferred and total bytes."""


@dataclass(frozen=True, slots=True)
class IncomingArtifact:
    """An artifact transfer whose index has been received.

    `missing` lists the positions of the blobs that still have to be sent, and `size_bytes` is their total size.
    """

    ref: ArtifactRef
    encoded: bytes
    index: Index
    missing: list[int]
    size_bytes: int
    writer: BlobWriter


@dataclass(slots=True)
class _Waiters:
    """The tasks that are waiting for the same artifact. Only one task at a time fetches the artifact."""

    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    listeners: list[ProgressCallback] = field(default_factory=list)


async def _fetch_nothing(ref: ArtifactRef, on_progress: Callable[[int, int], None]) -> Index:
    raise TemporaryError("the agent has not discovered a coordinator yet")


async def _accept_load(namespace: str, index: Index) -> None:
    return None


class ArtifactStore:
    """Implements `ports.ArtifactProvider` in `data_dir`, keeping `reserve_mb` of disk space free.

    `fetch` is set once the agent can contact coordinators. `changed` is set when an artifact has been received or found
    to be corrupt. `check_load` raises NoSpace if Docker has no space for an image.
    """

    def __init__(self, data_dir: Path, reserve_mb: int = 0) -> None:
        self.files = ArtifactFiles(data_dir / "artifacts")
        self.fetch: Fetch = _fetch_nothing
        self.changed = asyncio.Event()
        self.space = ArtifactSpace(self.files, reserve_mb << 20)
        self.check_load: Callable[[str, Index], Awaitable[None]] = _accept_load
        self._waiters: dict[ArtifactRef, _Waiters] = {}
        self._swept = False
        self._preloads: asyncio.Queue[ArtifactRef] = asyncio.Queue(PRELOADS_MAX)
        self._stages = ImageStages()

    async def load(self) -> None:
        """Remove temporary files that a previous agent process left behind."""
        with suppress(OSError):
            await asyncio.to_thread(self.files.clear_incoming)

    # --- for tasks ---

    async def ensure(self, namespace: str, digest: str, say: ProgressCallback = lambda message: None) -> Index:
        """Download an artifact unless this node already has a complete copy. Return the artifact's index.

        The callback receives progress messages. The artifact is kept as long as a task on this node references it.
        Raises ExecutorUnavailable on failure, so that the delay does not count as a task failure.
        """
        ref = ArtifactRef(namespace, digest)
        waiters = self._waiters.setdefault(ref, _Waiters())
        waiters.listeners.append(say)

        def on_progress(done_bytes: int, total_bytes: int) -> None:
            amount = f": {done_bytes / 1e6:.0f} of {total_bytes / 1e6:.0f} MB" if total_bytes else ""
            for listener in list(waiters.listeners):
                listener(f"fetching {shorten_digest(digest)} from another node{amount}")

        try:
            async with waiters.lock:
                return await asyncio.to_thread(self.files.find_complete, ref) or await self.fetch(ref, on_progress)
        except (CloudlessError, OSError) as error:
            raise ExecutorUnavailable(f"cannot fetch artifact {shorten_digest(digest)}: {error}") from error
        finally:
            waiters.listeners.remove(say)
            if not waiters.listeners:
                del self._waiters[ref]

    def blob_path(self, sha256: str) -> Path:
        """Return the path of a blob. Only the agent can read the file, and it must not be modified."""
        return self.files.blob_path(sha256)

    def read_blob(self, blob: Blob) -> Iterator[bytes]:
        """Yield the verified content of a blob. Call this from a worker thread.

        Raises TemporaryError if the blob is corrupt. The next call to `ensure` then fetches it again.
        """
        return self.files.read_blob(blob)

    def read_indexes(self, digests: Collection[str]) -> Iterator[Index]:
        """Yield the indexes of the artifacts that have one of the digests, in any namespace. Call this from a worker
        thread. Raises OSError.
        """
        for ref in {ref.digest: ref for ref in self.files.list_refs() if ref.digest in digests}.values():
            if (encoded := self.files.read_index(ref)) is not None:
                yield decode_index(encoded)

    async def list_complete(self) -> list[ArtifactRef]:
        """Return the complete artifacts on this node. Raises OSError."""
        return await asyncio.to_thread(self.files.list_refs)

    async def list_digests(self) -> set[str]:
        """Return the digests of all artifacts on this node, including incomplete artifacts. Raises OSError."""
        parts = await asyncio.to_thread(self.files.list_refs, PART)
        return {ref.digest for ref in (*parts, *await self.list_complete())}

    async def wait_for_preload(self) -> ArtifactRef:
        return await self._preloads.get()

    async def require_space(
        self, namespace: str, action: str, directory: Path, measure_need: Callable[[], int]
    ) -> None:
        await self.space.require(namespace, action, directory, measure_need)

    # --- receiving artifacts ---

    async def add_stage(self, stage: IncomingArtifact, *, preload: bool) -> None:
        """Keep a received stage of an image. If it is not preloaded, its layers are loaded when a task needs them."""
        layers = list_blobs(stage.index)
        with suppress(OSError, ImageMissing):
            image = await asyncio.to_thread(read_saved_image, stage.index, lambda blob: b"".join(self.read_blob(blob)))
            layers = image.layers
        self._stages.add(stage.ref, layers, time.time())
        if preload:
            with suppress(asyncio.QueueFull):
                self._preloads.put_nowait(stage.ref)

    async def start_receiving(
        self, ref: ArtifactRef, encoded: bytes, readable: Sequence[ArtifactRef] = ()
    ) -> IncomingArtifact:
        """Validate an artifact's index and start the transfer. The blobs of the `readable` artifacts are reused.

        Raises InvalidSpec or TooLarge if the index is not acceptable. Also raises NoSpace and TemporaryError.
        """
        try:
            transfer = await self._register(ref, encoded, readable)
            await self._require_transfer_space(ref, transfer.writer.measure_need)
            await asyncio.to_thread(transfer.writer.require_space)
            return transfer
        except (OSError, NoSpace) as error:
            raise await self._abort_transfer(ref, error) from error

    async def finish(
        self, transfer: IncomingArtifact, chunks: AsyncIterator[bytes], store_id: str = "", *, must_load: bool = False
    ) -> None:
        """Complete an artifact transfer by receiving the missing blobs and storing the artifact on disk. Raises
        NoSpace, TemporaryError.
        """
        try:
            try:
                await _write_all(transfer.writer, chunks)
            finally:
                await asyncio.shield(asyncio.to_thread(transfer.writer.close))
            if must_load:
                await self.check_load(transfer.ref.namespace, transfer.index)
            await asyncio.to_thread(self.files.finish, transfer.ref, transfer.encoded, list_blobs(transfer.index))
            if store_id:
                await asyncio.to_thread(self.files.write_store_id, transfer.ref, store_id)
        except (OSError, NoSpace) as error:
            raise await self._abort_transfer(transfer.ref, error) from error
        self._stages.supersede(transfer.ref.namespace, list_blobs(transfer.index), time.time())
        self.changed.set()

    async def _register(self, ref: ArtifactRef, encoded: bytes, readable: Sequence[ArtifactRef]) -> IncomingArtifact:
        try:
            return await asyncio.to_thread(self._start_receiving, ref, encoded, readable)
        except OSError as error:
            if error.errno != errno.ENOSPC:
                raise
        await self._require_transfer_space(ref, lambda: len(encoded))
        return await asyncio.to_thread(self._start_receiving, ref, encoded, readable)

    async def _require_transfer_space(self, ref: ArtifactRef, measure_need: Callable[[], int]) -> None:
        await self.space.require(ref.namespace, "the transfer", self.files.root.parent, measure_need)

    def _start_receiving(self, ref: ArtifactRef, encoded: bytes, readable: Sequence[ArtifactRef]) -> IncomingArtifact:
        if digest_of(encoded) != ref.digest:
            raise TemporaryError(
                "cannot receive the pushed image or folder: its file index does not match the expected digest"
            )
        index = decode_index(encoded)
        blobs = list_blobs(index)
        missing = self.files.start_receiving(ref, encoded, blobs, readable)
        writer = BlobWriter(
            self.files, ref.namespace, (blobs[position] for position in missing), self.space.reserve_bytes
        )
        return IncomingArtifact(ref, encoded, index, missing, writer.remaining_bytes, writer)

    async def _abort_transfer(self, ref: ArtifactRef, error: OSError | NoSpace) -> CloudlessError:
        """Convert the disk error that interrupted an artifact transfer into a TemporaryError or NoSpace exception, and
        return the exception.

        If the disk is full, the partial artifact is deleted, because tasks need the space.
        """
        if isinstance(error, OSError) and error.errno not in (errno.ENOSPC, errno.EDQUOT):
            return TemporaryError(f"cannot write to the node's disk: {error.strerror or error}")
        self._stages.clear()
        with suppress(OSError):
            await asyncio.to_thread(self.files.remove, ref, PART, math.inf)
            await asyncio.to_thread(self.files.sweep)
        return NoSpace(error.message if isinstance(error, NoSpace) else "the node's disk is full")

    # --- garbage collection ---

    async def collect_garbage(
        self,
        known: Collection[ArtifactRef],
        unneeded: Collection[ArtifactRef],
        store_id: str,
        asked_at_s: float,
        grace_s: float = GRACE_S,
    ) -> None:
        """Delete the `unneeded` artifacts from this node. The `known` artifacts are marked as recorded by the cluster
        store `store_id`.

        An artifact is unneeded if neither the store nor a local task references it. `asked_at_s` is the wall clock time
        just before the store was queried. Raises OSError.
        """
        stages = self._stages.retain(asked_at_s - grace_s, known)
        unneeded = [ref for ref in unneeded if ref not in stages]
        await asyncio.to_thread(self._collect_garbage, known, unneeded, store_id, asked_at_s, grace_s)

    def _collect_garbage(
        self,
        known: Collection[ArtifactRef],
        unneeded: Collection[ArtifactRef],
        store_id: str,
        asked_at_s: float,
        grace_s: float,
    ) -> None:
        files = self.files
        for ref in unneeded:
            if files.read_store_id(ref) == store_id and files.remove(ref, "", asked_at_s - grace_s):
                logger.info(
                    "deleted the pushed image or folder {} in namespace {} because it is no longer needed",
                    shorten_digest(ref.digest),
                    ref.namespace,
                )
                self._swept = False
        for ref in files.list_refs(PART):
            if files.remove(ref, PART, asked_at_s - PARTIAL_RETENTION_S):
                self._swept = False
        if not self._swept:
            files.sweep()
            self._swept = True
        for ref in known:  # done last: this fails on a full disk, and the steps above free space
            if files.read_store_id(ref) != store_id:
                files.write_store_id(ref, store_id)


async def _write_all(writer: BlobWriter, chunks: AsyncIterator[bytes]) -> None:
    reuse_large_buffers()
    await asyncio.to_thread(writer.write, b"")  # empty files have no chunks, so create them now
    while writer.remaining_bytes:
        await asyncio.to_thread(writer.write, await read_next(chunks))


async def read_next(chunks: AsyncIterator[bytes]) -> bytes:
    """Wait for the next chunk of data in an artifact transfer, and return the chunk. Raises TemporaryError if the
    stream ends or times out.
    """
    with suppress(TimeoutError, StopAsyncIteration):
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            return await anext(chunks)
    raise TemporaryError("the artifact transfer was interrupted")
