"""Relay the bottom layers of an image to several nodes while the client uploads them.

Only the first node must succeed. Any other node that fails or stalls is left out, and gets the image later through
replication or when a task needs it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from dataclasses import dataclass

from loguru import logger

from cloudless.coordinator.api.artifacts.artifact_transfers import ArtifactTransfers, to_chunks
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import artifact_pb2 as pb

QUEUED_CHUNKS_MAX = 4
STALL_TIMEOUT_S = 15.0
CHUNK_DELAY_MAX_S = 0.5
"""A node is left out once it has delayed the upload by `STALL_TIMEOUT_S` more than this time for each chunk."""


@dataclass(frozen=True, slots=True)
class StageTarget:
    """A node that receives a stage, and the images whose blobs it may reuse."""

    node_id: str
    readable_images: Sequence[pb.ArtifactRef]
    stage: pb.ImageStage


class StageRelay:
    """Relays one stage. The other nodes get the client's chunks if they lack the same blobs as the first node.

    Otherwise, they get a copy from the first node afterward.
    """

    def __init__(self, transfers: ArtifactTransfers, ref: pb.ArtifactRef, targets: Sequence[StageTarget]) -> None:
        self._transfers = transfers
        self._ref = ref
        self._first, *self._others = targets
        self._index = bytearray()
        self._queues = {target.node_id: asyncio.Queue[bytes](QUEUED_CHUNKS_MAX) for target in self._others}
        self._tasks: dict[str, asyncio.Task[bool]] = {}
        self._delays_s = dict.fromkeys(self._queues, 0.0)
        self._stored = asyncio.Event()

    async def run(
        self, index_bytes: int, chunks: AsyncIterator[bytes]
    ) -> AsyncGenerator[pb.PushArtifactResponse, None]:
        """Yield the responses `missing` and `pushed`. Raises the error of the first node."""
        first = self._first
        try:
            async with self._transfers.deliver(
                first.node_id, self._ref, index_bytes, first.readable_images, first.stage
            ) as delivery:
                missing = await delivery.send_index(self._keep_index(chunks))
                for target in self._others:
                    self._tasks[target.node_id] = asyncio.create_task(self._mirror(target, missing.blobs))
                yield pb.PushArtifactResponse(missing=missing.blobs)
                await delivery.send_blobs(self._broadcast(chunks), missing.size_bytes)
            self._stored.set()
            if self._tasks:
                await asyncio.wait(self._tasks.values(), timeout=STALL_TIMEOUT_S)
            node_ids = [
                first.node_id,
                *(node_id for node_id, task in self._tasks.items() if task.done() and task.result()),
            ]
        finally:
            for task in self._tasks.values():
                task.cancel()
        yield pb.PushArtifactResponse(pushed=pb.PushArtifactResponse.Pushed(artifact=pb.Artifact(node_ids=node_ids)))

    async def _keep_index(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for chunk in chunks:
            self._index += chunk
            yield chunk

    async def _broadcast(self, chunks: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
        async for chunk in chunks:
            await asyncio.gather(*(self._enqueue(node_id, chunk) for node_id in self._queues))
            yield chunk

    async def _enqueue(self, node_id: str, chunk: bytes) -> None:
        loop = asyncio.get_running_loop()
        started_s = loop.time() - self._delays_s[node_id]
        try:
            async with asyncio.timeout_at(started_s + STALL_TIMEOUT_S):
                if (queue := self._queues.get(node_id)) is not None:
                    await queue.put(chunk)
            self._delays_s[node_id] = max(0.0, loop.time() - started_s - CHUNK_DELAY_MAX_S)
        except TimeoutError:
            self._close_queue(node_id)
            self._tasks.pop(node_id).cancel()

    async def _mirror(self, target: StageTarget, uploaded: pb.BlobList) -> bool:
        """Send the stage to another node, and return whether the node has stored it."""
        ref, node_id, options = self._ref, target.node_id, (target.readable_images, target.stage)
        try:
            async with self._transfers.deliver(node_id, ref, len(self._index), *options) as delivery:
                missing = await delivery.send_index(to_chunks(bytes(self._index)))
                if missing.blobs == uploaded:
                    await delivery.send_blobs(_read_queue(self._queues[node_id]), missing.size_bytes)
                    return True
            self._close_queue(node_id)
            await self._stored.wait()
            await self._transfers.copy(ref.namespace, ref.digest, self._first.node_id, node_id, *options)
        except CloudlessError as error:
            logger.info("cannot send the layers of a pushed image to node {node}: {}", error, node=node_id)
            return False
        finally:
            self._close_queue(node_id)
        return True

    def _close_queue(self, node_id: str) -> None:
        queue = self._queues.pop(node_id, None)
        while queue is not None and not queue.empty():  # This also ends a blocked `put`.
            queue.get_nowait()


async def _read_queue(queue: asyncio.Queue[bytes]) -> AsyncIterator[bytes]:
    while True:
        yield await queue.get()
