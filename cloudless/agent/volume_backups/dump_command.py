"""Run a dump command in a running task, and write its standard output to a file.

If the agent reads slowly, Docker discards the end of a command's output but still reports exit code 0. A shell thus
prints a random marker after the command, and a dump that does not end with this marker is rejected.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import aclosing, suppress
from pathlib import Path
from typing import BinaryIO

from cloudless.adapters.docker.exec_session import COMMAND_ERROR_CODES
from cloudless.adapters.volume_backups.staging_copy import OnProgress
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.agent.volume_backups.command_types import OutputTail
from cloudless.agent.volume_backups.writers import can_write, mounts_volume
from cloudless.core.model import HeldVolume, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import BackupError
from cloudless.ports import ExecRequest, Execution

WRITE_BYTES = 256 << 10


def select_task(runner: TaskRunner, volume: HeldVolume, workload: str) -> ProbeTarget:
    """Select a running task that mounts the volume. Prefer replicas to runs, then writers, ready and older tasks."""

    def rank(task: LocalTask) -> tuple[bool, bool, bool, int]:
        return bool(task.desired.run), not can_write(task.desired, volume), not task.ready, task.desired.created_at_ms

    running = (task for task in runner.tasks.values() if task.state is TaskState.RUNNING)
    task = min(
        (task for task in running if mounts_volume(task.desired, volume) and workload in ("", task.desired.workload)),
        key=rank,
        default=None,
    )
    target = runner.find_probe_target(task) if task is not None else None
    if target is None:
        raise BackupError(
            f"cannot run the dump command, because no running task mounts volume {volume.name}",
            hint=f"start workload {workload}" if workload else "start the workload",
        )
    return target


class DumpWriter:
    """Stores the output of one dump command in the new file `path`."""

    def __init__(self, path: Path, space: StagingSpace, on_progress: OnProgress) -> None:
        self._path = path
        self._space = space
        self._on_progress = on_progress
        self._stderr = OutputTail()
        self._end_marker = secrets.token_hex(16)
        self.size_bytes = 0

    async def run(self, target: ProbeTarget, command: tuple[str, ...], timeout_s: float) -> None:
        """Raises BackupError unless the command succeeds and prints something."""
        await asyncio.to_thread(self._space.require)
        wrapped = ("/bin/sh", "-c", f'(exec "$@") && printf {self._end_marker}', "sh", *command)
        request, exit_code = ExecRequest(attempt=target.request, command=wrapped), None
        with await asyncio.to_thread(self._create_file) as file, suppress(TimeoutError):
            async with asyncio.timeout(timeout_s), target.executor.exec(request) as execution:
                await self._store_output(execution, file)
                exit_code = await execution.wait()
        result = self._stderr.build_result(exit_code)
        if exit_code in COMMAND_ERROR_CODES and not result.output:
            raise BackupError(
                f"cannot start the dump command (exit code {exit_code})", hint="check that the image contains /bin/sh"
            )
        result.require_success("dump command")
        await asyncio.to_thread(self._remove_end_marker)
        if not self.size_bytes:
            raise BackupError(
                "the dump command printed nothing", hint="make the command write the dump to its standard output"
            )

    async def _store_output(self, execution: Execution, file: BinaryIO) -> None:
        pending = bytearray()
        async with aclosing(execution.output()) as chunks:
            async for chunk in chunks:
                if chunk.stream != "stdout":
                    self._stderr.add(chunk.data)
                    continue
                pending += chunk.data
                if len(pending) >= WRITE_BYTES:
                    await asyncio.to_thread(self._write, file, pending)
                    pending = bytearray()
                    self._on_progress(self.size_bytes, 0)
        await asyncio.to_thread(self._write, file, pending)

    def _remove_end_marker(self) -> None:
        self.size_bytes = max(0, self.size_bytes - len(self._end_marker))
        with self._path.open("r+b") as file:
            file.seek(self.size_bytes)
            if file.read() != self._end_marker.encode():
                raise BackupError(
                    "the output of the dump command was cut off, which can happen if the node is overloaded",
                    hint="run the backup again",
                )
            file.truncate(self.size_bytes)

    def _create_file(self) -> BinaryIO:
        self._path.parent.mkdir(mode=0o755)
        return self._path.open("xb")

    def _write(self, file: BinaryIO, data: bytearray) -> None:
        self._space.record_write(len(data))
        self.size_bytes += file.write(data)
