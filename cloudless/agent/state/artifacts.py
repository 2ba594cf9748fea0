"""The images and folders of this node: take one in, have one at hand for a task, give up those that are not needed.

What is whole here needs no coordinator. An artifact is deleted only when the very store that had it on record says that
it has it no more: a state that was restored from a backup knows nothing of later pushes, and that is no order.
"""

from __future__ import annotations

import asyncio
import errno
import math
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

from loguru import logger

from cloudless.agent.state.artifact_files import PART, ArtifactFiles, Ref
from cloudless.agent.state.artifact_intake import Intake
from cloudless.core.artifacts.encoding import Blob, decode_index, digest_of, list_blobs
from cloudless.core.artifacts.index import Index
from cloudless.core.artifacts.names import shorten
from cloudless.errors import CloudlessError, ExecutorAway, NoSpace, Temporary

GRACE_S = 120.0
"""What has just come is kept: its record is written afterwards."""
PART_KEPT_S = 86_400.0
SILENCE_S = 120.0

Say = Callable[[str], None]
Fetch = Callable[[Ref, Callable[[int, int], None]], Awaitable[Index]]
"""Gets an artifact from another node into the store, and tells how many of how many bytes have come."""


@dataclass(frozen=True, slots=True)
class Arrival:
    """An artifact whose index has come. `missing`: the positions of the blobs that are to follow, of `size_bytes`."""

    ref: Ref
    encoded: bytes
    index: Index
    missing: list[int]
    size_bytes: int
    intake: Intake


@dataclass(slots=True)
class _Wanted:
    """The tasks that wait for one artifact; one of them fetches it."""

    turn: asyncio.Lock = field(default_factory=asyncio.Lock)
    listeners: list[Say] = field(default_factory=list)


async def _fetch_nothing(ref: Ref, on_progress: Callable[[int, int], None]) -> Index:
    raise Temporary("no coordinator is known yet")


class ArtifactStore:
    """Implements `ports.Artifacts` in `data_dir`, whose disk keeps `reserve_mb` free.

    `fetch` is set once coordinators can be asked. `changed` is set when something has come or was found damaged.
    """

    def __init__(self, data_dir: Path, reserve_mb: int = 0) -> None:
        self.files = ArtifactFiles(data_dir / "artifacts")
        self.fetch: Fetch = _fetch_nothing
        self.changed = asyncio.Event()
        self._reserve_bytes = reserve_mb << 20
        self._wanted: dict[Ref, _Wanted] = {}
        self._swept = False

    async def load(self) -> None:
        """Clear away what the last life was writing."""
        with suppress(OSError):
            await asyncio.to_thread(self.files.clear_incoming)

    # --- for tasks ---

    async def ensure(self, namespace: str, digest: str, say: Say = lambda words: None) -> Index:
        """Make an artifact whole on this node, and return its index; `say` is told how far that has come.

        It stays while a task of this node names it. Raises ExecutorAway: waiting for it is no fault of the task.
        """
        ref = Ref(namespace, digest)
        wanted = self._wanted.setdefault(ref, _Wanted())
        wanted.listeners.append(say)

        def on_progress(done_bytes: int, total_bytes: int) -> None:
            amount = f": {done_bytes / 1e6:.0f} of {total_bytes / 1e6:.0f} MB" if total_bytes else ""
            for listener in list(wanted.listeners):
                listener(f"fetching {shorten(digest)} from another node{amount}")

        try:
            async with wanted.turn:
                return await asyncio.to_thread(self.files.find_whole, ref) or await self.fetch(ref, on_progress)
        except (CloudlessError, OSError) as error:
            raise ExecutorAway(f"what was pushed as {shorten(digest)} cannot be fetched: {error}") from error
        finally:
            wanted.listeners.remove(say)
            if not wanted.listeners:
                del self._wanted[ref]

    def blob_path(self, sha256: str) -> Path:
        """Return where the content of a file of an index is. Only the agent may read it, and nobody change it."""
        return self.files.blob_path(sha256)

    def read_blob(self, blob: Blob) -> Iterator[bytes]:
        """Yield a content, verified; for a thread. Raises Temporary if it is damaged: `ensure` then mends it."""
        return self.files.read_blob(blob)

    async def list_held(self) -> list[Ref]:
        """Return what is whole here. Raises OSError."""
        return await asyncio.to_thread(self.files.list_refs)

    async def list_digests(self) -> set[str]:
        """Return the digests of all that is here, whole or not. Raises OSError."""
        parts = await asyncio.to_thread(self.files.list_refs, PART)
        return {ref.digest for ref in (*parts, *await self.list_held())}

    # --- taking in ---

    async def begin(self, ref: Ref, encoded: bytes) -> Arrival:
        """Take an index. Raises InvalidSpec or TooLarge for what it says, NoSpace, Temporary."""
        try:
            return await asyncio.to_thread(self._begin, ref, encoded)
        except (OSError, NoSpace) as error:
            raise await self._give_up(ref, error) from error

    async def finish(self, arrival: Arrival, chunks: AsyncIterator[bytes], store_id: str = "") -> None:
        """Take the missing blobs, and return when the artifact is whole on the disk. Raises NoSpace, Temporary."""
        try:
            try:
                await _take_all(arrival.intake, chunks)
            finally:
                await asyncio.shield(asyncio.to_thread(arrival.intake.close))
            await asyncio.to_thread(self.files.finish, arrival.ref, arrival.encoded, list_blobs(arrival.index))
            if store_id:
                await asyncio.to_thread(self.files.write_seen, arrival.ref, store_id)
        except (OSError, NoSpace) as error:
            raise await self._give_up(arrival.ref, error) from error
        self.changed.set()

    def _begin(self, ref: Ref, encoded: bytes) -> Arrival:
        if digest_of(encoded) != ref.digest:
            raise Temporary("the index is not what its digest says")
        index = decode_index(encoded)
        blobs = list_blobs(index)
        missing = self.files.begin(ref, encoded, blobs)
        intake = Intake(self.files, ref.namespace, (blobs[position] for position in missing), self._reserve_bytes)
        intake.require_room()
        return Arrival(ref, encoded, index, missing, intake.left_bytes, intake)

    async def _give_up(self, ref: Ref, error: OSError | NoSpace) -> CloudlessError:
        """Return what to raise. On a full disk nothing is kept for the next try: tasks need the room."""
        if isinstance(error, OSError) and error.errno not in (errno.ENOSPC, errno.EDQUOT):
            return Temporary(f"its disk cannot be written: {error.strerror or error}")
        with suppress(OSError):
            await asyncio.to_thread(self.files.remove, ref, PART, math.inf)
            await asyncio.to_thread(self.files.sweep)
        return NoSpace(error.message if isinstance(error, NoSpace) else "its disk is full")

    # --- giving up ---

    async def settle(self, known: Collection[Ref], unneeded: Collection[Ref], store_id: str, asked_at_s: float) -> None:
        """Take in which artifacts the store `store_id` has on record, and which neither it nor a task here needs.

        `asked_at_s` is the wall clock of before it was asked. Raises OSError.
        """
        await asyncio.to_thread(self._settle, known, unneeded, store_id, asked_at_s)

    def _settle(self, known: Collection[Ref], unneeded: Collection[Ref], store_id: str, asked_at_s: float) -> None:
        files = self.files
        for ref in unneeded:
            if files.read_seen(ref) == store_id and files.remove(ref, "", asked_at_s - GRACE_S):
                logger.info("{} of namespace {} is deleted: nothing needs it", shorten(ref.digest), ref.namespace)
                self._swept = False
        for ref in files.list_refs(PART):
            if files.remove(ref, PART, asked_at_s - PART_KEPT_S):
                self._swept = False
        if not self._swept:
            files.sweep()
            self._swept = True
        for ref in known:  # last: on a full disk this fails, and the above makes room
            if files.read_seen(ref) != store_id:
                files.write_seen(ref, store_id)


async def _take_all(intake: Intake, chunks: AsyncIterator[bytes]) -> None:
    await asyncio.to_thread(intake.write, b"")  # an empty file has no bytes to come with
    while intake.left_bytes:
        await asyncio.to_thread(intake.write, await read_next(chunks))


async def read_next(chunks: AsyncIterator[bytes]) -> bytes:
    """Return the next bytes of an artifact. Raises Temporary if none come."""
    with suppress(TimeoutError, StopAsyncIteration):
        async with asyncio.timeout(SILENCE_S):
            return await anext(chunks)
    raise Temporary("it was cut off on its way")
