"""Free the space of pushed images during a disk warning, and when an image or a folder does not fit.

Docker's copy of an idle image is removed, because the node can load it again from the cluster's store. Without a
response from a coordinator, nothing is removed.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Sequence

from loguru import logger

from cloudless.adapters.docker.images.pushed_images import PushedImages
from cloudless.agent.state.artifact_space import PruneCommand
from cloudless.agent.state.artifacts import ArtifactStore
from cloudless.core.artifacts.file_index import Index
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

POLL_PERIOD_S = 10.0


class SpaceReclaimer:
    """Connects `store` to Docker. `find_images` returns None while Docker is unavailable.

    `release_space` is the method of `ArtifactReporter`.
    """

    def __init__(
        self,
        store: ArtifactStore,
        clock: Clock,
        *,
        find_images: Callable[[], PushedImages | None],
        release_space: Callable[[str], Awaitable[tuple[Collection[str], Sequence[PruneCommand]]]],
        is_low_on_space: Callable[[], bool],
    ) -> None:
        self._clock = clock
        self._find_images = find_images
        self._release_space = release_space
        self._is_low_on_space = is_low_on_space
        store.space.reclaim = self._reclaim
        store.check_load = self._check_load

    async def run(self) -> None:
        while True:
            await self._clock.sleep(POLL_PERIOD_S)
            if self._is_low_on_space():
                await self._reclaim("")

    async def _reclaim(self, namespace: str) -> Sequence[PruneCommand] | None:
        try:
            idle_digests, commands = await self._release_space(namespace)
            if (images := self._find_images()) is not None:
                await images.remove_idle(idle_digests)
        except (CloudlessError, OSError) as error:
            logger.debug("cannot remove idle images yet: {}", error)
            return None
        return commands

    async def _check_load(self, namespace: str, index: Index) -> None:
        if (images := self._find_images()) is not None:
            await images.check_load(namespace, index)
