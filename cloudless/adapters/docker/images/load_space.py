"""Admit the load of a pushed image only if Docker's disk keeps its reserve, together with the running loads."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress

from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.errors import NoSpace
from cloudless.ports import ArtifactProvider


class LoadSpace:
    """`measure_need` runs in a thread and returns bytes. The methods raise NoSpace or ExecutorError."""

    def __init__(self, engine: Engine, artifacts: ArtifactProvider) -> None:
        self._features = EngineFeatures(engine)
        self._artifacts = artifacts
        self._admission = asyncio.Lock()
        self._reserved_bytes: dict[asyncio.Event, int] = {}
        """The need of each running load, by the event that is set when it ends."""

    async def check(self, namespace: str, measure_need: Callable[[], int]) -> None:
        async with self._admission:
            await self._admit(namespace, measure_need)

    @asynccontextmanager
    async def reserve(self, namespace: str, measure_need: Callable[[], int]) -> AsyncIterator[None]:
        ended = asyncio.Event()
        async with self._admission:
            await self._admit(namespace, measure_need)
            self._reserved_bytes[ended] = await asyncio.to_thread(measure_need)
        try:
            yield
        finally:
            del self._reserved_bytes[ended]
            ended.set()

    async def _admit(self, namespace: str, measure_need: Callable[[], int]) -> None:
        """A running load has already used part of its space, so only a check after its end can reject an image."""
        if running := dict(self._reserved_bytes):
            with suppress(NoSpace):
                return await self._require(namespace, lambda: measure_need() + sum(running.values()))
            for ended in running:
                await ended.wait()
        await self._require(namespace, measure_need)

    async def _require(self, namespace: str, measure_need: Callable[[], int]) -> None:
        for directory in (await self._features.describe()).data_dirs[-1:]:  # The last directory has the layers.
            with suppress(OSError):  # A containerized agent may not see Docker's directories.
                await self._artifacts.require_space(namespace, "loading the image", directory, measure_need)
