"""Adopt the running digests of workloads whose registry tags are not pinned, for example after an upgrade."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Protocol

from cloudless.coordinator.controllers.controller import wait_for_event
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.keys import Kind
from cloudless.core.model import WorkloadRecord
from cloudless.core.registry_images.selection import list_unpinned_workloads
from cloudless.core.state import Applied
from cloudless.ports import Clock

PERIOD_S = 10.0


class Adopter(Protocol):
    async def adopt(self, records: Sequence[WorkloadRecord]) -> None: ...


class ImageDigestController:
    def __init__(self, replica: Replica, clock: Clock, build_adopter: Callable[[Committer], Adopter]) -> None:
        self._replica = replica
        self._clock = clock
        self._build_adopter = build_adopter
        self._cluster_changed = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening, adopter = self._replica.listen(self._on_applied), None
        try:
            while True:
                self._cluster_changed.clear()
                if records := list_unpinned_workloads(self._replica.machine):
                    adopter = adopter or self._build_adopter(committer)
                    await adopter.adopt(records)
                await wait_for_event(self._cluster_changed, PERIOD_S)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        if Kind.CLUSTER in applied.kinds:  # The feature level may have been raised.
            self._cluster_changed.set()
