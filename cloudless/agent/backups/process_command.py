"""Run a check or restore command of a process workload in a sandbox (`adapters.volume_backups.sandbox`)."""

from __future__ import annotations

import asyncio
import json
import os
import signal
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

from cloudless.adapters.host.descriptors import create_memfd
from cloudless.adapters.process.cgroups import ControlGroups
from cloudless.adapters.process.dynamic_users import resolve_user
from cloudless.adapters.process.persistent_volumes import chown_tree
from cloudless.adapters.process.sandbox_settings import find_group
from cloudless.adapters.process.task_command import build_environment
from cloudless.adapters.volume_backups.child_process import build_command
from cloudless.adapters.volume_backups.sandbox import SETUP_FAILED, SandboxSpec
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.agent.backups.command_types import CommandRequest, CommandResult, OutputTail
from cloudless.agent.backups.container_command import resolve_source
from cloudless.agent.state.volumes import STAGING_PREFIX, volume_path
from cloudless.errors import BackupError
from cloudless.ports import StartRequest

READ_BYTES = 64 << 10


async def run_in_sandbox(
    groups: ControlGroups, data_dir: Path, request: CommandRequest, start: StartRequest
) -> CommandResult:
    scratch = volume_path(data_dir, f"{STAGING_PREFIX}{start.task_id}")
    try:
        spec = await asyncio.to_thread(_prepare_sandbox, data_dir, scratch, start)
        async with _spawn(request.stdin) as (process, control):
            await asyncio.to_thread(groups.attach, start.task_id, process.pid, start.spec.limits, start.spec.requests)
            loop = asyncio.get_running_loop()
            await loop.sock_sendall(control, json.dumps(spec).encode() + b"\n")
            result = await _collect_result(process, request.timeout_s)
            if result.exit_code == SETUP_FAILED and (reason := await loop.sock_recv(control, READ_BYTES)):
                raise BackupError(f"cannot set up the sandbox for volume {request.volume_name}: {reason.decode()}")
            return result
    finally:
        await asyncio.to_thread(_clean_up, groups, scratch, start.task_id)


def _prepare_sandbox(data_dir: Path, scratch: Path, start: StartRequest) -> SandboxSpec:
    for path in (scratch.parent, scratch, scratch / "root", scratch / "home"):
        path.mkdir(mode=0o700, exist_ok=True)
    (scratch / "home").chmod(0o1777)
    user, group = _assign_user(start, scratch)
    mounts = {m.mount_path: str(resolve_source(start.volumes[m.name], m.sub_path)) for m in start.spec.volumes}
    return SandboxSpec(
        agent_pid=os.getpid(),
        root=str(scratch / "root"),
        mounts={"/tmp": str(scratch / "home"), **mounts},
        hidden=[str(scratch.parent.resolve()), str(data_dir.resolve())],
        user=user,
        group=group,
        argv=list(start.spec.command),
        env={**build_environment(start, scratch), "HOME": "/tmp", "TMPDIR": "/tmp"},
        working_dir=start.spec.working_dir,
    )


def _assign_user(start: StartRequest, scratch: Path) -> tuple[int, int]:
    """Return the UID and the GID of the command, and make them the owner of the data.

    A dynamic user gets a new UID, because a task of another namespace may have the UID that owns the restored files.
    """
    security = resolve_user(start.spec.security_context, scratch, {})
    user, group = security.run_as_user or 0, find_group(security) or 0
    for top in set(start.volumes.values()):
        if user and top.stat().st_uid != user:
            chown_tree(top, user, group)
    return user, group


@asynccontextmanager
async def _spawn(stdin: Path | None) -> AsyncIterator[tuple[asyncio.subprocess.Process, socket.socket]]:
    """Yield a sandbox process that waits for its spec, and its control socket. Kill the sandbox afterwards."""
    control, remote = socket.socketpair()
    control.setblocking(False)
    with control:
        # With the node's /dev/null as the input, `chown /dev/stdin` would change that device for the whole node.
        with remote, open(stdin or create_memfd("stdin"), "rb") as input_file:
            process = await asyncio.create_subprocess_exec(
                *build_command("sandbox"),
                str(remote.fileno()),
                stdin=input_file,
                stdout=asyncio.subprocess.PIPE,
                stderr=asyncio.subprocess.STDOUT,
                pass_fds=(remote.fileno(),),
                env={},
                start_new_session=True,
            )
        try:
            yield process, control
        finally:
            if process.returncode is None:
                with suppress(ProcessLookupError):
                    os.killpg(process.pid, signal.SIGKILL)  # the group includes PID 1 of the sandbox
            await process.communicate()


async def _collect_result(process: asyncio.subprocess.Process, timeout_s: float) -> CommandResult:
    assert process.stdout is not None
    output = OutputTail()
    try:
        async with asyncio.timeout(timeout_s):
            while data := await process.stdout.read(READ_BYTES):
                output.add(data)
            code = await process.wait()
        return output.build_result(code if code >= 0 else 128 - code)
    except TimeoutError:
        return output.build_result(None)


def _clean_up(groups: ControlGroups, scratch: Path, task_id: str) -> None:
    groups.find(task_id).remove()
    remove_tree(scratch)
