"""Run a check or restore command on a private directory, in the environment of the volume's workload.

The command gets the workload's image, user, plain environment variables and limits. These settings are copied from an
allowlist, so the command never has a network, secrets, host paths, devices, added privileges or other volumes.

After a crash of the agent, the command's container is removed as an orphan. The sandbox of a process workload exits
with the agent.
"""

from __future__ import annotations

import asyncio
import secrets
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.process import ProcessExecutor
from cloudless.adapters.volume_backups.staging_space import StagingSpace
from cloudless.agent.backups.command_types import CommandRequest, CommandResult
from cloudless.agent.backups.container_command import run_in_container
from cloudless.agent.backups.postgresql.programs import ProgramRunner
from cloudless.agent.backups.process_command import run_in_sandbox
from cloudless.agent.backups.space_monitor import abort_if_disk_fills
from cloudless.agent.state.volumes import CLAIM_DATA, EMPTY_MODE
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import ContainerSettings, ImagePullPolicy, SecurityContext, TaskSpec, Volume
from cloudless.core.model.container import OOM_SCORE_MAX
from cloudless.core.tasks.environment import find_unknown_port
from cloudless.core.volumes.mounts import list_mounts
from cloudless.core.volumes.names import IMAGE_VOLUME, is_claim, parse_name
from cloudless.errors import BackupError
from cloudless.ports import StartRequest

__all__ = ["STDIN_PIPE", "TIMEOUT_S", "CommandRequest", "CommandResult", "CommandRunner"]

TIMEOUT_S = 3600.0
STDIN_PIPE = "stdin"
"""The name of the pipe that the agent feeds. A pipe from a snapshot has no writer, and would block forever."""


class CommandRunner:
    """Runs commands through the executors of this node."""

    def __init__(self, data_dir: Path, disk_reserve_mb: int, runner: TaskRunner) -> None:
        self._data_dir = data_dir.absolute()
        self._reserve_bytes = disk_reserve_mb << 20
        self._runner = runner
        self.programs = ProgramRunner(runner)

    async def run(self, request: CommandRequest) -> CommandResult:
        """Run the command, and stop all its processes before returning. Raises CloudlessError if it cannot be run."""
        if not request.command or not request.command[0] or any("\0" in word for word in request.command):
            raise BackupError("the command is empty or contains a NUL character")
        request = replace(request, directory=request.directory.absolute(), timeout_s=request.timeout_s or TIMEOUT_S)
        try:
            start = _build_start_request(request, await asyncio.to_thread(_prepare_files, request))
            async with abort_if_disk_fills(StagingSpace(request.directory, self._reserve_bytes)):
                return await self._run(request, start)
        except OSError as error:
            raise BackupError(f"cannot run the command for volume {request.volume_name}: {error}") from error

    async def _run(self, request: CommandRequest, start: StartRequest) -> CommandResult:
        name = request.spec.executor.value
        executor = next((executor for executor in self._runner.executors if executor.name == name), None)
        if isinstance(executor, DockerExecutor):
            return await run_in_container(executor, request, start)
        if isinstance(executor, ProcessExecutor):
            return await run_in_sandbox(executor.groups, self._data_dir, request, start)
        raise BackupError(
            f"cannot run the command for volume {request.volume_name}: the node's {name} executor is not available",
            hint="check that Docker is running on the node",
        )


def _prepare_files(request: CommandRequest) -> Path:
    """Return the directory that tasks would mount. Restored files are untrusted, so symlinks are rejected."""
    top = request.directory / CLAIM_DATA if is_claim(request.volume_name) else request.directory
    if top.is_symlink() or (request.stdin and not _is_file_or_pipe(request.stdin)):
        raise BackupError(f"the backup of volume {request.volume_name} does not contain the expected files")
    top.mkdir(mode=EMPTY_MODE, exist_ok=True)
    if request.stdin is not None:
        request.stdin.chmod(0o444)  # the command may run as any user
    return top


def _is_file_or_pipe(path: Path) -> bool:
    return not path.is_symlink() and (path.is_file() or (path.name == STDIN_PIPE and path.is_fifo()))


def _build_start_request(request: CommandRequest, top: Path) -> StartRequest:
    spec = _restrict_spec(request.spec, _select_mounts(request))
    return StartRequest(
        task_id=f"backup-command-{secrets.token_hex(6)}",
        attempt=1,
        spec=replace(spec, command=tuple(request.command)),
        labels={"namespace": request.namespace},
        volumes={mount.name: top for mount in spec.volumes},
        login=request.login,
    )


def _select_mounts(request: CommandRequest) -> tuple[Volume, ...]:
    """Return the workload's mounts of the volume. An image volume has none, because the image declares its paths."""
    name = parse_name(request.volume_name)
    mounts = tuple(
        Volume(name=m.name, mount_path=m.mount_path, sub_path=m.sub_path, no_copy=m.no_copy, persistent=True)
        for m in list_mounts(request.spec, request.volume_name)
    )
    if not mounts and not (name is not None and name.volume == IMAGE_VOLUME):
        raise BackupError(
            f"cannot run the command, because the service no longer mounts volume {request.volume_name}",
            hint="add the volume to the service again",
        )
    return mounts


def _restrict_spec(spec: TaskSpec, mounts: tuple[Volume, ...]) -> TaskSpec:
    security = spec.security_context
    always_pulls = spec.image_pull_policy is ImagePullPolicy.ALWAYS
    return TaskSpec(
        executor=spec.executor,
        image=spec.image,
        image_digest=spec.image_digest,
        image_pull_policy=ImagePullPolicy.IF_NOT_PRESENT if always_pulls else spec.image_pull_policy,
        env={name: value for name, value in spec.env.items() if not find_unknown_port(value, ())},
        working_dir=spec.working_dir,
        limits=spec.limits,
        volumes=mounts,
        container=ContainerSettings(
            no_network=True, no_healthcheck=True, shm_mb=spec.container.shm_mb, oom_score_adj=OOM_SCORE_MAX
        ),
        security_context=SecurityContext(
            run_as_user=security.run_as_user,
            run_as_user_name=security.run_as_user_name,
            run_as_group=security.run_as_group,
            run_as_group_name=security.run_as_group_name,
            run_as_non_root=security.run_as_non_root,
            supplemental_groups=security.supplemental_groups,
        ),
    )
