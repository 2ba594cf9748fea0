"""Keep the fences of running tasks consistent with the protection of their volumes."""

from __future__ import annotations

import asyncio

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.keys import Kind
from cloudless.core.model import TaskDesired
from cloudless.core.state import Applied
from cloudless.core.volumes.task_fences import plan_fence_updates
from cloudless.ports import Clock

PLAN_INTERVAL_MIN_S = 0.5


class FenceUpdater:
    """Leader controller that plans whenever a volume, or a task that mounts a volume, has changed."""

    def __init__(self, replica: Replica, clock: Clock) -> None:
        self._replica = replica
        self._clock = clock
        self._changed = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while True:
                self._changed.clear()
                if changes := plan_fence_updates(self._replica.machine):
                    await commit_changes(committer, self._replica, changes)
                else:
                    await self._changed.wait()
                await self._clock.sleep(PLAN_INTERVAL_MIN_S)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        for transition in applied.transitions:
            record = transition.after
            if transition.kind is Kind.VOLUME or (isinstance(record, TaskDesired) and record.volume_ids):
                self._changed.set()
