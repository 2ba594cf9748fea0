"""Hold a task's stop signal back until no node sends it new connections.

First the coordinators' map has to be without the task. Then the primary session asks whether all reachable nodes have
applied a map of that revision. `core.network.map.own_tasks` says for how long that may take.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable

from loguru import logger

from cloudless.agent.network.changes import Changes
from cloudless.agent.network.held_map import HeldMap
from cloudless.core.network.map.own_tasks import find_drain_s
from cloudless.core.tasks.local_task import LocalTask

SETTLE_S = 0.1
"""A connection that was sent its way at the last moment has to arrive, and be accepted."""


class Drain:
    """`find_unanswered_s` returns for how long no coordinator has answered. `outcomes` counts how waits have ended."""

    def __init__(self, held: HeldMap, changes: Changes, find_unanswered_s: Callable[[], float]) -> None:
        self.outcomes = Counter({"drained": 0, "timeout": 0})
        self._held = held
        self._changes = changes
        self._find_unanswered_s = find_unanswered_s
        self._awaited: list[int] = []
        self._spread_revision = 0

    @property
    def awaited_revision(self) -> int:
        """The first revision that a task waits for, 0 if none does."""
        return min((revision for revision in self._awaited if revision > self._spread_revision), default=0)

    def take_spread(self, revision: int) -> None:
        """Take a coordinator's word that all nodes have applied this revision."""
        self._spread_revision = revision
        self._changes.notify()

    async def wait(self, task: LocalTask) -> None:
        """Return when the task may get its stop signal."""
        limit_s = find_drain_s(task, self._find_unanswered_s())
        if not limit_s or not self._held.revision:
            return
        try:
            async with asyncio.timeout(limit_s):
                await self._changes.until(lambda: not self._held.assembly.has_task(task.id))
                await self._wait_until_spread(self._held.revision)
                await asyncio.sleep(SETTLE_S)
            self.outcomes["drained"] += 1
        except TimeoutError:
            self.outcomes["timeout"] += 1
            logger.info("task {task}: is stopped after {:.1f} s, though a node may still use it", limit_s, task=task.id)

    async def _wait_until_spread(self, revision: int) -> None:
        self._awaited.append(revision)
        self._changes.notify()
        try:
            await self._changes.until(lambda: self._spread_revision >= revision)
        finally:
            self._awaited.remove(revision)
            self._changes.notify()
