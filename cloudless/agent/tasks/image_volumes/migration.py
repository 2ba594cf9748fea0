"""Populate the directory for a `VOLUME` path from an existing Docker volume or from the image.

A migration copies the Docker volume to a staging directory, compares the copy with the original, and only then moves
the copy into place. The ledger records each phase first, so the Docker volume remains authoritative after a crash at
any point before the last phase. A failed migration changes nothing, and the task starts with the Docker volume.
"""

from __future__ import annotations

import asyncio
import os
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.adapters.host import tar_stream, tree_copy
from cloudless.agent.state.cancellation import run_to_completion
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Entry, Ledger, Phase
from cloudless.core.model import Volume
from cloudless.core.text.quantities import format_size
from cloudless.errors import ExecutorError, TemporaryError
from cloudless.ports import StartRequest


@dataclass(frozen=True, slots=True)
class Destination:
    """The target directory of a migration.

    `path` is relative to `top`. `key` is the value of `Entry.destination`. `staging` is a temporary directory on the
    same file system.
    """

    key: str
    top: Path
    path: str
    staging: Path

    async def is_empty(self) -> bool:
        return await asyncio.to_thread(tree_copy.is_empty, self.top, self.path)

    async def is_separate_mount(self) -> bool:
        """Return whether the migration's destination directory and staging directory are on different file systems."""
        return await asyncio.to_thread(tree_copy.is_other_filesystem, self.top, self.path, self.staging.parent)


async def fill_from_image(docker: AnonymousVolumes, request: StartRequest, path: str, destination: Destination) -> None:
    """Copy the files at `path` in the container image to the destination directory. Owners and modes are preserved.
    Raises ExecutorError, OSError.
    """
    if await destination.is_separate_mount():
        return
    async with _staged(destination) as tree:
        await docker.fill(request, Volume(name="image", mount_path=path), tree)
        await asyncio.to_thread(tree_copy.install, tree, destination.top, destination.path)


async def migrate(
    docker: AnonymousVolumes, ledger: Ledger, entry: Entry, destination: Destination, reserve_bytes: int
) -> bool:
    """Move the data of a Docker volume to its destination, and return whether the migration succeeded.

    At least `reserve_bytes` of disk space is left free. Raises OSError if the ledger cannot be written, because the
    task must not start until the location of its data is recorded.
    """
    try:
        source = await _require_source(docker, entry, destination, reserve_bytes)
        async with _staged(destination) as tree:
            await tree_copy.copy_verified(source, tree)
            if entry.phase is Phase.ACTIVE:
                await _require_empty(destination)  # another task may have written to it during the copy
            entry = ledger.put(replace(entry, phase=Phase.INSTALLING))
            await ledger.flush()
            await asyncio.to_thread(tree_copy.install, tree, destination.top, destination.path)
    except (ExecutorError, OSError) as error:
        if entry.phase is Phase.INSTALLING:  # the source must not change while part of its copy is installed
            raise TemporaryError(
                f"cannot finish migrating the data of path {entry.path} from Docker volume {entry.short_name}: {error}"
            ) from error
        logger.warning(
            "cannot migrate the data in {} from Docker volume {} to a persistent volume: {}",
            entry.path,
            entry.short_name,
            error,
        )
        ledger.put(replace(entry, fault=str(error)))
        return False
    ledger.put(replace(entry, phase=Phase.MIGRATED, fault=""))
    await ledger.flush()
    logger.info(
        "task {task}: migrated the data in {} from Docker volume {} to a persistent volume",
        entry.path,
        entry.short_name,
        task=entry.task_id,
    )
    with suppress(OSError):  # the volume itself can only be removed with the last container that refers to it
        await asyncio.to_thread(tree_copy.clear, source)
    return True


async def _require_source(docker: AnonymousVolumes, entry: Entry, destination: Destination, reserve_bytes: int) -> Path:
    """Return the host directory of the Docker volume that is about to be migrated. Raises TemporaryError if it cannot
    be migrated now.
    """
    if fault := await asyncio.to_thread(tar_stream.check_copy_support):
        raise TemporaryError(f"this node cannot copy volumes: {fault}")
    source = await docker.find_directory(entry.name)
    if source is None or not await docker.shares_filesystem() or not await asyncio.to_thread(source.is_dir):
        raise TemporaryError("the agent has no access to Docker's data directory")
    if await destination.is_separate_mount():
        raise TemporaryError(
            f"the destination directory {destination.top / destination.path} is on a separate file system"
        )
    if await docker.is_in_use(entry.name):
        raise TemporaryError("a container is still using the Docker volume")
    if entry.phase is Phase.ACTIVE:
        await _require_empty(destination)
    await asyncio.to_thread(shutil.rmtree, destination.staging, ignore_errors=True)  # a crash may have left a copy
    needed = await tar_stream.measure(source)
    disk = await asyncio.to_thread(os.statvfs, destination.staging.parent)
    free = max(0, disk.f_bavail * disk.f_frsize - reserve_bytes)
    if needed > free:
        raise TemporaryError(
            f"the copy needs {format_size(needed)} of disk space, but only {format_size(free)} is free"
        )
    return source


async def _require_empty(destination: Destination) -> None:
    if not await destination.is_empty():
        raise TemporaryError(
            f"directory {destination.top / destination.path} on the node is not empty; if no other task needs those "
            "files, move them elsewhere and restart this task"
        )


@asynccontextmanager
async def _staged(destination: Destination) -> AsyncIterator[Path]:
    """Yield a temporary path where volume data is staged before it is moved to its destination. The path is inside a
    private staging directory and does not exist yet.
    """
    await asyncio.to_thread(shutil.rmtree, destination.staging, ignore_errors=True)
    await asyncio.to_thread(destination.staging.mkdir, 0o700)
    try:
        yield destination.staging / "tree"
    finally:
        await run_to_completion(asyncio.to_thread(shutil.rmtree, destination.staging, ignore_errors=True))
