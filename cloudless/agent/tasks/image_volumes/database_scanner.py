"""Detect databases in the volumes that store the `VOLUME` paths of container images (image volumes).

A task whose image volume contains a database or other data is not started on another node. The other volumes of
tasks are scanned too, because the leader does not downgrade a database when it rolls back a release.
"""

from __future__ import annotations

import asyncio
import os
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.database_detection import ENTRIES_MAX, find_databases
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.image_volumes.data_detection import contains_data
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState

INTERVAL_SHARE = 0.25
INTERVAL_MAX_S = 120.0
"""Database servers create their files soon after starting, so the scan interval grows with the time since the start."""
UNREADABLE = "data that the agent cannot read"
"""Unreadable data is treated as a database, because database servers restrict access to their directories and only a
root agent can inspect them.
"""


class DatabaseScanner:
    """Scans image volumes for databases, including data that has not been migrated out of Docker volumes yet."""

    def __init__(self, state: ImageVolumeState, volumes: VolumeStore) -> None:
        self._state = state
        self._volumes = volumes
        self._times_s: dict[str, tuple[float, float]] = {}
        """Maps each volume ID to the time when a task last started with the volume and the time of the next scan."""

    async def scan(self) -> None:
        """Search for database files in the volumes that store the `VOLUME` paths of container images. A volume is
        skipped until its scan interval has elapsed. Other data is detected in every call, because a drain must not
        leave it behind.
        """
        store, now_s = self._state.store, asyncio.get_running_loop().time()
        known = {volume_id: times for volume_id, times in self._times_s.items() if volume_id not in store.opened}
        volume_ids = (*store.list_ids(), *self._list_mounted_ids())
        self._times_s = {volume_id: known.get(volume_id, (now_s, now_s)) for volume_id in volume_ids}
        store.opened.clear()
        for volume_id in self._list_empty_ids():
            await self._detect_data(volume_id)
        for volume_id, (started_s, due_s) in list(self._times_s.items()):
            if due_s <= now_s:
                database = await self._inspect(volume_id)
                self._volumes.set_database(volume_id, database)
                self._times_s[volume_id] = started_s, now_s + min(INTERVAL_MAX_S, (now_s - started_s) * INTERVAL_SHARE)

    def _list_empty_ids(self) -> list[str]:
        image_ids = set(self._state.store.list_ids())
        return [volume.id for volume in self._volumes.volumes if volume.id in image_ids and not volume.has_data]

    async def _detect_data(self, volume_id: str) -> None:
        located = await self._state.locate_unmigrated(volume_id)
        unmigrated = {entry.path: directory for entry, directory in located.items() if directory is not None}
        if await asyncio.to_thread(contains_data, self._state.store.path_of(volume_id), unmigrated):
            self._volumes.mark_has_data(volume_id)

    def _list_mounted_ids(self) -> list[str]:
        tasks = [task.desired for task in self._state.list_tasks().values() if task.desired.keeps_image_volumes]
        mounted = {volume_id for task in tasks for volume_id in task.volume_ids.values()}
        return [volume.id for volume in self._volumes.volumes if volume.id in mounted] if mounted else []

    async def _inspect(self, volume_id: str) -> str:
        directories = (await self._state.locate_unmigrated(volume_id)).values()
        if None in directories:
            return UNREADABLE
        for directory in (*filter(None, directories), self._state.store.path_of(volume_id)):
            if database := await find_database(directory):
                return database
        return ""


async def find_database(directory: Path) -> str:
    """Return the type of database that a directory contains, or "" if it contains no database. Returns UNREADABLE if
    the type cannot be determined.
    """
    return await asyncio.to_thread(_find_database, directory)


def _find_database(directory: Path) -> str:
    if (database := next(find_databases(directory), None)) is not None:
        return database.kind
    try:
        with os.scandir(directory) as entries:
            subdirectories = [
                entry.path for entry in islice(entries, ENTRIES_MAX) if entry.is_dir(follow_symlinks=False)
            ]
    except OSError:
        return UNREADABLE
    return "" if all(os.access(path, os.R_OK | os.X_OK) for path in subdirectories) else UNREADABLE
