"""Run a check or restore command in a temporary container.

The Docker executor runs the container like a task. After a crash, the next agent therefore removes it as an orphan.
"""

from __future__ import annotations

import asyncio
import os
import shutil
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import aclosing, suppress
from dataclasses import replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.host import tree_copy
from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.agent.backups.command_types import CommandRequest, CommandResult, OutputTail
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.state.volumes import STAGING_PREFIX
from cloudless.core.model import Volume
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount, is_mounted
from cloudless.core.volumes.image_volumes import build_subdirectory_name
from cloudless.errors import ExecutorError, NotFound
from cloudless.ports import LogQuery, StartRequest

STDIN_PATH = "/.cloudless-stdin"
OUTPUT_LINES_MAX = 100
REMOVE_TIMEOUT_S = 60.0
EXIT_POLL_S = 0.5


async def run_in_container(executor: DockerExecutor, request: CommandRequest, start: StartRequest) -> CommandResult:
    return await run_container(
        executor, start, _ContainerMounts(executor, request, start).build_request, request.timeout_s
    )


async def run_container(
    executor: DockerExecutor,
    start: StartRequest,
    add_mounts: Callable[[], Awaitable[StartRequest]],
    timeout_s: float | None,
) -> CommandResult:
    """`add_mounts` completes the request once the node has the image."""
    await executor.prepare(start)
    try:
        start = await add_mounts()
        await _start(executor, start)
        exit_code, output = None, OutputTail()
        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                instance = await executor.wait(start.task_id, start.attempt)
            exit_code = 128 + instance.signal if instance.signal else instance.exit_code
        async with aclosing(executor.read_logs(start.task_id, LogQuery(tail_lines=OUTPUT_LINES_MAX))) as chunks:
            async for chunk in chunks:
                output.add(chunk.data)
        return output.build_result(exit_code)
    finally:
        await asyncio.shield(_remove(executor, start))


async def _start(executor: DockerExecutor, start: StartRequest) -> None:
    """Finish the start even if the caller is canceled. Docker could otherwise start the container after the cleanup."""
    starting = asyncio.create_task(executor.start(start))
    try:
        await asyncio.shield(starting)
    finally:
        await asyncio.wait((starting,))


async def _remove(executor: DockerExecutor, start: StartRequest) -> None:
    try:
        async with asyncio.timeout(REMOVE_TIMEOUT_S):
            with suppress(NotFound):
                await _kill(executor, start)
            await executor.remove(start.task_id)
    except (ExecutorError, TimeoutError) as error:
        logger.warning("cannot remove the container of {} until the agent restarts: {!r}", start.task_id, error)


async def _kill(executor: DockerExecutor, start: StartRequest) -> None:
    """Repeat the stop and the wait, because an agent's shutdown cancels the pending stops and ends Docker's events."""
    while True:
        await executor.stop(start.task_id, start.attempt, grace_s=0)
        with suppress(TimeoutError):
            async with asyncio.timeout(EXIT_POLL_S):
                await executor.wait(start.task_id, start.attempt)
                return


class _ContainerMounts:
    """Mounts the directory at the same paths as in a task, including the `VOLUME` paths of the image."""

    def __init__(self, executor: DockerExecutor, request: CommandRequest, start: StartRequest) -> None:
        self._docker = executor.anonymous_volumes
        self._request = request
        self._start = start
        self._mounts: list[Volume] = []
        self._sources: dict[str, Path] = {}

    async def build_request(self) -> StartRequest:
        start, command = self._start, self._start.spec.command
        for mount in start.spec.volumes:
            from_image = not (mount.no_copy or mount.sub_path)
            await self._add_directory(mount.mount_path, start.volumes[mount.name], mount.sub_path, from_image)
        for path in await self._docker.list_declared_paths(start):
            if not is_mounted(start.spec, path):
                await self._add_declared_path(path)
        if self._request.stdin is not None:
            self._add(STDIN_PATH, self._request.stdin.absolute(), read_only=True)
            command = ("/bin/sh", "-c", f'exec "$@" <{STDIN_PATH}', "sh", *command)
        spec = replace(start.spec, command=command, volumes=tuple(self._mounts))
        return replace(start, spec=spec, volumes={}, sources=self._sources)

    async def _add_declared_path(self, path: str) -> None:
        """Without a mount at this path, Docker would hide the data behind an anonymous volume."""
        original = self._request.spec
        is_image_volume = not self._start.spec.volumes
        cover = find_enclosing_mount(original, path) or find_enclosing_mount(self._start.spec, path)
        if cover is not None and cover.volume.name in self._start.volumes:
            await self._add_directory(path, self._start.volumes[cover.volume.name], cover.path, from_image=True)
        elif is_image_volume and cover is None and not is_mounted(original, path):
            await self._add_directory(path, self._request.directory, build_subdirectory_name(path), from_image=True)
        else:
            self._add(path, None)

    async def _add_directory(self, mount_path: str, top: Path, path: str, from_image: bool) -> None:
        # A new volume for a dump is initialized like any other. A check must not mistake image files for restored data.
        if from_image and self._request.stdin is not None and await asyncio.to_thread(tree_copy.is_empty, top, path):
            await self._fill_from_image(mount_path, top, path)
        source, security = await asyncio.to_thread(resolve_source, top, path), self._start.spec.security_context
        if self._request.owns_directory and security.run_as_user:
            with suppress(PermissionError):  # the agent does not run as root
                await asyncio.to_thread(os.chown, source, security.run_as_user, security.run_as_group or -1)
        self._add(mount_path, source)

    async def _fill_from_image(self, mount_path: str, top: Path, path: str) -> None:
        parent = self._request.directory.parent
        staging = Path(await asyncio.to_thread(tempfile.mkdtemp, prefix=STAGING_PREFIX, dir=parent))
        try:
            await self._docker.fill(self._start, Volume(name="image", mount_path=mount_path), staging / "image")
            await asyncio.to_thread(tree_copy.install, staging / "image", top, path)
        finally:
            await run_to_completion(asyncio.to_thread(shutil.rmtree, staging, ignore_errors=True))

    def _add(self, mount_path: str, source: Path | None, *, read_only: bool = False) -> None:
        """A mount without a source is a temporary Docker volume."""
        name = f"mount-{len(self._mounts)}"
        self._mounts.append(Volume(name=name, mount_path=mount_path, read_only=read_only))
        if source is not None:
            self._sources[name] = source


def resolve_source(top: Path, path: str) -> Path:
    """Resolve a path in a restored volume, and create it if it is missing. Raises PermanentError if it leaves `top`."""
    with open_beneath(top, path, "directory") as resolved:
        return top / resolved.path
