"""Add a mount for each path that the image declares to the request that starts a container."""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.adapters.host import pins
from cloudless.adapters.host.beneath import open_beneath
from cloudless.agent.state.volumes import UNFINISHED
from cloudless.agent.tasks.image_volumes.databases import find_database
from cloudless.agent.tasks.image_volumes.ledger import Entry, Phase, name_destination, slot_key_of
from cloudless.agent.tasks.image_volumes.migration import Destination, fill_from_image, migrate
from cloudless.agent.tasks.image_volumes.state import ImageVolumeState
from cloudless.agent.tasks.volume_use import MAY_RUN
from cloudless.core.model import ExecutorKind, TaskDesired, TaskState, Volume
from cloudless.core.tasks.image_paths import Cover, find_cover, is_mounted
from cloudless.core.tasks.states import is_final
from cloudless.core.volumes.image_volumes import name_subdirectory
from cloudless.errors import ExecutorAway, ExecutorError
from cloudless.ports import StartRequest

MOUNT_PREFIX = "image_"
"""No volume in a manifest can have an underscore in its name."""
HOST_STAGING = ".cloudless-staging"


@dataclass(slots=True)
class _Start:
    """One start in progress. `request` collects the mounts; `cleanup` runs when the container has started."""

    task: TaskDesired
    request: StartRequest
    docker: AnonymousVolumes
    cleanup: AsyncExitStack
    pins: Path


class ImageVolumeMounts:
    """Migrations leave `reserve_bytes` of the disk free. `notify` sets the message of a starting attempt."""

    def __init__(self, state: ImageVolumeState, reserve_bytes: int, notify: Callable[[str, int, str], None]) -> None:
        self.state = state
        self._reserve_bytes = reserve_bytes
        self._notify = notify
        self._admitted: dict[str, int] = {}

    @asynccontextmanager
    async def add_to(self, request: StartRequest, task: TaskDesired, pin_dir: Path) -> AsyncIterator[StartRequest]:
        """Yield the request with the additional mounts; start the container inside. Raises ExecutorError, OSError."""
        docker = self.state.docker
        if docker is None or task.spec.executor is not ExecutorKind.DOCKER:
            yield request
            return
        if self.state.store.find(task):
            await self.state.store.open(task)
        paths = await docker.list_declared_paths(request)
        if not paths:
            yield request
            return
        async with AsyncExitStack() as cleanup:
            start = _Start(task, request, docker, cleanup, pin_dir)
            async with self.state.lock(slot_key_of(task)):
                await self._record(start)
                for path in paths:
                    await self._mount_path(start, path)
                await self.state.ledger.flush()
                self._admitted[task.id] = request.attempt
            yield start.request
            with suppress(ExecutorError, OSError):  # the container runs; the next start records its volumes
                await self._record(start)
                await self.state.ledger.flush()

    async def forget(self, task_id: str, pin_dir: Path) -> None:
        """Forget a task that has been removed. Raises OSError."""
        self._admitted.pop(task_id, None)
        for place in await asyncio.to_thread(lambda: list(pin_dir.glob(f"{task_id}.{MOUNT_PREFIX}*"))):
            await asyncio.to_thread(pins.remove, place)

    async def _record(self, start: _Start) -> None:
        volumes = await start.docker.list_mounted(start.task.workload)
        # The volumes of ended tasks were recorded earlier, and may since have been replaced by newer data.
        tasks = {task.id: task for task in self.state.list_tasks().values() if not is_final(task.state)}
        self.state.ledger.record(volumes, tasks)

    async def _mount_path(self, start: _Start, path: str) -> None:
        cover = find_cover(start.task.spec, path)
        if cover is not None and (destination := await self._find_covered_destination(start, cover)) is not None:
            await self._mount_covered(start, path, cover, destination)
        elif not is_mounted(start.task.spec, path):
            await self._mount_uncovered(start, path)

    async def _find_covered_destination(self, start: _Start, cover: Cover) -> Destination | None:
        """Return the directory of a covered path, or None for a host path that the agent does not manage."""
        key = name_destination(start.task, cover)
        if not cover.volume.host_path:
            return Destination(key, start.request.volumes[cover.volume.name], cover.path, self._staging_of(key))
        top = Path(cover.volume.host_path)
        if cover.is_exact or not await start.docker.shares_filesystem() or not await asyncio.to_thread(top.is_dir):
            return None
        return Destination(key, top, cover.path, top / HOST_STAGING)

    async def _mount_covered(self, start: _Start, path: str, cover: Cover, destination: Destination) -> None:
        async with self.state.lock(destination.key):
            entry = self._find_entry(start.task, path, destination.key)
            if entry is None and (inherited := self._find_inheritable(start.task, path, destination.key)) is not None:
                entry = inherited if await destination.is_empty() else None
            if cover.volume.persistent and not cover.is_exact:
                await start.docker.fill(start.request, cover.volume, destination.top)
            if entry is not None and await self._mount_entry(start, entry, destination):
                return
            if cover.is_exact:
                return
            if entry is None and await destination.is_empty():
                await fill_from_image(start.docker, start.request, path, destination)
            _add_mount(start, path, source=await self._pin(start, path, cover, destination.top))

    async def _mount_uncovered(self, start: _Start, path: str) -> None:
        task, store = start.task, self.state.store
        if not store.find(task) and not (task.keeps_image_volumes and self.state.may_migrate):
            if (entry := self._find_entry(task, path, "")) is not None:
                await self._mount_entry(start, entry, None)
            return  # without an entry, Docker creates an anonymous volume, which is recorded after the start
        volume_id = await store.open(task)
        top, name = store.path_of(volume_id), name_subdirectory(path)
        destination = Destination(volume_id, top, name, self._staging_of(volume_id))
        entry = self.state.find_unmigrated(volume_id, path)
        if entry is None and not await asyncio.to_thread((top / name).exists):
            entry = self._find_entry(task, path, "")
        if entry is not None and await self._mount_entry(start, entry, destination):
            return
        if not await asyncio.to_thread((top / name).exists):
            await fill_from_image(start.docker, start.request, path, destination)
        await self._require_turn(start, path, top / name)
        _add_mount(start, path, source=top / name)

    def _find_entry(self, task: TaskDesired, path: str, destination: str) -> Entry | None:
        """Return the Docker volume that has the slot's data for a path, if the data has not been migrated."""
        for entry in self.state.ledger.entries:
            if (entry.slot_key, entry.path, entry.destination) != (slot_key_of(task), path, destination):
                continue
            follows_update = task.keeps_image_volumes and entry.workload_uid == task.workload_uid
            if destination or entry.task_id == task.id or follows_update:
                return entry if entry.phase is not Phase.MIGRATED else None
        return None

    def _find_inheritable(self, task: TaskDesired, path: str, destination: str) -> Entry | None:
        """Return data that an empty volume takes over: of the task before the volume was added, or before a rename."""
        tasks = self.state.list_tasks()
        for entry in self.state.ledger.entries:
            if entry.path != path or entry.namespace != task.namespace:
                continue
            if (entry.workload_uid, entry.slot) == (task.workload_uid, task.slot):
                return entry if not entry.destination else None
            owner = tasks.get(entry.task_id)
            is_abandoned = entry.workload != task.workload and (owner is None or not owner.wanted)
            if entry.destination == destination and entry.phase is not Phase.MIGRATED and is_abandoned:
                return entry
        return None

    async def _mount_entry(self, start: _Start, entry: Entry, destination: Destination | None) -> bool:
        """Migrate the entry's data if possible, or else mount its Docker volume. Return whether that was mounted."""
        ledger, task = self.state.ledger, start.task
        directory = await start.docker.find_directory(entry.name)
        if directory is None:  # it was removed with Docker's own commands
            ledger.drop(entry)
            return False
        await self._require_turn(start, entry.path, directory, owner_id=entry.task_id)
        entry = ledger.put(_hand_over(entry, task, destination.key if destination is not None else ""))
        await ledger.flush()
        if destination is not None and (self.state.may_migrate or entry.phase is Phase.INSTALLING):
            self._notify(task.id, start.request.attempt, f"moving the data of {entry.path} to a persistent volume")
            try:
                if await migrate(start.docker, ledger, entry, destination, self._reserve_bytes):
                    return False
            finally:
                self._notify(task.id, start.request.attempt, "")
        _add_mount(start, entry.path, docker_volume=entry.name)
        return True

    async def _require_turn(self, start: _Start, path: str, directory: Path, owner_id: str = "") -> None:
        """Raise ExecutorAway while another task may write to the directory, unless the two may overlap.

        They may overlap in a rollout that starts the new task first, if the directory contains no database.
        """
        for other in self.state.list_tasks().values():
            is_related = other.id == owner_id or slot_key_of(other.desired) == slot_key_of(start.task)
            is_queued = other.state is TaskState.STARTING and self._admitted.get(other.id) != other.attempt
            if other.id == start.task.id or not is_related or other.state not in MAY_RUN or is_queued:
                continue
            if not other.wanted or await find_database(directory):
                raise ExecutorAway(f"waiting for task {other.id} to stop because it uses the data in {path}")

    async def _pin(self, start: _Start, path: str, cover: Cover, top: Path) -> Path:
        """Return a path to a covered directory that no symlink can lead out of the part that the task mounts."""
        place = start.pins / f"{start.task.id}.{_name_mount(path)}"

        def pin() -> Path:
            start.pins.mkdir(mode=0o700, exist_ok=True)
            with open_beneath(top, cover.volume.sub_path) as part:
                mounted = Path(f"/proc/self/fd/{part.handle}")
                with open_beneath(mounted, os.path.relpath(path, cover.volume.mount_path), "directory") as found:
                    return pins.pin(place, mounted, found)

        start.cleanup.push_async_callback(asyncio.to_thread, pins.release, place)
        return await asyncio.to_thread(pin)

    def _staging_of(self, volume_id: str) -> Path:
        return self.state.store.path_of(f"{UNFINISHED}{volume_id}.staging")


def _hand_over(entry: Entry, task: TaskDesired, destination: str) -> Entry:
    """Return the entry as the property of the task that is about to use it."""
    return replace(
        entry,
        workload=task.workload,
        workload_uid=task.workload_uid,
        slot=task.slot,
        task_id=task.id,
        task_created_at_ms=max(entry.task_created_at_ms, task.created_at_ms),
        survives_updates=task.keeps_image_volumes,
        destination=destination,
    )


def _add_mount(start: _Start, path: str, *, source: Path | None = None, docker_volume: str = "") -> None:
    """Mount a directory or a Docker volume at a declared path, instead of any volume that is mounted exactly there."""
    request, name = start.request, _name_mount(path)
    others = tuple(volume for volume in request.spec.volumes if Path(volume.mount_path) != Path(path))
    volumes = (*others, Volume(name=name, mount_path=path, volume_name=docker_volume))
    sources = request.sources | ({name: source} if source is not None else {})
    start.request = replace(request, spec=replace(request.spec, volumes=volumes), sources=sources)


def _name_mount(path: str) -> str:
    return f"{MOUNT_PREFIX}{hashlib.sha256(path.encode()).hexdigest()[:12]}"
