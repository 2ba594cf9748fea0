"""A log is uploaded in time, and never continued in a new repository, which would lack its earlier segments."""

import asyncio
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.coordinator.backups.wal.archiver import Archiver
from cloudless.coordinator.backups.wal.context import WalContext
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.wal.periods import list_periods
from cloudless.core.model import BackupTargetRecord
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.errors import CloudlessError
from tests.harness.virtual_time import VirtualClock, running, virtually
from tests.unit.core.backups.restores.restores import NAME, RestoreStage, build_repository, snapshot


def build_context(stage, *, is_mounted, archived_until_ms):
    stream = WalStream(id="s1", node_id=stage.volume(NAME).node_id, archived_until_ms=archived_until_ms)
    record = replace(build_repository(stage.volume(NAME), snapshot("base")), wal=WalArchive(streams=(stream,)))
    stage.cluster.put(repository_key(record), record)
    repositories = Mock(require_newest=AsyncMock())
    repositories.open.return_value = nullcontext(Mock(exists=AsyncMock(return_value=False)))
    repositories.open_path.return_value.exists = AsyncMock(return_value=is_mounted)
    dependencies = Mock(replica=stage.cluster, repositories=repositories, clock=Mock(wall_ms=lambda: 9_000))
    jobs = Mock(commit=AsyncMock(side_effect=lambda change: not stage.cluster.commit([change])))
    return WalContext(dependencies, jobs, "default", record.id)


@pytest.mark.parametrize(("is_mounted", "error", "period_count"), [(False, "disk is mounted", 1), (True, "deleted", 0)])
@virtually
async def test_a_missing_archive_ends_its_periods_only_if_the_target_is_present(is_mounted, error, period_count):
    context = build_context(RestoreStage.backed_up(), is_mounted=is_mounted, archived_until_ms=5_000)
    with pytest.raises(CloudlessError, match=error):
        await Archiver(context, AsyncMock()).upload()
    context.dependencies.repositories.initialize.assert_not_called()
    assert len(list_periods(context.view, [context.record])) == period_count
    assert bool(context.record.wal.gap) == bool(context.record.wal.streams[0].end_reason) == is_mounted


@virtually
async def test_the_first_upload_creates_no_repository_on_an_unmounted_disk():
    context = build_context(RestoreStage.backed_up(), is_mounted=False, archived_until_ms=0)
    upload = Archiver(context, AsyncMock()).upload()
    assert not await context.attempt("upload_error", upload, code_field="upload_reason_code")
    assert context.record.wal.upload_reason_code == "target-data-missing"
    context.dependencies.repositories.initialize.assert_not_called()


@virtually
async def test_the_log_is_uploaded_once_a_minute_and_as_soon_as_the_database_stops(monkeypatch):
    stage = RestoreStage.backed_up()
    context = build_context(stage, is_mounted=True, archived_until_ms=5_000)
    context.dependencies.clock = VirtualClock()
    context.dependencies.repositories.lock.return_value = asyncio.Lock()
    upload = AsyncMock()
    monkeypatch.setattr(Archiver, "upload", upload)
    monkeypatch.setattr(Archiver, "prune", AsyncMock())
    async with running(Archiver(context, Mock()).run()):
        await asyncio.sleep(71)
        assert upload.await_count == 2
        stage.scale(0)
        await asyncio.sleep(2)
        assert upload.await_count == 3
        await asyncio.sleep(50)
        assert upload.await_count == 3


@pytest.mark.parametrize(("idle_since_ms", "superseding_uploads"), [(1, 0), (0, 1)])
@virtually
async def test_a_paused_target_gets_only_the_upload_that_supersedes_a_former_leaders(
    monkeypatch, idle_since_ms, superseding_uploads
):
    stage = RestoreStage.backed_up()
    context = build_context(stage, is_mounted=True, archived_until_ms=5_000)
    context.dependencies.clock = VirtualClock()
    context.dependencies.repositories.lock.return_value = asyncio.Lock()
    upload, prune = AsyncMock(), AsyncMock()
    monkeypatch.setattr(Archiver, "upload", upload)
    monkeypatch.setattr(Archiver, "prune", prune)
    monkeypatch.setattr(Archiver, "_list_received", lambda _: [WalStream(id="s")])
    target = BackupTargetRecord(name=context.record.target, url="s3://bucket/prefix")
    stage.cluster.put(keys.backup_target(target.name), replace(target, paused_until_ms=1, idle_since_ms=idle_since_ms))
    async with running(Archiver(context, Mock(is_streaming=False)).run()):
        await asyncio.sleep(201)
        assert (upload.await_count, prune.await_count) == (superseding_uploads, 0)
        stage.cluster.put(keys.backup_target(target.name), target)
        await asyncio.sleep(2)
        assert upload.await_count == superseding_uploads + 1
