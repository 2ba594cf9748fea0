"""Run the restore and check commands of a snapshot. A dump can be streamed from the target into a command."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.restic.pipes import PipeWriter, Write, run_together
from cloudless.agent.backups.command_runner import STDIN_PIPE, TIMEOUT_S, CommandRequest, CommandRunner
from cloudless.agent.backups.presets import build_restore_command
from cloudless.agent.backups.restored_tree import create_empty
from cloudless.agent.state.registry_logins import to_login
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.snapshot_tags import SnapshotTags
from cloudless.core.model import TaskSpec
from cloudless.core.volumes.names import is_claim
from cloudless.errors import BackupError, BackupVerificationFailed
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb

BYTES_PER_TIMEOUT = 10**9
"""The default timeout is granted again for each such amount of data."""

Dump = Path | Callable[[Write], Awaitable[None]]
"""A downloaded file, or a function that downloads the dump."""


class SnapshotCommands:
    """The commands of one snapshot. The methods raise BackupVerificationFailed if a command fails."""

    def __init__(self, runner: CommandRunner, source: pb.SnapshotSource, tags: SnapshotTags) -> None:
        self._runner = runner
        self._source = source
        self._preset = PRESETS.get(tags.method)
        self._timeout_s = source.command_timeout_s or TIMEOUT_S * (1 + tags.size_bytes / BYTES_PER_TIMEOUT)

    async def load(self, dump: Dump, tree: Path, *, check: bool) -> None:
        """Load a dump into the new volume directory `tree`. With `check`, a preset also checks the tables."""
        source, preset = self._source, self._preset
        request = self._build_request(source.restore_command, tree)
        if preset is not None:
            command = build_restore_command(preset, request.spec.limits.memory_mb, check=check)
            request = replace(request, command=command, owns_directory=True)
        mounted = await asyncio.to_thread(create_empty, tree, is_claim=is_claim(source.volume_name))
        try:
            await self._run(request, dump, f"{preset.title} restore" if preset else "restore command")
        except BackupVerificationFailed as error:
            hint = error.hint or "to edit the dump or load it by hand, get it with `cloudless backup download`"
            raise BackupVerificationFailed(error.message, hint=hint) from error
        await asyncio.to_thread(self._require_data, mounted)

    async def check(self, command: Sequence[str], tree: Path, dump: Dump | None = None) -> None:
        await self._run(self._build_request(command, tree), dump, "check command")

    def _require_data(self, mounted: Path) -> None:
        names = (name for _, _, files in os.walk(mounted) for name in files)
        if self._preset is None and not any(names):
            raise BackupVerificationFailed(
                f"the restore command succeeded, but wrote nothing to volume {self._source.volume_name}",
                hint="the command must read the dump from stdin and write to the volume's mount path",
            )
        if self._preset is not None and self._preset.marker_file not in names:
            raise BackupVerificationFailed(
                f"the restored data directory is not in volume {self._source.volume_name}",
                hint="mount the volume at the path that it had when the backup was created",
            )

    def _build_request(self, command: Sequence[str], tree: Path) -> CommandRequest:
        source = self._source
        if not source.HasField("spec"):
            raise BackupError(
                f"cannot run the check or restore command, because no service mounts volume {source.volume_name}",
                hint="deploy the service first; the command runs with its image",
            )
        return CommandRequest(
            namespace=source.namespace,
            volume_name=source.volume_name,
            spec=codec.from_message(source.spec, TaskSpec),
            command=tuple(command),
            directory=tree,
            login=to_login(source.login) if source.HasField("login") else None,
            timeout_s=self._timeout_s,
        )

    async def _run(self, request: CommandRequest, stdin: Dump | None, subject: str) -> None:
        if stdin is not None and not isinstance(stdin, Path):
            await self._run_with_pipe(request, stdin, subject)
            return
        result = await self._runner.run(replace(request, stdin=stdin))
        try:
            result.require_success(subject)
        except BackupError as error:
            raise BackupVerificationFailed(error.message, hint=error.hint) from error

    async def _run_with_pipe(
        self, request: CommandRequest, download: Callable[[Write], Awaitable[None]], subject: str
    ) -> None:
        """The input ends only after a complete download, so the command cannot mistake a part for the whole dump."""
        path = request.directory.with_name(STDIN_PIPE)
        await asyncio.to_thread(os.mkfifo, path)
        with PipeWriter(os.open(path, os.O_RDWR)) as pipe:  # this mode does not wait for a reader

            async def consume() -> None:
                with pipe:
                    await self._run(request, path, subject)

            async def feed() -> None:
                await download(pipe.write)
                with pipe:
                    await pipe.drain()

            await run_together(consume(), feed())
