"""Apply the protection that manifests and projects declare, and record an event when a standby changes its state."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cloudless.coordinator.controllers.event_messages import EventMessage
from cloudless.coordinator.controllers.standby_events import StandbyEvents
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core.model import NamespaceRecord, VolumeRecord, WorkloadRecord
from cloudless.core.protection.inheritance import plan_late_protections
from cloudless.core.standbys.declared_protection import plan_declared_protections
from cloudless.core.state import Applied
from cloudless.core.volumes.inherited_protection import map_protected_namespaces
from cloudless.core.volumes.protection_declarations import declares_protection
from cloudless.core.volumes.volume_lookup import uses_standbys
from cloudless.ports import Clock

CHECK_PERIOD_S = 2.0
"""The controller polls, because a standby starts to lag without any change to the cluster state."""


class ProtectionController:
    """Leader controller that is idle while no volume, manifest or project asks for protection."""

    def __init__(self, replica: Replica, clock: Clock, record_event: Callable[[EventMessage], None]) -> None:
        self._replica = replica
        self._clock = clock
        self._record_event = record_event
        self._needed = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while True:
                if self._is_in_use():
                    await self._run_while_in_use(committer)
                self._needed.clear()
                await self._needed.wait()
        finally:
            stop_listening()

    async def _run_while_in_use(self, committer: Committer) -> None:
        events = StandbyEvents(self._replica.machine, self._clock.wall_ms())
        while self._is_in_use():
            view = self._replica.machine
            if changes := plan_declared_protections(view) or list(plan_late_protections(view, self._clock.wall_ms())):
                await commit_changes(committer, self._replica, changes)
            for message in events.update(self._replica.machine, self._clock.wall_ms()):
                self._record_event(message)
            await self._clock.sleep(CHECK_PERIOD_S)

    def _is_in_use(self) -> bool:
        view = self._replica.machine
        if any(map(_asks_for_protection, map_protected_namespaces(view).values())):
            return True
        return uses_standbys(view) or any(_asks_for_protection(workload.record) for workload in view.workloads.values())

    def _on_applied(self, applied: Applied) -> None:
        if any(_asks_for_protection(transition.after) for transition in applied.transitions):
            self._needed.set()


def _asks_for_protection(record: object) -> bool:
    if isinstance(record, NamespaceRecord):
        return record.volume_protection is not None
    if isinstance(record, WorkloadRecord):
        return declares_protection(record.spec)
    return isinstance(record, VolumeRecord) and record.protection is not None
