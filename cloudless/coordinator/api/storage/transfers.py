"""Hand a volume from one agent to another through this coordinator, which both can reach or be reached by.

Agents need no way to each other and trust coordinators only. A part is read when the one before has been taken, so
nothing piles up here, and either side's end ends the other's.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.channel import Dialler
from cloudless.coordinator.api.agents import open_node
from cloudless.core.model import HeldVolume
from cloudless.core.state import View
from cloudless.core.volumes.moves import Transfer
from cloudless.errors import Unavailable
from cloudless.rpc import codec
from cloudless.rpc.client_calls import preserve_status
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.agent_pb2_grpc import AgentVolumeServiceStub


@dataclass(frozen=True, slots=True)
class Measured:
    """What volumes take of their disk, by id, and what a disk may still take."""

    size_bytes: dict[str, int]
    free_bytes: int


class VolumeTransfers:
    """Asks agents about volumes, and copies them from one to another."""

    def __init__(self, view: View, dialler: Dialler) -> None:
        self._view = view
        self._dialler = dialler

    async def measure(self, node_id: str, volume_ids: Iterable[str], timeout_s: float) -> Measured:
        """Return what a node's agent finds. Raises what `open_node` does."""
        async with open_node(self._view, node_id, self._dialler) as channel:
            stub = AgentVolumeServiceStub(channel)  # type: ignore[no-untyped-call]
            request = pb.MeasureVolumesRequest(volume_ids=volume_ids)
            answer = await stub.MeasureVolumes(request, timeout=timeout_s)
            return Measured(dict(answer.size_bytes), answer.free_bytes)

    async def restore(self, node_id: str, volume_id: str, restored: HeldVolume, timeout_s: float) -> None:
        """Have a node's agent move a volume out of its trash, as `restored`. Raises the agent's error."""
        async with open_node(self._view, node_id, self._dialler) as channel:
            stub = AgentVolumeServiceStub(channel)  # type: ignore[no-untyped-call]
            message = codec.to_message(restored, objects_pb2.HeldVolume)
            await stub.RestoreVolume(pb.RestoreVolumeRequest(volume_id=volume_id, restored=message), timeout=timeout_s)

    async def copy(self, transfer: Transfer, on_copied: Callable[[int], None]) -> None:
        """Return when the target's agent has a whole copy on its disk; `on_copied` is told the bytes sent so far.

        Raises what is in the way as either agent says it.
        """
        move = transfer.move
        held = HeldVolume(
            id=move.id, namespace=transfer.namespace, name=transfer.name, created_at_ms=move.ordered_at_ms
        )
        async with open_node(self._view, move.node_id, self._dialler) as target:
            receiving = preserve_status(AgentVolumeServiceStub(target).ReceiveVolume())  # type: ignore[no-untyped-call]
            try:
                async with open_node(self._view, transfer.source_node, self._dialler) as source:
                    sending = AgentVolumeServiceStub(source).SendVolume(  # type: ignore[no-untyped-call]
                        pb.SendVolumeRequest(volume_id=transfer.source_id)
                    )
                    await _relay(held, sending, receiving, on_copied)
                if await receiving.read() is grpc.aio.EOF:
                    raise Unavailable(f"node {move.node_id} did not say that it has volume {transfer.name}")
            finally:
                receiving.cancel()

    async def hand_in(self, node_id: str, held: HeldVolume, parts: AsyncIterator[pb.VolumePart]) -> None:
        """Return when a node's agent has all of a person's archive on its disk. Raises what the agent says."""
        async with open_node(self._view, node_id, self._dialler) as channel:
            receiving = preserve_status(AgentVolumeServiceStub(channel).ReceiveVolume())  # type: ignore[no-untyped-call]
            try:
                with suppress(asyncio.InvalidStateError):
                    begin = codec.to_message(held, objects_pb2.HeldVolume)
                    await _write(receiving, pb.VolumePart(begin=begin, imported=True))
                    async for part in parts:
                        await _write(receiving, part)
                    await receiving.done_writing()
                if await receiving.read() is grpc.aio.EOF:
                    raise Unavailable(f"node {node_id} did not say that it has volume {held.name}")
            finally:
                receiving.cancel()


async def _relay(held: HeldVolume, sending: Any, receiving: Any, on_copied: Callable[[int], None]) -> None:
    """Hand all parts on. If the receiver takes no more, its answer says why: it may have the volume already."""
    copied = 0
    try:
        with suppress(asyncio.InvalidStateError):
            await _write(receiving, pb.VolumePart(begin=codec.to_message(held, objects_pb2.HeldVolume)))
            async for part in sending:
                await _write(receiving, part)
                copied += len(part.data)
                on_copied(copied)
            await receiving.done_writing()
    finally:
        sending.cancel()


async def _write(receiving: Any, part: pb.VolumePart) -> None:
    """Raises InvalidStateError if the call has ended."""
    try:
        await receiving.write(part)
    except grpc.aio.AioRpcError as error:
        raise asyncio.InvalidStateError from error
