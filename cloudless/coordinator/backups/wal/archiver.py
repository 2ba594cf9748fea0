"""Upload, prune and check the log of one repository. These steps never overlap."""

from __future__ import annotations

import math
from collections.abc import Sequence
from contextlib import suppress

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.volumes.agent_calls import read_result
from cloudless.coordinator.backups.volumes.snapshot_listing import require_target_data
from cloudless.coordinator.backups.wal.context import WalContext
from cloudless.coordinator.backups.wal.stream_keeper import StreamKeeper
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.base_backups import DAY_MS, list_streams
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.core.backups.wal import retention, streams
from cloudless.core.backups.wal.adoption import adopt_batches
from cloudless.core.backups.wal.damage import exclude_damaged
from cloudless.core.backups.wal.periods import is_upload_awaited
from cloudless.core.backups.wal.sources import find_server_task, is_streamed
from cloudless.core.model import BackupRepository
from cloudless.core.model.storage.wal_archive import WalStream
from cloudless.core.volumes.standby_state import find_standby
from cloudless.core.volumes.status import find_tasks_using
from cloudless.errors import BackupError, BackupVerificationFailed, CloudlessError
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_wal_pb2 as pb
from cloudless.rpc.v1 import objects_pb2

POLL_PERIOD_S = 2.0
UPLOAD_PERIOD_S = 60.0
LAG_MAX_MS = 180_000
STANDBY_AGE_MAX_S = 600.0
"""The log is not kept for the replay onto an older standby."""
KEEP_MARGIN_S = 30.0
SCAN_RETRY_MS = DAY_MS
"""How long a node keeps the files of an ended stream whose last commit cannot be found."""
CHECK_PARTS = 28
"""A check blocks the uploads, so it reads only one of this many parts."""


class Archiver:
    def __init__(self, context: WalContext, keeper: StreamKeeper) -> None:
        self._context = context
        self._keeper = keeper
        self._repositories = context.dependencies.repositories
        self._is_initialized = False
        self._scan_failing_since_ms: dict[str, int] = {}

    async def run(self) -> None:
        context, clock = self._context, self._context.dependencies.clock
        due_at_s, has_succeeded, was_in_use = 0.0, True, False
        # A former leader's upload may still run, even during a pause. The next upload supersedes it.
        has_predecessor = bool(self._list_received())
        await self._prepare_first_upload()
        while True:
            await clock.sleep(POLL_PERIOD_S)
            is_in_use = self._is_in_use()
            has_stopped = was_in_use and not is_in_use  # A user may restore the database or erase its server next.
            was_in_use = is_in_use
            if clock.monotonic_s() < due_at_s and not (has_succeeded and (has_stopped or self._is_urgent())):
                continue
            async with self._repositories.lock(streams.to_wal_repository(context.record)):
                if self._is_paused() and (self._is_idle() or not has_predecessor):
                    due_at_s = 0.0  # The node keeps receiving the log, and the upload stays due.
                    continue
                has_predecessor = False
                due_at_s = clock.monotonic_s() + UPLOAD_PERIOD_S
                has_succeeded = await context.attempt("upload_error", self.upload(), code_field="upload_reason_code")
                if retention.is_pruning_due(context.view, context.record, context.now_ms()) and not self._is_paused():
                    await context.attempt("pruning_error", self.prune())

    async def _prepare_first_upload(self) -> None:
        """Create the repository while the first stream starts. The upload repeats a failed attempt, and reports it."""
        context, archive = self._context, streams.to_wal_repository(self._context.record)
        if not list_streams(context.record) and is_streamed(context.view, context.record, context.now_ms()):
            with suppress(CloudlessError):
                await context.update(streams.update_archive)  # The record must name every repository that exists.
                async with self._repositories.lock(archive):
                    if not self._is_paused():
                        await self._initialize(archive)

    async def upload(self) -> None:
        """A failure of one stream does not delay the others."""
        errors = []
        for stream in self._list_received():
            try:
                await self._archive(stream)
            except CloudlessError as error:
                self._is_initialized = False
                errors.append(error)
        if errors:
            raise errors[-1]

    async def prune(self) -> None:
        context, now_ms = self._context, self._context.now_ms()
        # The count keeps this job running, even if the last stream expires.
        await context.update(streams.update_archive, pruned_at_ms=now_ms, upload_count=retention.PRUNE_AFTER_UPLOADS)
        async with self._repositories.open(streams.to_wal_repository(context.record), pruning=True) as repository:
            listed = await repository.list_snapshots()
            damaged_ids = await self._check(repository, listed)
            if retention.is_being_read(context.view, context.record):
                return
            await context.update(
                lambda record: retention.expire_streams(adopt_batches(record, listed), context.view, now_ms)
            )
            removed = retention.select_unneeded(context.record, listed) | damaged_ids
            await repository.forget(removed)
            await repository.prune(len(listed) - len(removed))
        await context.update(streams.update_archive, upload_count=0, pruning_error="")

    def _list_received(self) -> list[WalStream]:
        online = {node.id for node in self._context.view.nodes.values() if node.reachable}
        return [stream for stream in list_streams(self._context.record) if stream.node_id in online]

    def _is_paused(self) -> bool:
        """Call this with the repository's lock, from which the leader infers that a paused target is idle."""
        return catalog.is_target_paused(self._context.view, self._context.record.target)

    def _is_idle(self) -> bool:
        return bool(catalog.get_target(self._context.view, self._context.record.target).idle_since_ms)

    def _is_in_use(self) -> bool:
        volume = catalog.find_source_volume(self._context.view, self._context.record)
        return volume is not None and bool(find_tasks_using(self._context.view, volume.id, volume.node_id))

    def _is_urgent(self) -> bool:
        view, record = self._context.view, self._context.record
        return any(
            stream.end_reason or (self._keeper.is_streaming and is_upload_awaited(view, record, stream))
            for stream in self._list_received()
        )

    async def _archive(self, stream: WalStream) -> None:
        context = self._context
        try:
            if not context.record.deleting:
                await self._upload(stream)
        except BackupVerificationFailed as error:
            await context.update(streams.record_loss, stream.id, error.message, context.now_ms())
        if stream.end_reason:
            self._scan_failing_since_ms.pop(stream.id, None)
            async with context.call(stream.node_id) as agent:
                await agent.DeleteWal(pb.DeleteWalRequest(stream_id=stream.id))
            await context.update(streams.update_stream, stream.id, node_id="")

    async def _upload(self, stream: WalStream) -> None:
        context, archive = self._context, streams.to_wal_repository(self._context.record)
        # This also checks the server's settings, which must not depend on the target.
        received_until_ms = await self._keeper.measure_received_ms(stream)
        measured_at_ms = context.now_ms() if self._keeper.is_streaming and not stream.end_reason else 0
        await self._initialize(archive)
        request = pb.UploadWalRequest(
            stream=codec.to_message(stream, objects_pb2.WalStream),
            image=self._repositories.grant_image(archive.namespace, stream.image),
            received_until_ms=received_until_ms,
            keep_s=self._compute_keep_s(),
        )
        grant = self._repositories.grant(archive, stream.node_id, writable=True)
        async with grant as access, context.call(stream.node_id, None) as agent:
            request.repository.CopyFrom(access)
            result = await read_result(stream.node_id, agent.UploadWal(request), lambda _: None)
        await context.update(
            streams.record_upload, stream.id, result.archived_until_ms, has_uploaded=result.has_uploaded
        )
        if result.scan_error:
            await self._report_failed_scan(stream, result.scan_error)
        elif measured_at_ms - max(result.archived_until_ms, stream.started_at_ms) > LAG_MAX_MS:
            raise BackupError(f"the receiver on node {stream.node_id} is several minutes behind the database")

    async def _report_failed_scan(self, stream: WalStream, cause: str) -> None:
        """Raise BackupError, which keeps the stream's files for another scan, or record a gap after the time limit."""
        context, now_ms = self._context, self._context.now_ms()
        message = f"cannot find the last commit in the log on node {stream.node_id}: {cause}"
        if not stream.end_reason or now_ms - await self._record_failed_scan(stream, now_ms) < SCAN_RETRY_MS:
            raise BackupError(message)
        await context.update(streams.record_loss, stream.id, message, now_ms)

    async def _record_failed_scan(self, stream: WalStream, now_ms: int) -> int:
        """Return the time of the first failure. It is stored, so that the limit does not restart with each leader."""
        since_ms = stream.scan_failing_since_ms or self._scan_failing_since_ms.setdefault(stream.id, now_ms)
        if not stream.scan_failing_since_ms:
            await self._context.update(streams.update_stream, stream.id, scan_failing_since_ms=since_ms)
        return since_ms

    async def _initialize(self, archive: BackupRepository) -> None:
        view = self._context.view
        if not self._is_initialized:
            if target := catalog.find_target(view, archive.target):
                await self._repositories.require_newest(target, catalog.get_generation(view))
            await self._detect_deletion(archive)
            await self._repositories.initialize(archive)
            self._is_initialized = True

    async def _detect_deletion(self, archive: BackupRepository) -> None:
        """A new repository must not continue the streams of a missing one, because it lacks their earlier segments."""
        context = self._context
        if await self._exists(archive):
            return
        if not await self._exists(context.record):  # The first upload must not go to an empty mount point either.
            await require_target_data(context.view, self._repositories, context.record)
        if not any(stream.archived_until_ms for stream in list_streams(context.record)):
            return
        if await self._exists(archive):  # The target's disk has just returned.
            return
        await context.update(retention.exclude_all, context.now_ms())
        raise BackupError("the archive was deleted from the target, so a new one is being started")

    async def _exists(self, record: BackupRepository) -> bool:
        async with self._repositories.open(record) as repository:
            return await repository.exists()

    def _compute_keep_s(self) -> float:
        context = self._context
        volume = catalog.find_source_volume(context.view, context.record)
        if volume is None or (standby := find_standby(context.view, volume)) is None:
            return 0.0
        if find_server_task(context.view, volume) is None:  # A manual failover can follow at any time.
            return math.inf
        return min((context.now_ms() - standby.captured_at_ms) / 1000, STANDBY_AGE_MAX_S) + KEEP_MARGIN_S

    async def _check(self, repository: Repository, listed: Sequence[ResticSnapshot]) -> frozenset[str]:
        """Read a part of the data once a day and after an error. Return the IDs of the damaged uploads."""
        context, now_ms, archive = self._context, self._context.now_ms(), streams.get_archive(self._context.record)
        if abs(now_ms - archive.checked_at_ms) < DAY_MS and not archive.pruning_error:
            return frozenset()
        result = await repository.check(f"{now_ms // DAY_MS % CHECK_PARTS + 1}/{CHECK_PARTS}", repair=True)
        await context.update(exclude_damaged, listed, result.damaged_ids, now_ms)
        await context.update(streams.update_archive, checked_at_ms=now_ms)
        return result.damaged_ids
