"""Add a mount to a container's start request for each `VOLUME` path in its image."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.adapters.host import bind_mounts, tree_copy
from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.agent.tasks.image_volumes import docker_volume_selection
from cloudless.agent.tasks.image_volumes.concurrent_write_checks import WriterChecks
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Entry, get_destination_key, slot_key_of
from cloudless.agent.tasks.image_volumes.migration import Destination, fill_from_image, migrate
from cloudless.core.model import ExecutorKind, TaskDesired, Volume
from cloudless.core.tasks.image_volume_paths import Cover, find_enclosing_mount, is_mounted
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.volumes.image_volumes import build_subdirectory_name
from cloudless.errors import ExecutorError
from cloudless.ports import StartRequest

MOUNT_PREFIX = "image_"
"""This prefix cannot conflict with a manifest, because volume names in manifests cannot contain underscores."""
HOST_STAGING = ".cloudless-staging"


@dataclass(slots=True)
class _StartContext:
    """The state of a container start that is in progress.

    `request` collects the mounts, and `cleanup` runs after the container has started. `corrections` maps a path to a
    function that adjusts the ledger entry of the anonymous volume that Docker creates for this start.
    """

    task: TaskDesired
    request: StartRequest
    docker: AnonymousVolumes
    cleanup: AsyncExitStack
    pins: Path
    corrections: dict[str, Callable[[Entry], Entry]] = field(default_factory=dict)


class ImageVolumeMounts:
    """Mounts storage at an image's `VOLUME` paths and migrates existing data.

    Migrations leave `reserve_bytes` of disk space free. `notify` sets the status message of a starting attempt.
    `remark` adds a permanent warning to the status of a task.
    """

    def __init__(
        self,
        state: ImageVolumeState,
        reserve_bytes: int,
        notify: Callable[[str, int, str], None],
        remark: Callable[[str, str], None],
    ) -> None:
        self.state = state
        self._reserve_bytes = reserve_bytes
        self._notify = notify
        self._remark = remark
        self._writer_checks = WriterChecks(state)

    @asynccontextmanager
    async def add_to(self, request: StartRequest, task: TaskDesired, pin_dir: Path) -> AsyncIterator[StartRequest]:
        """Add mounts for the image's `VOLUME` paths to a start request, and yield the new request.

        Start the container inside the context. Raises ExecutorError, OSError.
        """
        docker = self.state.docker
        paths = await self._list_paths(docker, request, task) if docker is not None else []
        if docker is None or not paths:
            yield request
            return
        async with AsyncExitStack() as cleanup:
            start = _StartContext(task, request, docker, cleanup, pin_dir)
            async with self.state.lock(slot_key_of(task)):
                await self._record(start)
                for path in paths:
                    await self._mount_path(start, path)
                await self.state.ledger.flush()
            yield start.request
            with suppress(ExecutorError, OSError):  # the container is running; the next start records its volumes
                await self._record(start)
                await self.state.ledger.flush()

    async def forget(self, task_id: str, pin_dir: Path) -> None:
        """Discard the state that tracks a removed task's `VOLUME` paths, and release the task's bind mounts. Raises
        OSError.
        """
        self._writer_checks.forget(task_id)
        self.state.declared_paths.pop(task_id, None)
        for pin_path in await asyncio.to_thread(lambda: list(pin_dir.glob(f"{task_id}.{MOUNT_PREFIX}*"))):
            await asyncio.to_thread(bind_mounts.remove, pin_path)

    async def _list_paths(self, docker: AnonymousVolumes, request: StartRequest, task: TaskDesired) -> list[str]:
        """Return the `VOLUME` paths to mount, parent directories first.

        The task's image volume is opened even if there are no paths.
        """
        if task.spec.executor is not ExecutorKind.DOCKER:
            return []
        volume_id = await self.state.store.open(task) if self.state.store.find(task) else ""
        unmigrated = docker_volume_selection.list_unmigrated_paths(self.state.ledger.entries, task, volume_id)
        declared = await docker.list_declared_paths(request)
        if task.keeps_image_volumes:
            self.state.declared_paths[task.id] = tuple(declared)
        return sorted(unmigrated.union(declared))

    async def _record(self, start: _StartContext) -> None:
        volumes = await start.docker.list_mounted(start.task.workload)
        # The volumes of finished tasks were recorded earlier, and newer data may have replaced them.
        tasks = {task.id: task for task in self.state.list_tasks().values() if not is_final(task.state)}
        self.state.ledger.record(volumes, tasks)
        for entry in self.state.list_entries(start.task.id):
            if entry.path in start.corrections:
                self.state.ledger.put(start.corrections[entry.path](entry))

    async def _mount_path(self, start: _StartContext, path: str) -> None:
        cover = find_enclosing_mount(start.task.spec, path)
        if cover is None:
            if not is_mounted(start.task.spec, path):
                await self._mount_uncovered(start, path)
        elif cover.volume.persistent:
            key = get_destination_key(start.task, cover)
            destination = Destination(key, start.request.volumes[cover.volume.name], cover.path, self._staging_of(key))
            await self._mount_covered(start, path, cover, destination)
        elif not cover.is_exact:
            await self._mount_in_host_path(start, path, cover)

    async def _mount_in_host_path(self, start: _StartContext, path: str, cover: Cover) -> None:
        key, top = cover.volume.host_path, Path(cover.volume.host_path)
        destination = Destination(key, top, cover.path, top / HOST_STAGING)
        is_visible = await start.docker.shares_filesystem() and await asyncio.to_thread(top.is_dir)
        if is_visible and (await asyncio.to_thread(os.access, top, os.W_OK) or not await destination.is_empty()):
            await self._mount_covered(start, path, cover, destination)
            return
        start.corrections[path] = lambda entry: replace(entry, fault=f"the agent cannot write to the host path {key}")
        if (
            entry := docker_volume_selection.find_own_entry(self.state.ledger.entries, start.task, path, key)
        ) is not None:
            await self._mount_entry(start, entry, key)

    async def _mount_covered(self, start: _StartContext, path: str, cover: Cover, destination: Destination) -> None:
        task = start.task
        async with self.state.lock(destination.key):
            entry = docker_volume_selection.find_own_entry(self.state.ledger.entries, task, path, destination.key)
            if entry is None and await destination.is_empty():
                # If another slot has the volume's data in a Docker volume, the empty directory must stay empty.
                entry = self.state.find_unmigrated(destination.key, path)
                if entry is not None and docker_volume_selection.is_reserved(entry, self.state.list_tasks()):
                    await self._mount_separately(start, path, cover)
                    return
                entry = entry or docker_volume_selection.find_entry_before_mount(self.state.ledger.entries, task, path)
            if cover.volume.persistent and not cover.is_exact:
                await _populate_covering_volume(start, cover, destination, leave_empty=entry is not None)
            if entry is not None and await self._mount_entry(start, entry, destination.key, destination):
                return
            if cover.is_exact:
                return
            if entry is None and await destination.is_empty():
                await fill_from_image(start.docker, start.request, path, destination)
            source = await _pin(start, path, cover, destination.top)
            await self._writer_checks.require_single_server(task, path, cover, source)
            self._add_mount(start, path, source=source)

    async def _mount_separately(self, start: _StartContext, path: str, cover: Cover) -> None:
        """Mount a separate anonymous Docker volume at `path` instead of using the volume that is mounted at a parent
        directory. This is needed until the shared data has been migrated.
        """
        if cover.is_exact:
            return
        start.corrections[path] = lambda entry: replace(entry, destination="")
        if (
            entry := docker_volume_selection.find_own_entry(self.state.ledger.entries, start.task, path, "")
        ) is not None:
            await self._mount_entry(start, entry, "")

    async def _mount_uncovered(self, start: _StartContext, path: str) -> None:
        task, store = start.task, self.state.store
        unassigned = docker_volume_selection.find_own_entry(self.state.ledger.entries, task, path, "")
        if not store.find(task) and not task.keeps_image_volumes:
            if unassigned is not None:
                await self._mount_entry(start, unassigned, "")
            return  # without an entry, Docker creates an anonymous volume, which is recorded after the start
        volume_id = await store.open(task)
        top, name = store.path_of(volume_id), build_subdirectory_name(path)
        destination = Destination(volume_id, top, name, self._staging_of(volume_id))
        entry = self.state.find_unmigrated(volume_id, path)
        if entry is None and not await asyncio.to_thread((top / name).exists):
            entry = unassigned
        if entry is not None and await self._mount_entry(start, entry, volume_id, destination):
            return
        if not await asyncio.to_thread((top / name).exists):
            await fill_from_image(start.docker, start.request, path, destination)
        await self._writer_checks.require_exclusive_access(task, path, top / name)
        self._add_mount(start, path, source=top / name)

    async def _mount_entry(
        self, start: _StartContext, entry: Entry, key: str, destination: Destination | None = None
    ) -> bool:
        """Move the data of an anonymous Docker volume into the directory `destination`. If migration is not possible,
        mount the Docker volume instead.

        Returns whether the Docker volume was mounted. The entry's `destination` is set to `key`.
        """
        ledger, task = self.state.ledger, start.task
        directory = await start.docker.find_directory(entry.name)
        if directory is None:
            warning = f"the data in {entry.path} is lost because Docker volume {entry.short_name} was removed"
            logger.warning("task {task}: {}", warning, task=task.id)
            self._remark(task.id, warning)
            ledger.drop(entry)
            return False
        await self._writer_checks.require_exclusive_access(task, entry.path, directory, owner_id=entry.task_id)
        entry = ledger.put(docker_volume_selection.transfer_entry(entry, task, start.request.attempt, key))
        await ledger.flush()
        if destination is not None:
            self._notify(task.id, start.request.attempt, f"moving the data in {entry.path} to a persistent volume")
            try:
                if await migrate(start.docker, ledger, entry, destination, self._reserve_bytes):
                    return False
            finally:
                self._notify(task.id, start.request.attempt, "")
        self._add_mount(start, entry.path, docker_volume=entry.name)
        return True

    def _add_mount(
        self, start: _StartContext, path: str, *, source: Path | None = None, docker_volume: str = ""
    ) -> None:
        """Mount a directory or a Docker volume at `path`, replacing any existing mount at that path."""
        request, name = start.request, _name_mount(path)
        others = tuple(volume for volume in request.spec.volumes if Path(volume.mount_path) != Path(path))
        volumes = (*others, Volume(name=name, mount_path=path, volume_name=docker_volume))
        sources = request.sources | ({name: source} if source is not None else {})
        start.request = replace(request, spec=replace(request.spec, volumes=volumes), sources=sources)
        self._writer_checks.admit(start.task.id, request.attempt)

    def _staging_of(self, volume_id: str) -> Path:
        return self.state.store.staging_of(volume_id)


async def _populate_covering_volume(
    start: _StartContext, cover: Cover, destination: Destination, *, leave_empty: bool
) -> None:
    """Initialize a new volume with the files that the container image has at the volume's mount path. With
    `leave_empty`, the destination subdirectory stays empty.
    """
    is_new = leave_empty and await asyncio.to_thread(tree_copy.is_empty, destination.top, ".")
    await start.docker.fill(start.request, cover.volume, destination.top)
    if is_new and not await destination.is_empty():
        await asyncio.to_thread(tree_copy.clear, destination.top, destination.path)


async def _pin(start: _StartContext, path: str, cover: Cover, top: Path) -> Path:
    """Bind-mount a volume subdirectory at a private path, and return that path. The path stays safe to mount even if
    the subdirectory is replaced.

    Symlinks cannot redirect the path outside the part of the volume that the task mounts.
    """
    pin_path = start.pins / f"{start.task.id}.{_name_mount(path)}"

    def pin() -> Path:
        start.pins.mkdir(mode=0o700, exist_ok=True)
        with open_beneath(top, cover.volume.sub_path) as part:
            mounted = Path(f"/proc/self/fd/{part.handle}")
            with open_beneath(mounted, os.path.relpath(path, cover.volume.mount_path), "directory") as target:
                return bind_mounts.pin(pin_path, mounted, target)

    start.cleanup.push_async_callback(asyncio.to_thread, bind_mounts.release, pin_path)
    return await asyncio.to_thread(pin)


def _name_mount(path: str) -> str:
    return f"{MOUNT_PREFIX}{hashlib.sha256(path.encode()).hexdigest()[:12]}"
