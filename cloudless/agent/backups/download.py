"""Verify and restore snapshots. Both use the same steps, so a verification proves that a restore works.

The data stays in a staging directory until it is complete and on disk. After a crash, the agent deletes that directory
when it starts.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing, asynccontextmanager, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.agent.backups.capture import VolumeCapture
from cloudless.agent.backups.command_runner import CommandRunner
from cloudless.agent.backups.operations import Connect, Progress
from cloudless.agent.backups.postgresql.replay import download_log, replay_log
from cloudless.agent.backups.postgresql.server_settings import ServerSettings
from cloudless.agent.backups.postgresql.upgrade import convert_data
from cloudless.agent.backups.restored_tree import create_empty, move_tree, require_layout
from cloudless.agent.backups.snapshot_commands import Dump, SnapshotCommands
from cloudless.agent.backups.snapshot_reader import SnapshotReader
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.state.volumes import VolumeStore
from cloudless.core.backups.volumes.presets import PRESETS, is_dump
from cloudless.core.backups.volumes.replay_result import REPLAY_ERROR
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.backups.volumes.snapshot_tags import DUMP_FILE, SnapshotTags
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.names import is_claim
from cloudless.errors import (
    BackupError,
    InsufficientDiskSpace,
    NotFound,
    TargetUnreachable,
)
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb

LOADED_SIZE_FACTOR = 2
"""The expected size of a loaded database with its indexes, relative to its dump."""


@dataclass(frozen=True, slots=True)
class _Restored:
    tree: Path
    is_claim: bool


class SnapshotDownloader:
    """Restores snapshots on this node, and keeps `reserve_mb` of disk space free."""

    def __init__(self, volumes: VolumeStore, reserve_mb: int, commands: CommandRunner, connect: Connect) -> None:
        self._volumes = volumes
        self._reserve_bytes = reserve_mb << 20
        self._commands = commands
        self._connect = connect

    async def verify(self, request: pb.VerifySnapshotRequest, progress: Progress) -> pb.RestoredSnapshot:
        source = request.source
        async with self._open_staging("verify") as staging, self._open_reader(source, staging, progress) as reader:
            if not (request.read_only or source.HasField("spec")):
                reader.start_download()
            tags = await reader.read_tags()
            if request.read_only:
                await reader.read_all(tags)
            elif request.check_command:
                await self._check(request, reader, tags, progress)
            else:
                await self._stage(source, reader, tags, progress, is_test=True)
            return pb.RestoredSnapshot(file_count=tags.file_count, size_bytes=tags.size_bytes)

    async def restore(self, request: pb.RestoreSnapshotRequest, progress: Progress) -> pb.RestoredSnapshot:
        source, volume = request.source, codec.from_message(request.volume, HeldVolume)
        if self._volumes.has(volume.id):
            return pb.RestoredSnapshot()
        async with self._open_staging(volume.id) as staging:
            with self._volumes.reserve(), _advise_on_full_disk():
                async with self._open_reader(source, staging, progress) as reader:
                    if not source.HasField("spec"):
                        reader.start_download()
                    tags = await reader.read_tags()
                    if is_dump(tags.method) and not (request.allow_dump_file or _can_load(source, tags)):
                        raise _build_load_error(tags)
                    restored = await self._stage(source, reader, tags, progress, is_test=False)
            await run_to_completion(self._install(volume, restored, staging.with_name(f"{staging.name}.complete")))
            return pb.RestoredSnapshot(file_count=tags.file_count, size_bytes=tags.size_bytes)

    async def upgrade(
        self, request: pb.UpgradeDataRequest, capture: VolumeCapture, servers: ServerSettings, progress: Progress
    ) -> pb.UpgradeDataResponse.Result:
        volume, programs = codec.from_message(request.volume, HeldVolume), self._commands.programs
        if self._volumes.has(volume.id):
            return pb.UpgradeDataResponse.Result()
        await programs.fetch(request.new_image)
        settings = await servers.read(request.source_id, request.upgrade.workload, is_rehearsal=request.is_rehearsal)
        started_s = time.monotonic()
        async with self._open_staging(volume.id) as staging:
            with self._volumes.reserve():
                async with capture.copy([request.source_id], request.freeze_timeout_s) as captured:
                    copy, space = captured.volumes[request.source_id].path, StagingSpace(staging, self._reserve_bytes)
                    tree = await convert_data(programs, request, settings, copy, space, progress)
            converted = _Restored(tree, is_claim(volume.name))
            if not request.is_rehearsal:
                await run_to_completion(self._install(volume, converted, staging.with_name(f"{staging.name}.complete")))
        return pb.UpgradeDataResponse.Result(duration_s=time.monotonic() - started_s)

    @asynccontextmanager
    async def _open_staging(self, name: str) -> AsyncIterator[Path]:
        staging = await asyncio.to_thread(self._volumes.start_copy, name)
        try:
            yield staging
        finally:
            await run_to_completion(_remove(staging))

    @asynccontextmanager
    async def _open_reader(
        self, source: pb.SnapshotSource, staging: Path, progress: Progress
    ) -> AsyncIterator[SnapshotReader]:
        async with self._connect(codec.from_message(source.repository, RepositoryAccess)) as access:
            repository, space = Repository(access, work_dir=staging), StagingSpace(staging, self._reserve_bytes)
            async with aclosing(SnapshotReader(repository, source.snapshot_id, space, progress)) as reader:
                yield reader

    async def _stage(
        self,
        source: pb.SnapshotSource,
        reader: SnapshotReader,
        tags: SnapshotTags,
        progress: Progress,
        *,
        is_test: bool,
    ) -> _Restored:
        if not _can_load(source, tags):
            restored = await _download(reader, tags)
            if source.HasField("wal"):
                progress.update("replaying")
                await self._replay(source.wal, restored.tree, reader.space)
            return restored
        if is_test:  # The size is only an estimate, which must not prevent a real restore.
            await asyncio.to_thread(reader.space.require, min(tags.disk_bytes, LOADED_SIZE_FACTOR * tags.size_bytes))
        loaded = _Restored(reader.space.path / "loaded", is_claim(source.volume_name))
        dump = await _open_dump(reader, tags, "loading")
        progress.update("loading", progress.done_bytes, tags.size_bytes)
        await SnapshotCommands(self._commands, source, tags).load(dump, loaded.tree, check=is_test)
        return loaded

    async def _replay(self, wal: pb.ArchivedWal, tree: Path, space: StagingSpace) -> None:
        connection = self._connect(codec.from_message(wal.repository, RepositoryAccess))
        async with abort_if_disk_fills(space), connection as access:
            try:
                segments = await download_log(Repository(access, work_dir=space.path), wal, space.path)
                await replay_log(self._commands.programs, wal.image, tree, segments, wal.until_ms, wal.excluded_us)
            except (TargetUnreachable, InsufficientDiskSpace):
                raise
            except (BackupError, NotFound) as error:  # A more specific type would refer to the base backup.
                hint = (
                    "select an earlier time, or restore a backup without its later commits with `backup restore --id`"
                )
                raise BackupError(f"{REPLAY_ERROR}: {error.message}", hint=hint) from error

    async def _check(
        self, request: pb.VerifySnapshotRequest, reader: SnapshotReader, tags: SnapshotTags, progress: Progress
    ) -> None:
        source, tree, dump = request.source, reader.space.path / "checked", None
        to_claim = is_claim(source.volume_name)
        if is_dump(tags.method) and not _can_load(source, tags):
            dump = await _open_dump(reader, tags, "checking")
            await asyncio.to_thread(create_empty, tree, is_claim=to_claim)
        else:
            restored = await self._stage(source, reader, tags, progress, is_test=True)
            await asyncio.to_thread(move_tree, restored.tree, tree, from_claim=restored.is_claim, to_claim=to_claim)
        progress.update("checking")
        await SnapshotCommands(self._commands, source, tags).check(request.check_command, tree, dump)

    async def _install(self, volume: HeldVolume, restored: _Restored, tree: Path) -> None:
        try:
            to_claim = is_claim(volume.name)
            await asyncio.to_thread(move_tree, restored.tree, tree, from_claim=restored.is_claim, to_claim=to_claim)
            await asyncio.to_thread(sync_filesystem, tree.parent)
            await self._volumes.import_volume(volume, tree)
        finally:
            await _remove(tree)


@contextmanager
def _advise_on_full_disk() -> Iterator[None]:
    try:
        yield
    except InsufficientDiskSpace as error:
        alternatives = "restore to another node with `--node`, or fetch single files with `cloudless backup download`"
        raise InsufficientDiskSpace(error.message, hint=f"{error.hint}, {alternatives}") from error


def _can_load(source: pb.SnapshotSource, tags: SnapshotTags) -> bool:
    if tags.method in PRESETS:
        return source.HasField("spec")
    return is_dump(tags.method) and bool(source.restore_command)


def _build_load_error(tags: SnapshotTags) -> BackupError:
    cause, fix = "no restore command is configured", "set --restore-command in `backup enable`"
    if tags.method in PRESETS:
        cause, fix = "no service is available to load it", "deploy the database's service"
    return BackupError(
        f"the backup of volume {tags.volume_name} is a dump, and {cause}",
        hint=f"{fix}, or restore the dump as a file with --as",
    )


async def _download(reader: SnapshotReader, tags: SnapshotTags) -> _Restored:
    restored = _Restored(await reader.download(tags), is_claim(tags.volume_name) and not is_dump(tags.method))
    await asyncio.to_thread(require_layout, restored.tree, is_claim=restored.is_claim)
    return restored


async def _open_dump(reader: SnapshotReader, tags: SnapshotTags, phase: str) -> Dump:
    """A user's command gets a file if there is space, because it may seek in its input or read it twice."""
    if tags.method not in PRESETS and await reader.has_space((1 + LOADED_SIZE_FACTOR) * tags.size_bytes):
        return (await _download(reader, tags)).tree / DUMP_FILE
    return partial(reader.stream_dump, tags, phase)


async def _remove(staging: Path) -> None:
    try:
        await asyncio.to_thread(remove_tree, staging)
    except OSError as error:
        logger.warning("cannot delete the staging directory {}: {}", staging, error)
