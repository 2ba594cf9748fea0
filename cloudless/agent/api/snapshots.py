"""RPC handlers that create, transfer and delete the snapshots of volumes, which are in the pool or are copies."""

from __future__ import annotations

import asyncio
import errno
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Collection, Iterator, Mapping
from contextlib import aclosing, contextmanager
from functools import partial
from typing import Any

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.operations import Operation, Operations
from cloudless.agent.backups.postgresql.streams import ReceivedStreams
from cloudless.agent.standbys.copies.store import CopyStore, StoredCopy
from cloudless.agent.standbys.pool.clone_replay import Replay, read_replay_result
from cloudless.agent.standbys.pool.pooled_volumes import ORIGIN, OTHER_ORIGIN, PooledVolumes
from cloudless.agent.standbys.snapshots.capture import GroupCapture
from cloudless.agent.standbys.snapshots.change_detection import select_current
from cloudless.agent.standbys.snapshots.files import StoredSnapshot, build_name
from cloudless.agent.standbys.snapshots.receiver import (
    download_chunks,
    read_relayed_chunks,
    read_request,
    receive_snapshot,
)
from cloudless.agent.standbys.snapshots.sender import SnapshotSender
from cloudless.agent.standbys.snapshots.socket_sender import SocketSender
from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import HeldVolume
from cloudless.errors import Conflict, FieldViolation, InsufficientDiskSpace, InvalidSpec, TemporaryError, Unavailable
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentSnapshotService"]
_SNAPSHOT_FIELDS = ("volume_id", "id", "captured_at_ms", "undo", "label")
_COPY_FIELDS = ("volume_id", "id", "captured_at_ms", "label", "is_omitted", "size_bytes")
ABANDONED_AFTER_S = 120.0
"""How long a capture or a transfer continues while no leader follows it."""

Progress = AsyncGenerator[pb.PoolProgress, None]


class AgentSnapshots:
    """Implements AgentSnapshotService."""

    def __init__(
        self,
        node_id: str,
        get_agent_id: Callable[[], str],
        store: SnapshotStore,
        copies: CopyStore,
        pooled: PooledVolumes,
        volumes: VolumeStore,
        runner: TaskRunner,
        dialer: Dialer,
        listen_host: str,
        is_downloading: Callable[[], bool] = lambda: False,
        wal_streams: ReceivedStreams | None = None,
        images: ImageVolumeState | None = None,
    ) -> None:
        self._node_id = node_id
        self._get_agent_id = get_agent_id
        self._store = store
        self._copies = copies
        self._images = images
        self._pooled = pooled
        self._volumes = volumes
        self._runner = runner
        self._dialer = dialer
        self._is_downloading = is_downloading
        self._wal_streams = wal_streams
        self._groups = GroupCapture(store, pooled, volumes, runner)
        self._operations: Operations[pb.PoolProgress] = Operations(ABANDONED_AFTER_S)
        self._transfers: dict[str, Operation[pb.PoolProgress]] = {}
        self._running_copies: dict[tuple[str, ...], Operation[pb.PoolProgress]] = {}
        clock = SystemClock()
        self.sender = SnapshotSender(store, SocketSender(listen_host, dialer.credentials, clock), clock)

    def ConvertVolume(self, request: pb.ConvertVolumeRequest, context: Any) -> Progress:
        return self._run(request.agent_id, lambda: self._pooled.convert(request.volume_id, final=request.final))

    def CaptureSnapshots(self, request: pb.CaptureSnapshotsRequest, context: Any) -> Progress:
        snapshots = [_decode(message) for message in request.snapshots]
        return self._run(request.agent_id, lambda: self._groups.capture(snapshots, final=request.final), detach=True)

    async def CopyVolumes(self, request: pb.CopyVolumesRequest, context: Any) -> Progress:
        self._require_disk(request.agent_id)
        operation = self._start_copies(request)
        async with aclosing(self._follow(operation)) as responses:
            async for response in responses:
                if response.done:
                    response.snapshots.extend(map(_encode_copy, operation.get_result()))
                yield response

    def CloneSnapshot(self, request: pb.CloneSnapshotRequest, context: Any) -> Progress:
        name = build_name(request.volume_id, request.snapshot_id)
        directory = codec.from_message(request.directory, HeldVolume)
        origin_file = OTHER_ORIGIN if request.is_other_volume else ORIGIN
        if request.wal_stream_id and self._wal_streams is not None:
            replay = partial(self._wal_streams.replay, request.wal_stream_id, request.wal_image)
            return self._clone_with_replay(request.agent_id, name, directory, replay)
        return self._run(request.agent_id, lambda: self._clone(name, directory, origin_file))

    async def ListPoolSnapshots(
        self, request: pb.ListPoolSnapshotsRequest, context: Any
    ) -> pb.ListPoolSnapshotsResponse:
        self._require_disk(request.agent_id)
        with self._convert_os_errors():
            snapshots = await self._store.list_snapshots()
            copies = await self._list_copies(request.compared_volume_ids)
            compared = [snapshot for snapshot in snapshots if snapshot.volume_id in request.compared_volume_ids]
            current = await asyncio.to_thread(select_current, self._store, compared)
        messages = [
            _encode(snapshot, self._groups.find_age_ms(snapshot), snapshot in current) for snapshot in snapshots
        ]
        return pb.ListPoolSnapshotsResponse(snapshots=[*messages, *copies], is_downloading=self._is_downloading())

    def DeletePoolSnapshots(self, request: pb.DeletePoolSnapshotsRequest, context: Any) -> Progress:
        volume_ids = {build_name(snapshot.volume_id, snapshot.id): snapshot.volume_id for snapshot in request.snapshots}
        return self._run(request.agent_id, lambda: self._delete(volume_ids))

    async def OfferSnapshot(self, request: pb.OfferSnapshotRequest, context: Any) -> pb.SnapshotOffer:
        self._require_disk(request.agent_id)
        name = build_name(request.volume_id, request.snapshot_id)
        with self._convert_os_errors():
            return await self.sender.create_offer(
                name, request.existing_ids, request.target_node_id, request.base_volume_id
            )

    async def SendSnapshot(
        self, request: pb.SendSnapshotRequest, context: Any
    ) -> AsyncGenerator[pb.SnapshotChunk, None]:
        with self._convert_os_errors():
            async with aclosing(self.sender.send(request.token, allow_socket=request.allow_socket)) as chunks:
                async for chunk in chunks:
                    yield chunk

    async def ReceiveSnapshot(self, requests: AsyncIterator[pb.ReceiveSnapshotRequest], context: Any) -> Progress:
        first = await read_request(requests)
        if first is None or not first.HasField("start"):
            raise InvalidSpec([FieldViolation("start", "the first message of the stream must set the `start` field")])
        start, snapshot = first.start, _decode(first.start.snapshot)
        self._require_disk(start.agent_id)

        async def receive(progress: pb.PoolProgress) -> None:
            chunks = download_chunks(self._dialer, start) if start.source_address else read_relayed_chunks(requests)
            on_copied = partial(setattr, progress, "copied_bytes")
            await receive_snapshot(self._store, snapshot, start.offer, chunks, on_copied)

        self._transfers = {name: other for name, other in self._transfers.items() if not other.task.done()}
        if (transfer := self._transfers.get(snapshot.name)) is None:
            transfer = self._operations.attach(snapshot.volume_id, pb.PoolProgress(), receive, secrets.token_hex())
            self._transfers[snapshot.name], is_relay = transfer, not start.source_address
        else:
            is_relay = False
        try:
            async with aclosing(self._follow(transfer)) as responses:
                async for response in responses:
                    yield response
        finally:
            if is_relay:  # the data arrives through this call
                transfer.cancel()

    def _start_copies(self, request: pb.CopyVolumesRequest) -> Operation[pb.PoolProgress]:
        """A repeated request follows the running operation, and a new request for the same volumes cancels it."""
        from cloudless.agent.standbys.copies.capture import CopyCapture, Order  # an idle agent does not need the code

        orders = [Order(_decode_copy(order.snapshot), order.base_id, order.may_omit) for order in request.orders]
        capture = CopyCapture(self._copies, self._volumes, self._runner, self._images, orders)
        if request.dry_run:
            return self._operations.attach(secrets.token_hex(), pb.PoolProgress(), lambda _: capture.plan())
        names = tuple(sorted(order.copy.name for order in orders))
        running = self._running_copies = {key: op for key, op in self._running_copies.items() if not op.task.done()}
        if names not in running:
            running[names] = self._operations.attach(
                frozenset(order.copy.volume_id for order in orders),
                pb.PoolProgress(),
                lambda progress: capture.run(lambda done_bytes, _: setattr(progress, "copied_bytes", done_bytes)),
                secrets.token_hex(),
            )
        return running[names]

    async def _list_copies(self, compared_ids: Collection[str]) -> list[pb.PoolSnapshot]:
        copies, current = await self._copies.list_copies(), []
        if markers := [copy for copy in copies if copy.is_omitted and copy.volume_id in compared_ids]:
            from cloudless.agent.standbys.copies.markers import select_current_markers

            current = await select_current_markers(self._copies.data_dir, self._volumes, markers)
        return [_encode_copy(copy, is_current=copy in current) for copy in copies]

    async def _delete(self, volume_ids: Mapping[str, str]) -> None:
        """`volume_ids` is keyed by snapshot name. A broken pool does not prevent the deletion of copies."""
        names = []
        for name, volume_id in volume_ids.items():
            was_copy = await self._copies.delete(volume_id, name)
            if not was_copy and not self._is_outside_pool(volume_id):
                names.append(name)
        if names:
            await self._store.delete(names)

    def _is_outside_pool(self, volume_id: str) -> bool:
        return self._volumes.has(volume_id) and not self._volumes.is_pooled(volume_id)

    async def _clone_with_replay(self, agent_id: str, name: str, directory: HeldVolume, replay: Replay) -> Progress:
        async with aclosing(self._run(agent_id, lambda: self._clone(name, directory, ORIGIN, replay))) as responses:
            async for response in responses:
                if response.done:
                    result = await asyncio.to_thread(read_replay_result, self._store.pool.subvolumes_dir / directory.id)
                    response.replayed_until_ms, response.replay_error = result
                yield response

    async def _clone(self, name: str, directory: HeldVolume, origin_file: str, replay: Replay | None = None) -> None:
        if not directory.pooled and (
            await self._copies.promote(name, directory) or self._is_outside_pool(directory.id)
        ):
            return
        if self._volumes.has(directory.id):  # a repeated request no longer needs the snapshot
            await self._pooled.clone(self._store.get_path(name), directory, origin_file)
            return
        async with self._store.use(name) as path:
            await self._pooled.clone(path, directory, origin_file, replay)

    async def _run(self, agent_id: str, work: Callable[[], Awaitable[None]], *, detach: bool = False) -> Progress:
        """Send heartbeats while an operation runs. Without `detach`, cancel the operation if the stream closes."""
        self._require_disk(agent_id)
        key = secrets.token_hex()
        operation = self._operations.attach(key, pb.PoolProgress(), lambda _: work(), key if detach else "")
        async with aclosing(self._follow(operation)) as responses:
            async for response in responses:
                yield response

    async def _follow(self, operation: Operation[pb.PoolProgress]) -> Progress:
        async with aclosing(self._operations.follow(operation)) as updates:
            async for progress in updates:
                yield progress
        with self._convert_os_errors():
            operation.get_result()
        yield pb.PoolProgress(copied_bytes=operation.state.copied_bytes, done=True)

    def _require_disk(self, agent_id: str) -> None:
        if not self._runner.tasks_loaded:
            raise Unavailable(f"the agent of node {self._node_id} is still starting")
        if agent_id != self._get_agent_id():
            raise Conflict(
                f"node {self._node_id} no longer uses the data directory that stored the volume or its standby",
                hint="check that the node's disk is mounted",
            )

    @contextmanager
    def _convert_os_errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            error_type = InsufficientDiskSpace if error.errno == errno.ENOSPC else TemporaryError
            raise error_type(
                f"a snapshot operation failed on node {self._node_id}: {error.strerror or error}",
                hint="check the node's free disk space and its kernel log",
            ) from error


def _decode(message: pb.PoolSnapshot) -> StoredSnapshot:
    return StoredSnapshot(**{name: getattr(message, name) for name in _SNAPSHOT_FIELDS})


def _decode_copy(message: pb.PoolSnapshot) -> StoredCopy:
    return StoredCopy(
        volume_id=message.volume_id, id=message.id, captured_at_ms=message.captured_at_ms, label=message.label
    )


def _encode_copy(copy: StoredCopy, *, is_current: bool = False) -> pb.PoolSnapshot:
    stored = {name: getattr(copy, name) for name in _COPY_FIELDS}
    return pb.PoolSnapshot(undo=True, is_current=is_current, **stored)


def _encode(snapshot: StoredSnapshot, age_ms: int | None, is_current: bool) -> pb.PoolSnapshot:
    stored = {name: getattr(snapshot, name) for name in _SNAPSHOT_FIELDS}
    return pb.PoolSnapshot(age_ms=age_ms, is_current=is_current, **stored)
