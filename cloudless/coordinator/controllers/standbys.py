"""Start the reconciler of protected volumes once the cluster has such a volume, a snapshot or a restore point."""

from __future__ import annotations

import asyncio

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.lag_tracker import LagTracker
from cloudless.coordinator.standbys.outage_timer import OutageTimer
from cloudless.coordinator.standbys.reconciler import StandbyReconciler
from cloudless.coordinator.standbys.storage_interface import StandbyStorage
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.core.keys import Kind
from cloudless.core.model import VolumeRecord, VolumeStandby
from cloudless.core.state import Applied
from cloudless.core.state.releases import list_projects
from cloudless.ports import Clock


class StandbyController:
    """Construct this controller once per process, because it measures lags and outages on followers too."""

    def __init__(self, replica: Replica, heartbeats: HeartbeatTable, storage: StandbyStorage, clock: Clock) -> None:
        self._replica = replica
        self._storage = storage
        self._clock = clock
        self.lags = LagTracker(replica, heartbeats, clock)
        self._outages = OutageTimer(replica, heartbeats, clock)

    async def run(self, term: int, committer: Committer) -> None:
        await self._wait_until_used()
        context = StandbyContext(self._replica, committer, self._storage, self._clock, term)
        await StandbyReconciler(context, self.lags, self._outages).run()

    async def _wait_until_used(self) -> None:
        is_used = asyncio.Event()

        def on_applied(applied: Applied) -> None:
            if applied.kinds & {Kind.VOLUME, Kind.PROJECT} and self._has_volumes():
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
        entries = self._replica.machine.entries_of(VolumeRecord).values()
        releases = (release for project in list_projects(self._replica.machine) for release in project.releases)
        has_points = any(release.restore_point for release in releases)
        records = (entry.record for entry in entries)
        return has_points or any(record.protection or record.switch or record.undo_snapshots for record in records)
