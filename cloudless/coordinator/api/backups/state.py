"""BackupService handlers that create, list and schedule backups.

`SaveBackup` and `FetchBackup` return the entire state, including workload secrets, so only admins may call them.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Iterator
from typing import Any

from cloudless.adapters.state_backups.storage_targets import BackupTarget, StoredBackup
from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.api.volumes.download_events import record_download
from cloudless.coordinator.backups.state.backups import BackupCreator
from cloudless.core import keys
from cloudless.core.backups.state import check_settings, find_settings, plan_backup, settings_of, status_of
from cloudless.core.model import BackupSettings
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.core.state import View
from cloudless.core.unit_formatting import duration
from cloudless.errors import InvalidSpec
from cloudless.rpc import codec
from cloudless.rpc.v1 import backup_pb2 as pb
from cloudless.rpc.v1 import objects_pb2


class BackupHandlers:
    """Handle the RPCs of BackupService."""

    def __init__(self, access: StateAccess, maker: BackupCreator) -> None:
        self._access = access
        self._maker = maker

    async def SaveBackup(self, request: pb.SaveBackupRequest, context: Any) -> AsyncIterator[pb.SaveBackupResponse]:
        async with self._maker.collect(prove=not request.skip_proof) as collected:
            await record_download(
                self._access, "StateDownloaded", "cluster", "downloaded the cluster state and its keys"
            )
            yield pb.SaveBackupResponse(manifest=json.dumps(collected.manifest.to_document()).encode())
            async for chunk in _iterate_in_thread(collected.content()):
                yield pb.SaveBackupResponse(content=chunk)

    async def StoreBackup(self, request: pb.StoreBackupRequest, context: Any) -> pb.StoreBackupResponse:
        backup = await self._maker.store(settings_of(self._access.view))
        return pb.StoreBackupResponse(
            header=self._access.header(),
            backup=pb.StoredBackup(
                name=backup.name,
                location=self._format_location(self._maker.target()),
                size_bytes=backup.size_bytes,
                created_at_ms=backup.manifest.created_at_ms,
                revision=backup.manifest.revision,
                verified=True,
            ),
            pruned=backup.pruned,
            copied_to=backup.copied_to,
            copy_error=backup.copy_error,
        )

    async def CopyBackup(self, request: pb.CopyBackupRequest, context: Any) -> pb.CopyBackupResponse:
        await self._maker.store_copy(request)
        return pb.CopyBackupResponse()

    async def ListBackups(self, request: pb.ListBackupsRequest, context: Any) -> pb.ListBackupsResponse:
        target = self._maker.target()
        stored_backups = await asyncio.to_thread(target.list)
        return pb.ListBackupsResponse(
            header=self._access.header(),
            backups=[_to_message(entry, self._format_location(target)) for entry in stored_backups],
            location=self._format_location(target),
            shared=target.shared,
        )

    async def FetchBackup(self, request: pb.FetchBackupRequest, context: Any) -> AsyncIterator[pb.FetchBackupResponse]:
        async for chunk in _iterate_in_thread(self._maker.target().read(request.name)):
            yield pb.FetchBackupResponse(content=chunk)

    async def PruneBackups(self, request: pb.PruneBackupsRequest, context: Any) -> pb.PruneBackupsResponse:
        target = self._maker.target()
        deleted = await self._maker.prune(settings_of(self._access.view), target, dry_run=request.dry_run)
        return pb.PruneBackupsResponse(
            header=self._access.header(), deleted=deleted, location=self._format_location(target)
        )

    async def GetBackupSchedule(
        self, request: pb.GetBackupScheduleRequest, context: Any
    ) -> pb.GetBackupScheduleResponse:
        view = await self._access.read_view(request.read, context)
        now_ms = self._access.clock.wall_ms()
        decision = plan_backup(view, now_ms)
        due_at_ms = 0 if decision.wait_s is None else now_ms + round(1000 * decision.wait_s)
        return pb.GetBackupScheduleResponse(
            header=self._access.header(),
            settings=codec.to_message(settings_of(view), objects_pb2.BackupSettings),
            status=codec.to_message(status_of(view), objects_pb2.BackupStatus),
            due_at_ms=due_at_ms,
            reason=decision.reason,
        )

    async def SetBackupSchedule(
        self, request: pb.SetBackupScheduleRequest, context: Any
    ) -> pb.SetBackupScheduleResponse:
        settings = codec.from_message(request.settings, BackupSettings)
        problems = check_settings(settings)
        if problems:
            raise InvalidSpec(problems)
        if settings.enabled:  # validate now; otherwise backups could fail for hours before anyone notices
            await self._maker.check(settings)
        key = keys.backup_settings()

        def decide(view: View) -> WriteDecision:
            if find_settings(view) == settings:
                return WriteDecision(None, {})
            event = self._access.event("BackupScheduleChanged", "cluster/backups", _describe_schedule(settings))
            change = Change(
                puts=(PutRecord(key, settings), event),
                preconditions=(Precondition(key, self._access.replica.machine.mod_revision(key)),),
                reason="update the backup schedule",
            )
            return WriteDecision(change, {})

        written = await self._access.write(
            request.options, request.settings.SerializeToString(deterministic=True), decide, context
        )
        return pb.SetBackupScheduleResponse(
            header=self._access.header(written.revision),
            settings=codec.to_message(settings, objects_pb2.BackupSettings),
        )

    def _format_location(self, target: BackupTarget) -> str:
        return target.location if target.shared else f"{self._access.own_id}:{target.location}"


def _describe_schedule(settings: BackupSettings) -> str:
    if not settings.enabled:
        return "off"
    location = settings.target or "the leader's data directory"
    verification = "tested" if settings.verify else "not tested"
    return (
        f"backups ({verification}) are written to {location} every {duration(settings.interval_s)}; retention: last "
        f"{settings.keep_last}, {settings.keep_daily} daily, {settings.keep_weekly} weekly"
    )


def _to_message(backup: StoredBackup, location: str) -> pb.StoredBackup:
    return pb.StoredBackup(
        name=backup.named.name,
        location=location,
        size_bytes=backup.size_bytes,
        created_at_ms=backup.named.created_at_ms,
        revision=backup.named.revision,
        verified=backup.verified,
    )


async def _iterate_in_thread(chunks: Iterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the chunks of a blocking iterator, reading each chunk in a worker thread."""
    try:
        while chunk := await asyncio.to_thread(next, chunks, b""):
            yield chunk
    finally:
        close = getattr(chunks, "close", None)
        if close is not None:
            await asyncio.to_thread(close)
