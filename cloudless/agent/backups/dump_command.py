"""Run a dump command in a running task, and pass on its standard output.

If the agent reads slowly, Docker discards the end of a command's output but still reports exit code 0. A shell thus
prints a random marker after the command, and a dump that does not end with this marker is rejected.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import aclosing, suppress

from cloudless.adapters.docker.exec_session import COMMAND_ERROR_CODES
from cloudless.adapters.restic.pipes import Write
from cloudless.agent.backups.command_types import OutputTail
from cloudless.agent.backups.writers import can_write, mounts_volume
from cloudless.agent.tasks.probes import ProbeTarget
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import HeldVolume, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import BackupError
from cloudless.ports import ExecRequest, Execution

WRITE_BYTES = 256 << 10


def select_task(
    runner: TaskRunner, volume: HeldVolume, workload: str, action: str = "run the dump command"
) -> ProbeTarget:
    """Select a running task that mounts the volume. Prefer replicas to runs, then writers, ready and older tasks."""

    def rank(task: LocalTask) -> tuple[bool, bool, bool, int]:
        return bool(task.desired.run), not can_write(task.desired, volume), not task.ready, task.desired.created_at_ms

    running = (task for task in runner.tasks.values() if task.state is TaskState.RUNNING)
    task = min(
        (task for task in running if mounts_volume(task.desired, volume) and workload in ("", task.desired.workload)),
        key=rank,
        default=None,
    )
    target = runner.starter.find_probe_target(task) if task is not None else None
    if target is None:
        raise BackupError(
            f"cannot {action}, because no running container mounts volume {volume.name}",
            hint=f"start service {workload}" if workload else "start the service",
        )
    return target


async def run_dump(target: ProbeTarget, command: tuple[str, ...], timeout_s: float, write: Write) -> None:
    """Raises BackupError unless the command succeeds and prints something."""
    output = _DumpOutput(write)
    wrapped = ("/bin/sh", "-c", f'(exec "$@") && printf {output.end_marker}', "sh", *command)
    request, exit_code = ExecRequest(attempt=target.request, command=wrapped), None
    with suppress(TimeoutError):
        async with asyncio.timeout(timeout_s), target.executor.exec(request) as execution:
            await output.read(execution)
            exit_code = await execution.wait()
    result = output.stderr.build_result(exit_code)
    if exit_code in COMMAND_ERROR_CODES and not result.output:
        raise BackupError(
            f"cannot start the dump command (exit code {exit_code})", hint="check that the image contains /bin/sh"
        )
    result.require_success("dump command")
    await output.finish()


class _DumpOutput:
    """Forwards stdout in large blocks, and withholds the bytes that may be the end marker."""

    def __init__(self, write: Write) -> None:
        self._write = write
        self._pending = bytearray()
        self._is_empty = True
        self.end_marker = secrets.token_hex(16)
        self.stderr = OutputTail()

    async def read(self, execution: Execution) -> None:
        async with aclosing(execution.output()) as chunks:
            async for chunk in chunks:
                if chunk.stream != "stdout":
                    self.stderr.add(chunk.data)
                    continue
                self._pending += chunk.data
                if len(self._pending) >= WRITE_BYTES:
                    await self._flush()

    async def finish(self) -> None:
        if not self._pending.endswith(self.end_marker.encode()):
            raise BackupError(
                "the output of the dump command was cut off, which can happen if the node is overloaded",
                hint="run the backup again",
            )
        await self._flush()
        if self._is_empty:
            raise BackupError(
                "the dump command printed nothing", hint="make the command write the dump to its standard output"
            )

    async def _flush(self) -> None:
        if data := bytes(self._pending[: -len(self.end_marker)]):
            del self._pending[: len(data)]
            self._is_empty = False
            await self._write(data)
