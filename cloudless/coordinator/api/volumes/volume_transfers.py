"""Relay volume data from one agent to another through this coordinator.

Agents therefore need no network path to each other, and they only have to trust coordinators. Each chunk is read only
after the previous chunk has been accepted, so the coordinator does not buffer data. When either side closes its stream,
the other stream is closed too.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.core.model import HeldVolume
from cloudless.core.state import View
from cloudless.core.volumes.moves import Transfer
from cloudless.errors import Unavailable
from cloudless.rpc import codec
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.agent_pb2_grpc import AgentVolumeServiceStub


@dataclass(frozen=True, slots=True)
class DiskUsage:
    """The disk usage of each volume by ID, and the free space that is available for volumes on the node."""

    size_bytes: dict[str, int]
    free_bytes: int


class VolumeTransfers:
    """Measure, restore, import and copy volumes by calling the agents."""

    def __init__(self, view: View, dialler: Dialer) -> None:
        self._view = view
        self._dialler = dialler

    async def measure(self, node_id: str, volume_ids: Iterable[str], timeout_s: float) -> DiskUsage:
        """Query a node's agent for its volume sizes and free space.

        Raises the same errors as `connect_to_node_agent`.
        """
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            stub = AgentVolumeServiceStub(channel)  # type: ignore[no-untyped-call]
            request = pb.MeasureVolumesRequest(volume_ids=volume_ids)
            response = await stub.MeasureVolumes(request, timeout=timeout_s)
            return DiskUsage(dict(response.size_bytes), response.free_bytes)

    async def restore(self, node_id: str, volume_id: str, restored: HeldVolume, timeout_s: float) -> None:
        """Ask a node's agent to restore a volume from the trash. The volume gets the ID and name in `restored`.

        Errors from the agent are propagated.
        """
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            stub = AgentVolumeServiceStub(channel)  # type: ignore[no-untyped-call]
            message = codec.to_message(restored, objects_pb2.HeldVolume)
            await stub.RestoreVolume(pb.RestoreVolumeRequest(volume_id=volume_id, restored=message), timeout=timeout_s)

    async def copy(self, transfer: Transfer, on_copied: Callable[[int], None]) -> None:
        """Copy a volume to the target node, and return once the complete copy is on disk.

        `on_copied` is called with the number of bytes sent so far. Errors from either agent are propagated.
        """
        move = transfer.move
        volume = HeldVolume(
            id=move.id, namespace=transfer.namespace, name=transfer.name, created_at_ms=move.ordered_at_ms
        )
        async with connect_to_node_agent(self._view, move.node_id, self._dialler) as target:
            receiving = preserve_status(AgentVolumeServiceStub(target).ReceiveVolume())  # type: ignore[no-untyped-call]
            try:
                async with connect_to_node_agent(self._view, transfer.source_node, self._dialler) as source:
                    sending = AgentVolumeServiceStub(source).SendVolume(  # type: ignore[no-untyped-call]
                        pb.SendVolumeRequest(volume_id=transfer.source_id)
                    )
                    await _relay(volume, sending, receiving, on_copied)
                if await receiving.read() is grpc.aio.EOF:
                    raise Unavailable(f"node {move.node_id} did not confirm that it received volume {transfer.name}")
            finally:
                receiving.cancel()

    async def upload_archive(self, node_id: str, volume: HeldVolume, parts: AsyncIterator[pb.VolumePart]) -> None:
        """Upload a user's archive to a node, and return once the whole archive is on disk.

        Errors from the agent are propagated.
        """
        async with connect_to_node_agent(self._view, node_id, self._dialler) as channel:
            receiving = preserve_status(AgentVolumeServiceStub(channel).ReceiveVolume())  # type: ignore[no-untyped-call]
            try:
                with suppress(asyncio.InvalidStateError):
                    begin = codec.to_message(volume, objects_pb2.HeldVolume)
                    await _write(receiving, pb.VolumePart(begin=begin, imported=True))
                    async for part in parts:
                        await _write(receiving, part)
                    await receiving.done_writing()
                if await receiving.read() is grpc.aio.EOF:
                    raise Unavailable(f"node {node_id} did not confirm that it received volume {volume.name}")
            finally:
                receiving.cancel()


async def _relay(volume: HeldVolume, sending: Any, receiving: Any, on_copied: Callable[[int], None]) -> None:
    """Forward all chunks of a volume from the sending agent to the receiving agent.

    If the receiver closes the stream early, its response gives the reason. For example, it may already have the volume.
    """
    copied = 0
    try:
        with suppress(asyncio.InvalidStateError):
            await _write(receiving, pb.VolumePart(begin=codec.to_message(volume, objects_pb2.HeldVolume)))
            async for part in sending:
                await _write(receiving, part)
                copied += len(part.data)
                on_copied(copied)
            await receiving.done_writing()
    finally:
        sending.cancel()


async def _write(receiving: Any, part: pb.VolumePart) -> None:
    """Send one chunk of volume data to the receiving agent. Raises InvalidStateError if the gRPC call has ended."""
    try:
        await receiving.write(part)
    except grpc.aio.AioRpcError as error:
        raise asyncio.InvalidStateError from error
