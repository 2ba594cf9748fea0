"""Run a check or restore command of a process workload in a sandbox (`adapters.volume_backups.sandbox`)."""

from __future__ import annotations

import asyncio
import json
import os
import signal
from contextlib import suppress
from pathlib import Path

from cloudless.adapters.process.cgroups import ControlGroups
from cloudless.adapters.process.dynamic_users import resolve_user
from cloudless.adapters.process.persistent_volumes import chown_tree
from cloudless.adapters.process.sandbox_settings import find_group
from cloudless.adapters.process.task_command import build_environment
from cloudless.adapters.volume_backups.child_process import build_command
from cloudless.adapters.volume_backups.sandbox import SandboxSpec
from cloudless.adapters.volume_backups.tree_sync import remove_tree
from cloudless.agent.state.volumes import STAGING_PREFIX, volume_path
from cloudless.agent.volume_backups.command_types import CommandRequest, CommandResult, OutputTail
from cloudless.agent.volume_backups.container_command import resolve_source
from cloudless.ports import StartRequest

READ_BYTES = 64 << 10


async def run_in_sandbox(
    groups: ControlGroups, data_dir: Path, request: CommandRequest, start: StartRequest
) -> CommandResult:
    scratch = volume_path(data_dir, f"{STAGING_PREFIX}{start.task_id}")
    try:
        spec = await asyncio.to_thread(_prepare_sandbox, groups, data_dir, scratch, start)
        return await _collect_result(await _spawn(spec, request.stdin), request.timeout_s)
    finally:
        await asyncio.to_thread(_clean_up, groups, scratch, start.task_id)


def _prepare_sandbox(groups: ControlGroups, data_dir: Path, scratch: Path, start: StartRequest) -> SandboxSpec:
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
        procs_files=list(groups.prepare(start.task_id, start.spec.limits, start.spec.requests).procs_files),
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


async def _spawn(spec: SandboxSpec, stdin: Path | None) -> asyncio.subprocess.Process:
    with open(os.memfd_create("sandbox"), "w+b") as spec_file, open(stdin or os.devnull, "rb") as input_file:
        spec_file.write(json.dumps(spec).encode())
        spec_file.flush()
        os.lseek(spec_file.fileno(), 0, os.SEEK_SET)
        return await asyncio.create_subprocess_exec(
            *build_command("sandbox"),
            str(spec_file.fileno()),
            stdin=input_file,
            stdout=asyncio.subprocess.PIPE,
            stderr=asyncio.subprocess.STDOUT,
            pass_fds=(spec_file.fileno(),),
            env={},
            start_new_session=True,
        )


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
    finally:
        if process.returncode is None:
            with suppress(ProcessLookupError):
                os.killpg(process.pid, signal.SIGKILL)  # the group includes PID 1 of the sandbox
        await process.communicate()


def _clean_up(groups: ControlGroups, scratch: Path, task_id: str) -> None:
    groups.find(task_id).remove()
    remove_tree(scratch)
