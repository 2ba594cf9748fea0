"""Verify and restore snapshots. Both use the same steps, so a verification proves that a restore works.

The data stays in a staging directory until it is complete and on disk. After a crash, the agent deletes that directory
when it starts.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator, Awaitable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.restic.repository import Repository
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.adapters.volume_backups.tree_sync import COPY_NAME, remove_tree
from cloudless.agent.state.registry_logins import to_login
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.volume_backups.capture import DUMP_FILE
from cloudless.agent.volume_backups.command_runner import CommandRequest, CommandResult, CommandRunner
from cloudless.agent.volume_backups.operations import Connect, Progress
from cloudless.agent.volume_backups.restored_tree import create_empty, move_tree, require_layout
from cloudless.agent.volume_backups.space_monitor import abort_if_disk_fills
from cloudless.core.model import HeldVolume, TaskSpec
from cloudless.core.volume_backups.repository_access import RepositoryAccess
from cloudless.core.volume_backups.snapshot_tags import DUMP_METHOD, SnapshotTags, require_complete
from cloudless.core.volumes.names import is_claim
from cloudless.errors import BackupError, BackupVerificationFailed
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb


@dataclass(frozen=True, slots=True, kw_only=True)
class _Restored:
    """The staged data. If `is_dump` is set, `tree` contains only the dump file."""

    tree: Path
    is_claim: bool
    is_dump: bool
    contents: pb.RestoredSnapshot


class SnapshotDownloader:
    """Restores snapshots on this node, and keeps `reserve_mb` of disk space free."""

    def __init__(self, volumes: VolumeStore, reserve_mb: int, commands: CommandRunner, connect: Connect) -> None:
        self._volumes = volumes
        self._reserve_bytes = reserve_mb << 20
        self._commands = commands
        self._connect = connect

    async def verify(self, request: pb.VerifySnapshotRequest, progress: Progress) -> pb.RestoredSnapshot:
        async with self._open_staging("verify") as staging:
            restored = await self._stage(request.source, staging, progress, allow_dump_file=True)
            if request.check_command:
                progress.update("checking")
                await self._check(request, restored, staging / "checked")
            return restored.contents

    async def restore(self, request: pb.RestoreSnapshotRequest, progress: Progress) -> pb.RestoredSnapshot:
        volume = codec.from_message(request.volume, HeldVolume)
        if self._volumes.has(volume.id):
            return pb.RestoredSnapshot()
        async with self._open_staging(volume.id) as staging:
            with self._volumes.reserve():
                restored = await self._stage(request.source, staging, progress, allow_dump_file=request.allow_dump_file)
            await _finish(self._install(volume, restored, staging.with_name(f"{staging.name}.complete")))
            return restored.contents

    @asynccontextmanager
    async def _open_staging(self, name: str) -> AsyncIterator[Path]:
        staging = await asyncio.to_thread(self._volumes.start_copy, name)
        try:
            yield staging
        finally:
            await _finish(_remove(staging))

    async def _stage(
        self, source: pb.SnapshotSource, staging: Path, progress: Progress, *, allow_dump_file: bool
    ) -> _Restored:
        tags = await self._download(
            source, staging, progress, allow_dump=allow_dump_file or bool(source.restore_command)
        )
        is_dump = tags.method == DUMP_METHOD
        restored = _Restored(
            tree=staging / "snapshot" / COPY_NAME,
            is_claim=is_claim(tags.volume_name) and not is_dump,
            is_dump=is_dump,
            contents=pb.RestoredSnapshot(file_count=tags.file_count, size_bytes=tags.size_bytes),
        )
        await asyncio.to_thread(require_layout, restored.tree, is_claim=restored.is_claim)
        if is_dump and source.restore_command:
            progress.update("loading")
            return await self._load_dump(source, restored, staging / "loaded")
        return restored

    async def _download(
        self, source: pb.SnapshotSource, staging: Path, progress: Progress, *, allow_dump: bool
    ) -> SnapshotTags:
        """Download a snapshot. Its tags and size are checked while the download is still opening the repository."""
        space = StagingSpace(staging, self._reserve_bytes)
        await asyncio.to_thread(space.require)

        def report(done_bytes: int) -> None:
            progress.update("downloading", done_bytes, progress.total_bytes)

        connection = self._connect(codec.from_message(source.repository, RepositoryAccess))
        async with connection as access, abort_if_disk_fills(space):
            repository = Repository(access, work_dir=staging)
            download = asyncio.create_task(repository.restore(source.snapshot_id, staging / "snapshot", report))
            try:
                tags = require_complete(await repository.get_snapshot(source.snapshot_id))
                if tags.method == DUMP_METHOD and not allow_dump:
                    raise BackupError(
                        f"the backup of volume {tags.volume_name} is a dump, and no restore command is configured",
                        hint="set --restore-command in `backup enable`, or restore the dump as a file with --as",
                    )
                await asyncio.to_thread(space.require, max(0, tags.disk_bytes - progress.done_bytes))
                progress.update("downloading", progress.done_bytes, tags.size_bytes)
                await download
                report(tags.size_bytes)
                return tags
            finally:
                download.cancel()
                await asyncio.gather(download, return_exceptions=True)

    async def _load_dump(self, source: pb.SnapshotSource, dump: _Restored, tree: Path) -> _Restored:
        loaded = replace(dump, tree=tree, is_claim=is_claim(source.volume_name), is_dump=False)
        mounted = await asyncio.to_thread(create_empty, tree, is_claim=loaded.is_claim)
        result = await self._run_command(source, source.restore_command, tree, dump.tree / DUMP_FILE)
        _require_success(result, "restore command")
        if not await asyncio.to_thread(lambda: any(files for _, _, files in os.walk(mounted))):
            raise BackupVerificationFailed(
                f"the restore command succeeded, but wrote nothing to volume {source.volume_name}",
                hint="the command must read the dump from stdin and write to the volume's mount path",
            )
        return loaded

    async def _check(self, request: pb.VerifySnapshotRequest, restored: _Restored, tree: Path) -> None:
        to_claim = is_claim(request.source.volume_name)
        if restored.is_dump:
            await asyncio.to_thread(create_empty, tree, is_claim=to_claim)
        else:
            await asyncio.to_thread(move_tree, restored.tree, tree, from_claim=restored.is_claim, to_claim=to_claim)
        stdin = restored.tree / DUMP_FILE if restored.is_dump else None
        result = await self._run_command(request.source, request.check_command, tree, stdin)
        _require_success(result, "check command")

    async def _run_command(
        self, source: pb.SnapshotSource, command: Sequence[str], tree: Path, stdin: Path | None
    ) -> CommandResult:
        if not source.HasField("spec"):
            raise BackupError(
                f"cannot run the check or restore command, because no workload mounts volume {source.volume_name}",
                hint="deploy the workload first; the command runs with its image",
            )
        request = CommandRequest(
            namespace=source.namespace,
            volume_name=source.volume_name,
            spec=codec.from_message(source.spec, TaskSpec),
            command=tuple(command),
            directory=tree,
            stdin=stdin,
            login=to_login(source.login) if source.HasField("login") else None,
            timeout_s=source.command_timeout_s,
        )
        return await self._commands.run(request)

    async def _install(self, volume: HeldVolume, restored: _Restored, tree: Path) -> None:
        try:
            to_claim = is_claim(volume.name)
            await asyncio.to_thread(move_tree, restored.tree, tree, from_claim=restored.is_claim, to_claim=to_claim)
            await asyncio.to_thread(sync_filesystem, tree.parent)
            await self._volumes.import_volume(volume, tree)
        finally:
            await _remove(tree)


def _require_success(result: CommandResult, subject: str) -> None:
    try:
        result.require_success(subject)
    except BackupError as error:
        raise BackupVerificationFailed(error.message, hint=error.hint) from error


async def _remove(staging: Path) -> None:
    try:
        await asyncio.to_thread(remove_tree, staging)
    except OSError as error:
        logger.warning("cannot delete the staging directory {}: {}", staging, error)


async def _finish(step: Awaitable[None]) -> None:
    """Complete a step even if the operation is canceled, because cancellation would not stop the step's threads."""
    task = asyncio.ensure_future(step)
    try:
        await asyncio.shield(task)
    finally:
        await asyncio.wait({task})
