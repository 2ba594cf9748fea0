"""Implement `StandbyStorage` by calling the agents.

The target of a transfer downloads the snapshot directly from the source. If it cannot reach the source, this
coordinator relays the stream. If Btrfs rejects an incremental stream, the transfer is repeated as a full copy.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import asdict
from typing import Any

import grpc.aio
from loguru import logger

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.snapshot_calls import read_message
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.standbys.storage_interface import CopyOrder, Disk, PoolSnapshot
from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.model import HeldVolume
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state import View
from cloudless.errors import AgentUnreachable, CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.agent_backup_pb2 import ImageAccess
from cloudless.rpc.v1.agent_snapshot_pb2_grpc import AgentSnapshotServiceStub

QUERY_TIMEOUT_S = 20.0
OPERATION_TIMEOUT_S = 300.0
"""The limit for operations whose duration does not depend on the size of a volume."""
DIRECT_RETRY_S = 300.0
"""How long transfers between two nodes are relayed before a direct connection is tried again."""

OnCopied = Callable[[int], None]


class AgentStandbyStorage:
    """The pools of all nodes. Canceling a call stops its operation, unless that is a capture or a transfer."""

    def __init__(self, view: View, dialer: Dialer) -> None:
        self._view = view
        self._dialer = dialer
        self._relay_until_s: dict[tuple[Disk, Disk], float] = {}
        self._relays: dict[tuple[Disk, str, str], asyncio.Task[None]] = {}

    async def convert(self, disk: Disk, volume_id: str, *, final: bool) -> None:
        request = pb.ConvertVolumeRequest(agent_id=disk.agent_id, volume_id=volume_id, final=final)
        async with self._connect(disk) as agent:
            await _wait_until_done(disk, agent.ConvertVolume(request))

    async def capture(self, disk: Disk, snapshots: Sequence[PoolSnapshot], *, final: bool = False) -> None:
        request = pb.CaptureSnapshotsRequest(agent_id=disk.agent_id, snapshots=map(_encode, snapshots), final=final)
        async with self._connect(disk, OPERATION_TIMEOUT_S) as agent:
            await _wait_until_done(disk, agent.CaptureSnapshots(request))

    async def copy(self, disk: Disk, orders: Sequence[CopyOrder], *, dry_run: bool = False) -> Sequence[PoolSnapshot]:
        messages = (pb.CopyOrder(**asdict(order)) for order in orders)
        request = pb.CopyVolumesRequest(agent_id=disk.agent_id, orders=messages, dry_run=dry_run)
        async with self._connect(disk, QUERY_TIMEOUT_S if dry_run else None) as agent:
            result = await _wait_until_done(disk, agent.CopyVolumes(request))
        return [_decode(message) for message in result.snapshots]

    async def clone(
        self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume, *, is_other_volume: bool = False
    ) -> None:
        request = pb.CloneSnapshotRequest(
            is_other_volume=is_other_volume,
            agent_id=disk.agent_id,
            volume_id=volume_id,
            snapshot_id=snapshot_id,
            directory=codec.to_message(directory, objects_pb2.HeldVolume),
        )
        async with self._connect(disk, OPERATION_TIMEOUT_S) as agent:
            await _wait_until_done(disk, agent.CloneSnapshot(request))

    async def clone_and_replay(
        self, disk: Disk, volume_id: str, snapshot_id: str, directory: HeldVolume, stream: WalStream
    ) -> ReplayResult:
        """The request needs no registry login, because the node's receiver has used the same image."""
        image = codec.to_message(stream.image, objects_pb2.DatabaseImage)
        request = pb.CloneSnapshotRequest(
            agent_id=disk.agent_id,
            volume_id=volume_id,
            snapshot_id=snapshot_id,
            directory=codec.to_message(directory, objects_pb2.HeldVolume),
            wal_stream_id=stream.id,
            wal_image=ImageAccess(namespace=directory.namespace, image=image),
        )
        async with self._connect(disk, OPERATION_TIMEOUT_S) as agent:
            result = await _wait_until_done(disk, agent.CloneSnapshot(request))
        return ReplayResult(result.replayed_until_ms, result.replay_error)

    async def list_snapshots(self, disk: Disk, compared_ids: Sequence[str] = ()) -> Sequence[PoolSnapshot]:
        request = pb.ListPoolSnapshotsRequest(agent_id=disk.agent_id, compared_volume_ids=compared_ids)
        async with self._connect(disk, QUERY_TIMEOUT_S) as agent:
            response = await agent.ListPoolSnapshots(request)
        return [_decode(message) for message in response.snapshots]

    async def is_downloading(self, disk: Disk) -> bool:
        async with self._connect(disk, QUERY_TIMEOUT_S) as agent:
            response = await agent.ListPoolSnapshots(pb.ListPoolSnapshotsRequest(agent_id=disk.agent_id))
        return bool(response.is_downloading)

    async def delete_snapshots(self, disk: Disk, snapshot_ids: Mapping[str, Sequence[str]]) -> None:
        snapshots = [pb.PoolSnapshot(volume_id=volume, id=id) for volume, ids in snapshot_ids.items() for id in ids]
        request = pb.DeletePoolSnapshotsRequest(agent_id=disk.agent_id, snapshots=snapshots)
        async with self._connect(disk, OPERATION_TIMEOUT_S) as agent:
            await _wait_until_done(disk, agent.DeletePoolSnapshots(request))

    async def transfer(
        self, source: Disk, target: Disk, snapshot: PoolSnapshot, on_copied: OnCopied, base_volume_id: str = ""
    ) -> None:
        """Copy a snapshot. `on_copied` receives the number of bytes that the current attempt has copied so far."""
        volume_ids = (snapshot.volume_id, base_volume_id)
        existing = [other for other in await self.list_snapshots(target) if other.volume_id in volume_ids]
        if any((other.volume_id, other.id) == (snapshot.volume_id, snapshot.id) for other in existing):
            return
        try:
            await self._copy(source, target, snapshot, existing, on_copied)
        except CloudlessError as error:
            if not ReasonCode.INCREMENT_FAILED.matches(error.reason_code):
                raise
            logger.warning(
                "sending volume {} to node {node} in full: {}", snapshot.volume_id, error, node=target.node_id
            )
            await self._copy(source, target, snapshot, (), on_copied)

    async def _copy(
        self, source: Disk, target: Disk, snapshot: PoolSnapshot, existing: Sequence[PoolSnapshot], on_copied: OnCopied
    ) -> None:
        async def attempt(source_address: str) -> None:
            start = pb.ReceiveSnapshotRequest.Start(
                agent_id=target.agent_id,
                snapshot=_encode(snapshot),
                offer=await self._request_offer(source, target, snapshot, existing),
                source_node_id=source.node_id,
                source_address=source_address,
            )
            await (self._receive if source_address else self._relay)(source, target, start, on_copied)

        try:
            await attempt(self._find_direct_address(source, target))
        except AgentUnreachable as error:
            if not ReasonCode.SOURCE_UNREACHABLE.matches(error.reason_code):
                raise
            await attempt("")
            logger.info("relaying the snapshots for node {node}: {}", error, node=target.node_id)
            self._relay_until_s[source, target] = time.monotonic() + DIRECT_RETRY_S

    def _find_direct_address(self, source: Disk, target: Disk) -> str:
        """Return the address of the source, or "" if the transfer must be relayed."""
        node = self._view.nodes.get(source.node_id)
        if node is None or node.info is None or time.monotonic() < self._relay_until_s.get((source, target), 0.0):
            return ""
        return node.info.address

    async def _request_offer(
        self, source: Disk, target: Disk, snapshot: PoolSnapshot, existing: Sequence[PoolSnapshot]
    ) -> pb.SnapshotOffer:
        request = pb.OfferSnapshotRequest(
            agent_id=source.agent_id,
            volume_id=snapshot.volume_id,
            snapshot_id=snapshot.id,
            existing_ids=[other.id for other in existing],
            base_volume_id=next((other.volume_id for other in existing if other.volume_id != snapshot.volume_id), ""),
            target_node_id=target.node_id,
        )
        async with self._connect(source, QUERY_TIMEOUT_S) as agent:
            offer: pb.SnapshotOffer = await agent.OfferSnapshot(request)
        return offer

    async def _relay(
        self, source: Disk, target: Disk, start: pb.ReceiveSnapshotRequest.Start, on_copied: OnCopied
    ) -> None:
        """Relay a snapshot, and continue after the end of the term, so that the next leader can adopt the transfer."""
        key = (target, start.snapshot.volume_id, start.snapshot.id)

        def end_relay(relay: asyncio.Task[None]) -> None:
            del self._relays[key]
            if not relay.cancelled() and (error := relay.exception()):
                logger.debug("cannot relay a snapshot to node {node}: {}", error, node=target.node_id)

        if key not in self._relays:
            self._relays[key] = asyncio.create_task(self._receive(source, target, start, on_copied))
            self._relays[key].add_done_callback(end_relay)
        await asyncio.shield(self._relays[key])

    async def _receive(
        self, source: Disk, target: Disk, start: pb.ReceiveSnapshotRequest.Start, on_copied: OnCopied
    ) -> None:
        async with self._connect(target) as agent:
            call = agent.ReceiveSnapshot()
            writing = asyncio.create_task(self._write_requests(source, start, BidirectionalCall(call)))
            reading = asyncio.create_task(_wait_until_done(target, call, on_copied))
            try:
                await asyncio.wait((writing, reading), return_when=asyncio.FIRST_COMPLETED)
                if not reading.done():
                    writing.result()
                await reading
            finally:
                writing.cancel()
                reading.cancel()
                await asyncio.gather(writing, reading, return_exceptions=True)

    async def _write_requests(
        self, source: Disk, start: pb.ReceiveSnapshotRequest.Start, receiver: BidirectionalCall
    ) -> None:
        """Raise only the errors of the source. If the target ends the call, its response gives the reason."""
        if not await _write(receiver, pb.ReceiveSnapshotRequest(start=start)) or start.source_address:
            return
        async with self._connect(source) as agent:
            call = agent.SendSnapshot(pb.SendSnapshotRequest(token=start.offer.token))
            while True:
                chunk = await read_message(call, source.node_id)
                if not await _write(receiver, pb.ReceiveSnapshotRequest(chunk=chunk)) or chunk.HasField("total_bytes"):
                    return

    @asynccontextmanager
    async def _connect(self, disk: Disk, timeout_s: float | None = None) -> AsyncIterator[Any]:
        try:
            async with (
                asyncio.timeout(timeout_s),
                connect_to_node_agent(self._view, disk.node_id, self._dialer) as channel,
            ):
                yield AgentSnapshotServiceStub(channel)  # type: ignore[no-untyped-call]
        except TimeoutError as error:
            raise AgentUnreachable(
                f"a snapshot operation on node {disk.node_id} timed out", hint="check the node's agent and its disk"
            ) from error


async def _write(receiver: BidirectionalCall, request: pb.ReceiveSnapshotRequest) -> bool:
    """Send a request. Return False if the call has ended."""
    with suppress(CallEnded, grpc.aio.AioRpcError):
        await receiver.write(request)
        return True
    return False


async def _wait_until_done(disk: Disk, call: Any, on_copied: OnCopied = lambda _: None) -> pb.PoolProgress:
    progress = pb.PoolProgress()
    while not progress.done:
        progress = await read_message(call, disk.node_id)
        on_copied(progress.copied_bytes)
    return progress


def _encode(snapshot: PoolSnapshot) -> pb.PoolSnapshot:
    return pb.PoolSnapshot(**asdict(snapshot))


def _decode(message: pb.PoolSnapshot) -> PoolSnapshot:
    return PoolSnapshot(
        volume_id=message.volume_id,
        id=message.id,
        captured_at_ms=message.captured_at_ms,
        undo=message.undo,
        label=message.label,
        is_current=message.is_current,
        is_omitted=message.is_omitted,
        size_bytes=message.size_bytes,
        age_ms=message.age_ms if message.HasField("age_ms") else None,
    )
