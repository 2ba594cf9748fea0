"""Track where this node stores the data of each task's `VOLUME` paths, and include this information in task status
reports.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from weakref import WeakValueDictionary

from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Entry, Ledger, Phase
from cloudless.agent.tasks.image_volumes.local_volume_store import ImageVolumeStore
from cloudless.core.model import TaskObserved, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import Conflict, ExecutorError

PATHS_MAX = 32
"""Limits the size of a task's report."""


@dataclass(slots=True)
class ImageVolumeState:
    """The state that the modules of this package share.

    `docker` is None until the engine has responded.
    `declared_paths` maps the IDs of the tasks that keep image volumes to the `VOLUME` paths of their images.
    """

    ledger: Ledger
    store: ImageVolumeStore
    list_tasks: Callable[[], Mapping[str, LocalTask]]
    docker: AnonymousVolumes | None = None
    declared_paths: dict[str, tuple[str, ...]] = field(default_factory=dict)
    _locks: WeakValueDictionary[Hashable, asyncio.Lock] = field(default_factory=WeakValueDictionary)

    def lock(self, key: Hashable) -> asyncio.Lock:
        """Return the asyncio lock for `key`, which identifies either a replica slot or the destination volume of a data
        migration. Acquire the slot's lock before the destination's lock.
        """
        return self._locks.setdefault(key, asyncio.Lock())

    async def attach(self, docker: AnonymousVolumes) -> None:
        """Store the Docker client and track the anonymous volumes of existing containers. Call this before any
        container is removed. Raises ExecutorError.
        """
        self.ledger.record(await docker.list_mounted(), self.list_tasks())
        self.docker = docker

    def find_unmigrated(self, volume_id: str, path: str = "") -> Entry | None:
        """Find a Docker volume that is waiting to be migrated to volume `volume_id`. Return its ledger entry, or None.
        If `path` is set, only entries for that path are considered.
        """
        pending = (entry for entry in self.ledger.entries if entry.phase is not Phase.MIGRATED)
        return next((entry for entry in pending if entry.destination == volume_id and path in ("", entry.path)), None)

    async def locate_unmigrated(self, volume_id: str) -> dict[Entry, Path | None]:
        """Return the directories of the Docker volumes that are waiting to be migrated to `volume_id`. The value is
        None if a directory is unknown.

        Docker volumes that no longer exist are omitted.
        """
        directories: dict[Entry, Path | None] = {}
        for entry in self.ledger.entries:
            if entry.destination == volume_id and entry.phase is not Phase.MIGRATED:
                directories[entry] = None
                with suppress(ExecutorError):
                    if self.docker is not None:
                        directories[entry] = await self.docker.find_directory(entry.name)
                        if directories[entry] is None:
                            del directories[entry]
        return directories

    async def require_complete(self, volume_id: str) -> None:
        """Raise Conflict if a Docker volume still contains data that has to be migrated to the persistent volume
        `volume_id`. A copy of the volume would not include that data.
        """
        for entry in await self.locate_unmigrated(volume_id):
            raise Conflict(
                f"{self._describe_unmigrated(entry)}. Wait for the data migration before you move the volume. If you "
                f"no longer need the data of task {entry.task_id}, remove the Docker volume instead"
            )

    def list_entries(self, task_id: str) -> list[Entry]:
        """List the task's anonymous Docker volumes whose data has not been migrated to another volume or host path. The
        ledger entries are sorted by path.
        """
        own = (entry for entry in self.ledger.entries if entry.task_id == task_id and entry.phase is not Phase.MIGRATED)
        return sorted(own, key=lambda entry: entry.path)[:PATHS_MAX]

    def annotate(self, report: TaskObserved) -> TaskObserved:
        """Return a copy of a task report with details about the task's `VOLUME` paths. The details show which data is
        not on a persistent volume.
        """
        if declared := self.declared_paths.get(report.task_id):
            report = replace(report, declared_paths=declared[:PATHS_MAX])
        entries = self.list_entries(report.task_id)
        if not entries:
            return report
        paths = tuple(dict.fromkeys(entry.path for entry in entries if entry.is_ephemeral))
        if report.state is not TaskState.RUNNING:
            return replace(report, ephemeral_paths=paths)
        notes = [report.message, _describe_ephemeral(paths), *map(self._describe_unmigrated, entries)]
        return replace(report, ephemeral_paths=paths, message="; ".join(filter(None, notes)))

    def _describe_unmigrated(self, entry: Entry) -> str:
        if entry.is_ephemeral:
            return ""
        location = f"the data in {entry.path} is still stored in Docker volume {entry.short_name} on this node"
        if entry.fault:
            return f"{location} because {entry.fault}"
        return f"{location}. Restart the task to migrate the data to a persistent volume"


def _describe_ephemeral(paths: tuple[str, ...]) -> str:
    if not paths:
        return ""
    return (
        f"the data in {', '.join(paths)} will be lost when the workload is updated: the image declares a VOLUME "
        "there, but no persistent volume is mounted"
    )
