"""Keep one database's stream open: configure the server, run the receiver, and start again after a gap."""

from __future__ import annotations

import asyncio
from collections import deque
from dataclasses import replace

from cloudless.coordinator.backups.wal.context import WalContext
from cloudless.core.backups.volumes.base_backups import list_streams
from cloudless.core.backups.volumes.catalog import find_source_volume
from cloudless.core.backups.volumes.policies import FREEZE_TIMEOUT_MAX_S
from cloudless.core.backups.wal import sources, streams
from cloudless.core.model import VolumeRecord
from cloudless.core.model.storage.wal_archive import DatabaseImage, WalStream
from cloudless.core.state.cluster_view import Task
from cloudless.core.volumes.database_versions import to_database_image
from cloudless.errors import BackupError, CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_wal_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

PERIOD_S = 3.0
PROMPT_RETRIES = 5
"""The first failures are expected while a database restarts."""
RETRY_MAX_S = 30.0
UNFLUSHED_MS = 1_000
"""With `synchronous_commit = off`, a commit is flushed within this time."""
UNFINISHED_STREAMS_MAX = 2
"""Limits the disk space of the streams that wait for an unavailable target."""
SAMPLES_MAX = 20
CLOCK_STEP_MAX_MS = 60_000


class StreamKeeper:
    def __init__(self, context: WalContext) -> None:
        self._context = context
        self._samples: deque[pb.WalSource] = deque(maxlen=SAMPLES_MAX)
        self._lock = asyncio.Lock()
        self._configured_task_id = ""
        self._unresponsive_since_ms = 0
        self.is_streaming = False

    async def run(self) -> None:
        context, failures = self._context, 0
        while True:
            async with self._lock:
                has_succeeded = await context.attempt("receive_error", self.reconcile())
            failures = 0 if has_succeeded and not streams.get_archive(context.record).obstacle else failures + 1
            await context.dependencies.clock.sleep(min(PERIOD_S * max(1, failures - PROMPT_RETRIES), RETRY_MAX_S))

    async def reconcile(self) -> None:
        context, view = self._context, self._context.view
        stream = streams.find_open_stream(context.record)
        if stream is not None and (reason := sources.explain_end(view, context.record, stream, context.now_ms())):
            receiver = view.nodes.get(stream.node_id)
            is_planned = receiver is not None and receiver.reachable
            await context.update(streams.end_stream, reason, 0 if is_planned else context.now_ms())
        volume = find_source_volume(view, context.record)
        if volume is None or (task := sources.find_server_task(view, volume)) is None:
            self.is_streaming = False
        elif sources.is_streamed(view, context.record, context.now_ms()):
            await self._stream(volume, task)
        elif sources.needs_cleanup(view, context.record):
            await self._configure(volume, task, node_id="", stream_id="")
            await context.update(streams.update_archive, is_configured=False, obstacle="", gap="")

    async def measure_received_ms(self, stream: WalStream) -> int:
        """Return a time up to which the receiver has all commits, or 0 if that is unknown."""
        context = self._context
        if stream.end_reason or not self.is_streaming:
            return 0
        async with self._lock:
            volume, current = find_source_volume(context.view, context.record), streams.find_open_stream(context.record)
            task = sources.find_server_task(context.view, volume) if volume is not None else None
            if not (volume and task and current) or (volume.id, current.id) != (stream.volume_id, stream.id):
                return 0
            try:
                await self._configure(volume, task, stream.node_id, stream.id)
            except CloudlessError:
                self.is_streaming = False  # The next reconciliation repeats the call, and reports its error.
                return 0
            position = self._samples[-1].received_position
            own = (sample for sample in self._samples if sample.history == stream.history)
            return max((sample.time_ms - UNFLUSHED_MS for sample in own if sample.position <= position), default=0)

    async def _stream(self, volume: VolumeRecord, task: Task) -> None:
        context = self._context
        stream = streams.find_open_stream(context.record)
        node_id = stream.node_id if stream else sources.select_receiver(context.view, volume, context.now_ms())
        if not node_id:
            return
        window_s = sources.get_window_s(context.view, volume.namespace, volume.name)
        await context.update(streams.update_archive, window_s=window_s, is_configured=True)
        if stream is None:
            self._require_capacity(node_id)
            self._samples.clear()
            self.is_streaming = False
        is_outdated = not self.is_streaming or task.id != self._configured_task_id
        if is_outdated and not await self._configure_unless_frozen(volume, task, node_id, stream.id if stream else ""):
            return
        source = self._samples[-1]
        await context.update(streams.update_archive, obstacle=source.obstacle)
        if reason := source.obstacle or (stream and await self._check_continuity(stream, source)):
            await self._record_gap(reason)
            return
        image = to_database_image(task.desired.spec)
        if stream is None:
            stream = self._build_stream(volume, node_id, source, image)
            await context.update(streams.start_stream, stream)
        await context.update(streams.update_stream, stream.id, image=image)
        await self._receive(volume, replace(stream, image=image), source)
        if self.is_streaming:
            await context.update(streams.request_missing_base, context.now_ms())

    async def _check_continuity(self, stream: WalStream, source: pb.WalSource) -> str:
        """Return why the server's log does not continue a stream, or ""."""
        if stream.history != source.history or any(sample.position > source.position for sample in self._samples):
            return "the database was recreated or restored outside cloudless"
        if stream.archived_until_ms > source.time_ms + CLOCK_STEP_MAX_MS:
            correct_ms = (sample.time_ms for sample in self._samples if sample.time_ms < source.time_ms)
            until_ms = max(correct_ms, default=source.time_ms)
            await self._context.update(streams.update_stream, stream.id, archived_until_ms=until_ms)
            return "the database's clock was set back"
        return ""

    def _require_capacity(self, node_id: str) -> None:
        if sum(stream.node_id == node_id for stream in list_streams(self._context.record)) >= UNFINISHED_STREAMS_MAX:
            raise BackupError(f"node {node_id} has to upload the earlier log first")

    def _build_stream(
        self, volume: VolumeRecord, node_id: str, source: pb.WalSource, image: DatabaseImage
    ) -> WalStream:
        return WalStream(
            id=self._context.dependencies.ids.new(),
            volume_id=volume.id,
            node_id=node_id,
            history=source.history,
            first_segment=source.current_segment,
            segment_bytes=source.segment_bytes,
            image=image,
            started_at_ms=source.time_ms,
        )

    async def _configure_unless_frozen(self, volume: VolumeRecord, task: Task, node_id: str, stream_id: str) -> bool:
        """Return False if a backup may have frozen the server. No command runs in it then, but no log is lost."""
        context = self._context
        try:
            await self._configure(volume, task, node_id, stream_id)
        except CloudlessError:
            self._unresponsive_since_ms = self._unresponsive_since_ms or context.now_ms()
            is_recent = context.now_ms() - self._unresponsive_since_ms <= 1000 * FREEZE_TIMEOUT_MAX_S
            if is_recent and context.record.backup.phase and not streams.get_archive(context.record).receive_error:
                return False
            raise
        self._unresponsive_since_ms = 0
        return True

    async def _configure(self, volume: VolumeRecord, task: Task, node_id: str, stream_id: str) -> None:
        request = pb.ConfigureWalSourceRequest(
            volume_id=volume.id, workload=task.desired.workload, receiver_node_id=node_id, stream_id=stream_id
        )
        async with self._context.call(volume.node_id) as agent:
            self._samples.append(await agent.ConfigureWalSource(request))
        self._configured_task_id = task.id

    async def _receive(self, volume: VolumeRecord, stream: WalStream, source: pb.WalSource) -> None:
        context, node = self._context, self._context.view.nodes.get(volume.node_id)
        request = pb.ReceiveWalRequest(
            stream=codec.to_message(stream, objects_pb2.WalStream),
            image=context.dependencies.repositories.grant_image(volume.namespace, stream.image),
            source_node_id=volume.node_id,
            source_address=node.info.address if node is not None and node.info is not None else "",
            secret=source.secret,
        )
        async with context.call(stream.node_id) as agent:
            status = await agent.ReceiveWal(request)
        self.is_streaming = status.is_streaming
        if not status.needed_segment:
            await self._record_gap(f"node {stream.node_id} has lost the received log")
        elif not status.is_streaming and status.needed_segment < source.oldest_segment:
            await self._record_gap(f"the database removed a part of its log before node {stream.node_id} received it")
        if not status.is_streaming and (error := status.error or streams.get_archive(context.record).receive_error):
            raise BackupError(error)

    async def _record_gap(self, reason: str) -> None:
        await self._context.update(streams.end_stream, reason, self._context.now_ms())
