"""Garbage-collect the images that the agent has pulled, by age and sooner when a disk is filling up.

Every collection first queries a coordinator for the images that the cluster references. Without a response, nothing is
removed. `adapters.docker.images.image_removal` defines which images may be removed.

A pinned image has the tag `NAME:cloudless-DIGEST`, which protects it from `docker image prune` without `--all`. Once
that is its only tag, it counts as pulled by the agent.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping

from loguru import logger

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.images.image_removal import remove_unused_images
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.core.tasks.registry_digests import inline_digest
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

POLL_PERIOD_S = 5.0
COLLECTION_PERIOD_S = 600.0
LOW_SPACE_RETENTION_S = 60.0
"""The retention period while a disk is low on space or inodes."""


class ImageCollector:
    """Removes the pulled images that have been unused for `retention_s`. None disables the collection.

    `find_engine` returns None while Docker is unavailable. `fetch_references` returns the image names that the cluster
    references, or raises CloudlessError.
    """

    def __init__(
        self,
        ledger: PulledImageLedger,
        retention_s: float | None,
        tasks: Mapping[str, LocalTask],
        clock: Clock,
        *,
        find_engine: Callable[[], Engine | None],
        fetch_references: Callable[[], Awaitable[Collection[str]]],
        is_low_on_space: Callable[[], bool],
    ) -> None:
        self._ledger = ledger
        self._retention_s = retention_s
        self._tasks = tasks
        self._clock = clock
        self._find_engine = find_engine
        self._fetch_references = fetch_references
        self._is_low_on_space = is_low_on_space

    async def run(self) -> None:
        """Collect images periodically until canceled."""
        collected_at_s = self._clock.monotonic_s()
        while True:
            await self._clock.sleep(POLL_PERIOD_S)
            retention_s, engine = self._retention_s, self._find_engine()
            if retention_s is None or engine is None or not self._ledger.images:
                continue
            if self._is_low_on_space():
                retention_s = min(retention_s, LOW_SPACE_RETENTION_S)
            if self._clock.monotonic_s() - collected_at_s >= min(COLLECTION_PERIOD_S, retention_s / 2):
                collected_at_s = self._clock.monotonic_s()
                await self._collect(engine, retention_s)

    async def _collect(self, engine: Engine, retention_s: float) -> None:
        used_before_ms = self._clock.wall_ms() - round(retention_s * 1000)
        try:
            referenced = await self._fetch_references()
            await remove_unused_images(engine, self._ledger, referenced, self._list_task_images, used_before_ms)
        except CloudlessError as error:
            logger.debug("cannot remove unused images yet: {}", error)
        await self._ledger.save()

    def _list_task_images(self) -> set[str]:
        specs = (
            spec for task in self._tasks.values() for spec in (inline_digest(task.desired.spec), task.desired.prefetch)
        )
        return {spec.image for spec in specs if spec is not None and spec.image and not spec.image_digest}
