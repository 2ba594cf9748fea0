"""Hand an image or a folder to an agent through this coordinator, from a person or from another agent.

A chunk is read when the one before has been taken, so nothing piles up here. The coordinator neither parses nor keeps
what passes: the agent that takes it verifies it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Iterable
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.channel import Dialler
from cloudless.coordinator.api.agents import open_node
from cloudless.core.artifacts.chunks import rechunk
from cloudless.core.artifacts.encoding import require_few
from cloudless.core.model import ArtifactHolder
from cloudless.core.state import View
from cloudless.errors import Unavailable
from cloudless.rpc.client_calls import CallEnded, TwoWayCall
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.artifact_pb2_grpc import AgentArtifactServiceStub

SILENCE_S = 120.0
"""So long may either side take for one chunk, and an agent to put all on its disk."""


class Delivery:
    """One artifact on its way to a node: `send_index`, then `send_blobs`. Both raise what the agent has against it."""

    def __init__(self, call: TwoWayCall, begin: pb.ReceiveArtifactRequest.Begin) -> None:
        self._call = call
        self._begin = begin

    async def send_index(self, chunks: AsyncIterator[bytes]) -> pb.ReceiveArtifactResponse.Missing:
        await self._write(pb.ReceiveArtifactRequest(begin=self._begin))
        return (await self._send(chunks, self._begin.index_bytes)).missing

    async def send_blobs(self, chunks: AsyncIterator[bytes], size_bytes: int) -> pb.ReceiveArtifactResponse.Stored:
        return (await self._send(chunks, size_bytes)).stored

    async def _send(self, chunks: AsyncIterator[bytes], left_bytes: int) -> pb.ReceiveArtifactResponse:
        while left_bytes > 0:
            async with asyncio.timeout(SILENCE_S):
                chunk = await anext(chunks, b"")
            if not chunk:
                raise Unavailable("it was cut off on its way")
            left_bytes -= len(chunk)
            await self._write(pb.ReceiveArtifactRequest(data=chunk))
        async with asyncio.timeout(SILENCE_S):
            answer: pb.ReceiveArtifactResponse = await self._call.read()
        return answer

    async def _write(self, request: pb.ReceiveArtifactRequest) -> None:
        async with asyncio.timeout(SILENCE_S):
            with suppress(CallEnded, grpc.aio.AioRpcError):
                return await self._call.write(request)
            await self._call.read()  # it takes no more, and its answer says why
            raise CallEnded("it takes no more")


class ArtifactTransfers:
    """Reads artifacts from agents and delivers them to agents.

    `ask_store_id` returns the id of etcd's cluster, which is another after a restore.
    """

    def __init__(self, view: View, dialler: Dialler, ask_store_id: Callable[[], Awaitable[str]]) -> None:
        self._view = view
        self._dialler = dialler
        self._ask_store_id = ask_store_id
        self._store_id = ""

    async def get_store_id(self) -> str:
        """Raises Unavailable."""
        self._store_id = self._store_id or await self._ask_store_id()
        return self._store_id

    @asynccontextmanager
    async def deliver(self, node_id: str, ref: pb.ArtifactRef, index_bytes: int) -> AsyncIterator[Delivery]:
        """Give a delivery to a node. Raises what `open_node` does, and Unavailable."""
        store_id = await self.get_store_id()
        begin = pb.ReceiveArtifactRequest.Begin(artifact=ref, index_bytes=index_bytes, store_id=store_id)
        async with open_node(self._view, node_id, self._dialler) as channel:
            call = TwoWayCall(_stub(channel).ReceiveArtifact())
            try:
                yield Delivery(call, begin)
            except (CallEnded, TimeoutError) as error:
                raise Unavailable(f"the transfer to node {node_id} broke off: {str(error) or 'silence'}") from error
            finally:
                call.cancel()

    async def read(self, node_id: str, request: pb.SendArtifactRequest) -> AsyncGenerator[bytes, None]:
        """Yield an index or blobs from a node. Raises what `open_node` does, and Unavailable."""
        async with open_node(self._view, node_id, self._dialler) as channel:
            call = _stub(channel).SendArtifact(request)
            try:
                while True:
                    async with asyncio.timeout(SILENCE_S):
                        part = await call.read()
                    if part is grpc.aio.EOF:
                        return
                    yield part.data
            except TimeoutError as error:
                raise Unavailable(f"node {node_id} has stopped sending") from error
            finally:
                call.cancel()

    async def copy(self, namespace: str, digest: str, source: str, target: str) -> ArtifactHolder:
        """Return when the node `target` has the artifact on its disk. Raises what either agent says."""
        ref = pb.ArtifactRef(namespace=namespace, digest=digest)
        index = bytearray()
        async with aclosing(self.read(source, pb.SendArtifactRequest(artifact=ref))) as chunks:
            async for chunk in chunks:
                index += chunk
                require_few(0, len(index))
        async with self.deliver(target, ref, len(index)) as delivery:
            missing = await delivery.send_index(_each(rechunk([bytes(index)])))
            async with aclosing(self.read(source, pb.SendArtifactRequest(artifact=ref, blobs=missing.blobs))) as blobs:
                stored = await delivery.send_blobs(blobs, missing.size_bytes)
        return ArtifactHolder(node_id=target, agent_id=stored.agent_id)


def _stub(channel: grpc.aio.Channel) -> Any:
    return AgentArtifactServiceStub(channel)  # type: ignore[no-untyped-call]


async def _each(chunks: Iterable[bytes]) -> AsyncIterator[bytes]:
    for chunk in chunks:
        yield chunk
