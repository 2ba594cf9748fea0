"""Keep two copies of each image and folder, and drop old versions; `core.artifacts.upkeep` says what is to be done.

A copy that fails is tried between other nodes, after growing pauses, for as long as it is needed.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from typing import Protocol

from loguru import logger

from cloudless.coordinator.state.apply import commit_changes
from cloudless.coordinator.state.commit import Committer
from cloudless.coordinator.state.replica import Replica
from cloudless.core.artifacts.holders import note_holder
from cloudless.core.artifacts.upkeep import Copy, plan_upkeep
from cloudless.core.model import ArtifactHolder
from cloudless.core.plan import Change
from cloudless.errors import CloudlessError
from cloudless.ports import Clock

COPIES_AT_ONCE_MAX = 2
LOOK_PERIOD_S = 5.0
PAUSE_MAX_S = 300.0


class Copier(Protocol):
    """What copies an artifact; see `api.storage.artifact_transfers`."""

    async def copy(self, namespace: str, digest: str, source: str, target: str) -> ArtifactHolder: ...


@dataclass(slots=True)
class _Copying:
    """The tries at one copy."""

    task: asyncio.Task[ArtifactHolder | None] | None = None
    failures: int = 0
    next_try_s: float = 0.0


class ArtifactKeeper:
    """The leader's. Nothing here is urgent to the second, so it looks now and then, and when a copy has ended."""

    def __init__(self, replica: Replica, copier: Copier, clock: Clock) -> None:
        self._replica = replica
        self._copier = copier
        self._clock = clock
        self._copies: dict[tuple[str, str], _Copying] = {}

    async def run(self, term: int, committer: Committer) -> None:
        try:
            while True:
                plan = plan_upkeep(self._replica.machine, self._clock.wall_ms())
                wanted = {(copy.stored.key, copy.digest): copy for copy in plan.copies}
                noted = self._take_ended(wanted)
                if changes := noted or plan.changes:
                    for change in changes:
                        logger.info("{}", change.reason)
                    await commit_changes(committer, self._replica, changes)
                if noted:
                    continue
                self._follow(wanted)
                if running := self._list_running():
                    await asyncio.wait(running, timeout=LOOK_PERIOD_S, return_when=asyncio.FIRST_COMPLETED)
                else:
                    await self._clock.sleep(LOOK_PERIOD_S)
        finally:
            running = self._list_running()
            self._follow({})
            await asyncio.gather(*running, return_exceptions=True)

    def _take_ended(self, wanted: dict[tuple[str, str], Copy]) -> tuple[Change, ...]:
        """Return what records the copies that are made. If that is refused, the agent's own report does it."""
        changes: dict[str, Change] = {}
        for key, copying in self._copies.items():
            if copying.task is None or not copying.task.done():
                continue
            holder, copying.task = copying.task.result(), None
            copying.failures += holder is None
            pause_s = min(PAUSE_MAX_S, 2.0 ** min(copying.failures, 16))
            copying.next_try_s = self._clock.monotonic_s() + pause_s
            if holder is not None and (copy := wanted.get(key)) is not None:
                change = note_holder(self._replica.machine, copy.stored, copy.digest, holder)
                changes |= {copy.stored.key: change} if change is not None else {}
        return tuple(changes.values())

    def _follow(self, wanted: dict[tuple[str, str], Copy]) -> None:
        """Copy what the plan says, and nothing else."""
        for key in sorted(self._copies.keys() - wanted.keys()):
            if (task := self._copies.pop(key).task) is not None:
                task.cancel()
        places = COPIES_AT_ONCE_MAX - len(self._list_running())
        for key, copy in wanted.items():
            copying = self._copies.setdefault(key, _Copying())
            if places > 0 and copying.task is None and copying.next_try_s <= self._clock.monotonic_s():
                copying.task = asyncio.create_task(self._copy(copy, copying.failures), name="artifact-copy")
                places -= 1

    async def _copy(self, copy: Copy, failures: int) -> ArtifactHolder | None:
        rounds, position = divmod(failures, len(copy.targets))
        source, target = copy.sources[rounds % len(copy.sources)], copy.targets[position]
        try:
            return await self._copier.copy(copy.stored.record.namespace, copy.digest, source, target)
        except CloudlessError as error:
            logger.warning("{} is not copied from {} to {}: {}", copy.stored.title, source, target, error)
            return None

    def _list_running(self) -> list[asyncio.Task[ArtifactHolder | None]]:
        return [copying.task for copying in self._copies.values() if copying.task is not None]
