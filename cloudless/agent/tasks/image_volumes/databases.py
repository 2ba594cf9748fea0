"""Report which image volumes contain a database. A task with a database does not start on another node."""

from __future__ import annotations

import asyncio
import os
from itertools import islice
from pathlib import Path

from cloudless.adapters.host.databases import ENTRIES_MAX, find_databases
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.image_volumes.state import ImageVolumeState

INTERVAL_SHARE = 0.25
INTERVAL_MAX_S = 120.0
"""Servers create their files soon after they start, so the interval between scans grows with the time since then."""
UNREADABLE = "data that the agent cannot read"
"""Counts as a database. Servers make their directories private, so an agent that is not root cannot inspect them."""


class DatabaseScanner:
    """Scans the image volumes, including their data that is still in Docker volumes."""

    def __init__(self, state: ImageVolumeState, volumes: VolumeStore) -> None:
        self._state = state
        self._volumes = volumes
        self._times_s: dict[str, tuple[float, float]] = {}
        """By volume id: when a task last started with the volume, and when the next scan is due."""

    async def scan(self) -> None:
        """Scan the volumes that are due."""
        store, now_s = self._state.store, asyncio.get_running_loop().time()
        known = {volume_id: times for volume_id, times in self._times_s.items() if volume_id not in store.opened}
        self._times_s = {volume_id: known.get(volume_id, (now_s, now_s)) for volume_id in store.list_ids()}
        store.opened.clear()
        for volume_id, (started_s, due_s) in list(self._times_s.items()):
            if due_s <= now_s:
                self._volumes.set_database(volume_id, await self._inspect(volume_id))
                self._times_s[volume_id] = started_s, now_s + min(INTERVAL_MAX_S, (now_s - started_s) * INTERVAL_SHARE)

    async def _inspect(self, volume_id: str) -> str:
        directories = (await self._state.locate_unmigrated(volume_id)).values()
        if None in directories:
            return UNREADABLE
        for directory in (*filter(None, directories), self._state.store.path_of(volume_id)):
            if database := await find_database(directory):
                return database
        return ""


async def find_database(directory: Path) -> str:
    """Return the kind of database in a directory, UNREADABLE if that cannot be determined, or "" if there is none."""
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
