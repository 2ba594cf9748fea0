"""Relay a pushed image or folder to an agent. The data comes from a client or another agent and passes through this
coordinator.

Each chunk is read only after the previous chunk has been accepted, so the coordinator does not buffer data. The
coordinator neither parses nor stores the data. The receiving agent verifies it.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from contextlib import aclosing, asynccontextmanager, suppress
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.artifacts.index_encoding import check_index_limits, rechunk
from cloudless.core.model import ArtifactHolder
from cloudless.core.state import View
from cloudless.errors import Unavailable
from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded
from cloudless.rpc.v1 import artifact_pb2 as pb
from cloudless.rpc.v1.artifact_pb2_grpc import AgentArtifactServiceStub

IDLE_TIMEOUT_S = 120.0
"""Timeout for sending or receiving one chunk, and for the agent to write the whole artifact to disk."""
FIND_TIMEOUT_S = 5.0


class ArtifactUpload:
    """An upload of one artifact to a node.

    Call `send_index` and then `send_blobs`. Both methods raise the agent's error if the agent rejects the artifact.
    """

    def __init__(self, call: BidirectionalCall, begin: pb.ReceiveArtifactRequest.Begin) -> None:
        self._call = call
        self._begin = begin

    async def send_index(self, chunks: AsyncIterator[bytes]) -> pb.ReceiveArtifactResponse.Missing:
        await self._write(pb.ReceiveArtifactRequest(begin=self._begin))
        return (await self._send(chunks, self._begin.index_bytes)).missing

    async def send_blobs(self, chunks: AsyncIterator[bytes], size_bytes: int) -> pb.ReceiveArtifactResponse.Stored:
        return (await self._send(chunks, size_bytes)).stored

    async def _send(self, chunks: AsyncIterator[bytes], remaining_bytes: int) -> pb.ReceiveArtifactResponse:
        while remaining_bytes > 0:
            async with asyncio.timeout(IDLE_TIMEOUT_S):
                chunk = await anext(chunks, b"")
            if not chunk:
                raise Unavailable("the transfer of the image or folder ended before all data was received")
            remaining_bytes -= len(chunk)
            await self._write(pb.ReceiveArtifactRequest(data=chunk))
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            response: pb.ReceiveArtifactResponse = await self._call.read()
        return response

    async def _write(self, request: pb.ReceiveArtifactRequest) -> None:
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            with suppress(CallEnded, grpc.aio.AioRpcError):
                return await self._call.write(request)
            await self._call.read()  # the agent closed the stream; its response holds the error
            raise CallEnded("the agent stopped accepting data")


class ArtifactTransfers:
    """Download artifacts from agents and upload artifacts to agents.

    `fetch_store_id` returns the etcd cluster ID, which changes after a restore.
    """

    def __init__(self, view: View, dialler: Dialer, fetch_store_id: Callable[[], Awaitable[str]]) -> None:
        self._view = view
        self._dialler = dialler
        self._fetch_store_id = fetch_store_id
        self._store_id = ""

    async def get_store_id(self) -> str:
        """Return the cached etcd cluster ID, or fetch the ID on first use.

        Raises Unavailable.
        """
        self._store_id = self._store_id or await self._fetch_store_id()
        return self._store_id

    @asynccontextmanager
    async def deliver(
        self,
        node_id: str,
        ref: pb.ArtifactRef,
        index_bytes: int,
        readable_images: Sequence[pb.ArtifactRef] = (),
        stage: pb.ImageStage | None = None,
        *,
        must_load: bool = False,
    ) -> AsyncIterator[ArtifactUpload]:
        """Open a stream that uploads an image or folder to a node. The node reuses the blobs of `readable_images`.

        Raises Unavailable and the same errors as `connect_to_node_agent`.
        """
        store_id = await self.get_store_id()
        begin = pb.ReceiveArtifactRequest.Begin(
            artifact=ref,
            index_bytes=index_bytes,
            store_id=store_id,
            readable_images=readable_images,
            stage=stage,
            must_load=must_load,
        )
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            call = BidirectionalCall(_stub(channel).ReceiveArtifact())
            try:
                yield ArtifactUpload(call, begin)
            except (CallEnded, TimeoutError) as error:
                raise Unavailable(
                    f"the transfer to node {node_id} was interrupted: {str(error) or 'timed out'}"
                ) from error
            finally:
                call.cancel()

    async def read(self, node_id: str, request: pb.SendArtifactRequest) -> AsyncGenerator[bytes, None]:
        """Download the index or the content blobs of a pushed image or folder from a node.

        Raises Unavailable and the same errors as `connect_to_node_agent`.
        """
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            call = _stub(channel).SendArtifact(request)
            try:
                while True:
                    async with asyncio.timeout(IDLE_TIMEOUT_S):
                        part = await call.read()
                    if part is grpc.aio.EOF:
                        return
                    yield part.data
            except TimeoutError as error:
                raise Unavailable(f"timed out waiting for data from node {node_id}") from error
            finally:
                call.cancel()

    async def find_layers(self, node_id: str, request: pb.FindStoredLayersRequest) -> Sequence[pb.StoredLayer]:
        """Query a node for image layers. Raises the same errors as `connect_to_node_agent`."""
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            response: pb.FindStoredLayersResponse = await _stub(channel).FindStoredLayers(
                request, timeout=FIND_TIMEOUT_S
            )
        return response.layers

    async def copy(
        self,
        namespace: str,
        digest: str,
        source: str,
        target: str,
        readable_images: Sequence[pb.ArtifactRef] = (),
        stage: pb.ImageStage | None = None,
    ) -> ArtifactHolder:
        """Copy an artifact from node `source` to node `target`, and return once the copy is on disk.

        Errors from either agent are propagated.
        """
        ref = pb.ArtifactRef(namespace=namespace, digest=digest)
        index = bytearray()
        async with aclosing(self.read(source, pb.SendArtifactRequest(artifact=ref))) as chunks:
            async for chunk in chunks:
                index += chunk
                check_index_limits(0, len(index))
        async with self.deliver(target, ref, len(index), readable_images, stage) as delivery:
            missing = await delivery.send_index(to_chunks(bytes(index)))
            async with aclosing(self.read(source, pb.SendArtifactRequest(artifact=ref, blobs=missing.blobs))) as blobs:
                stored = await delivery.send_blobs(blobs, missing.size_bytes)
        return ArtifactHolder(node_id=target, agent_id=stored.agent_id)


def _stub(channel: grpc.aio.Channel) -> Any:
    return AgentArtifactServiceStub(channel)  # type: ignore[no-untyped-call]


async def to_chunks(data: bytes) -> AsyncIterator[bytes]:
    for chunk in rechunk([data]):
        yield chunk
