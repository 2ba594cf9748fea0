"""Delete volumes at the coordinator's request, as soon as no task on this node is using them."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine
from typing import Any

from loguru import logger

from cloudless.agent.state.volume_trash import VolumeTrash
from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.volumes.locks import VolumeLocks


class VolumeDeleter:
    """Purges volumes or moves them to the trash. Requests are idempotent, and failures are retried every `retry_s`."""

    def __init__(
        self,
        volumes: VolumeStore | None,
        trash: VolumeTrash | None,
        volume_locks: VolumeLocks,
        spawn: Callable[[Coroutine[Any, Any, None]], object],
        retry_s: float,
    ) -> None:
        self._volumes = volumes
        self._trash = trash
        self._volume_locks = volume_locks
        self._spawn = spawn
        self._retry_s = retry_s
        self._pending: dict[str, bool] = {}
        """Maps the volume ID of each unfinished request to whether the volume should be purged."""

    def request(self, volume_ids: Collection[str], *, purge: bool) -> None:
        """Start deleting the given volumes if they are on this node.

        A request to purge a volume overrides a request to move it to the trash.
        """
        if self._volumes is None:
            return
        self._volumes.deleted_ids.update(volume_ids)
        live = {volume.id for volume in self._volumes.volumes}
        for volume_id in sorted(volume_ids):
            if volume_id in self._pending:
                self._pending[volume_id] |= purge
            elif volume_id in live or (purge and self._trash is not None and self._trash.has(volume_id)):
                self._pending[volume_id] = purge
                self._spawn(self._delete_when_unused(self._volumes, volume_id))

    async def _delete_when_unused(self, volumes: VolumeStore, volume_id: str) -> None:
        while True:
            if not self._volume_locks.find_users(volume_id):
                try:
                    await self._delete(volumes, volume_id)
                except OSError as error:
                    logger.warning("cannot delete volume {} yet: {}", volume_id, error)
                else:
                    del self._pending[volume_id]
                    return
            await asyncio.sleep(self._retry_s)

    async def _delete(self, volumes: VolumeStore, volume_id: str) -> None:
        if self._trash is not None and not self._pending[volume_id]:
            await self._trash.add(volume_id)
        if self._pending[volume_id]:  # check again: a purge request may have arrived in the meantime
            await volumes.delete(volume_id)
            if self._trash is not None:
                await self._trash.purge(volume_id)
