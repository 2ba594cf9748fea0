"""Load the controller for protected volumes once the cluster has one, so that other clusters need no memory for it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import TYPE_CHECKING

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.standbys.lag_tracker import LagTracker
from cloudless.coordinator.standbys.outage_timer import OutageTimer
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.keys import Kind
from cloudless.core.model import VolumeRecord, VolumeStandby
from cloudless.core.state import Applied
from cloudless.ports import Clock

if TYPE_CHECKING:
    from cloudless.coordinator.standbys.storage_interface import StandbyStorage


class StandbyController:
    """Construct this controller once per process, because it measures lags and outages on followers too."""

    def __init__(
        self, replica: Replica, heartbeats: HeartbeatTable, get_storage: Callable[[], StandbyStorage], clock: Clock
    ) -> None:
        self._replica = replica
        self._get_storage = get_storage
        self._clock = clock
        self.lags = LagTracker(replica, heartbeats, clock)
        self._outages = OutageTimer(replica, heartbeats, clock)

    async def run(self, term: int, committer: Committer) -> None:
        await self._wait_until_used()
        from cloudless.coordinator.standbys.context import StandbyContext
        from cloudless.coordinator.standbys.reconciler import StandbyReconciler

        context = StandbyContext(self._replica, committer, self._get_storage(), self._clock, term)
        await StandbyReconciler(context, self.lags, self._outages).run()

    async def _wait_until_used(self) -> None:
        is_used = asyncio.Event()

        def on_applied(applied: Applied) -> None:
            if Kind.VOLUME in applied.kinds and self._has_volumes():
                is_used.set()

        machine = self._replica.machine
        directories = (directory for node in machine.nodes.values() if node.info for directory in node.info.volumes)
        may_have_snapshots = any(directory.pooled for directory in directories)
        if may_have_snapshots or machine.entries_of(VolumeStandby) or self._has_volumes():
            return
        stop_listening = self._replica.listen(on_applied)
        try:
            await is_used.wait()
        finally:
            stop_listening()

    def _has_volumes(self) -> bool:
        records = (entry.record for entry in self._replica.machine.entries_of(VolumeRecord).values())
        return any(isinstance(record, VolumeRecord) and (record.protection or record.switch) for record in records)
