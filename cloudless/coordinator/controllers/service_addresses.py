"""Gives workloads their addresses, as `core.network.addresses` plans them, and tells when the range has no more."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from cloudless.coordinator.controllers.controller import wait_for_any
from cloudless.coordinator.controllers.event_messages import EventMessage
from cloudless.coordinator.state.apply import commit_changes
from cloudless.coordinator.state.commit import Committer
from cloudless.coordinator.state.replica import Replica
from cloudless.core.keys import Kind
from cloudless.core.model import Record, Severity, WorkloadRecord
from cloudless.core.network.addresses import Ref, plan_addresses
from cloudless.core.network.settings import network_of
from cloudless.core.state import Applied, Transition
from cloudless.core.tasks.discovered_ports import has_ports
from cloudless.ports import Clock

WATCHED = frozenset({Kind.SERVICE_ADDRESS, Kind.NETWORK, Kind.CLUSTER, None})
PERIOD_S = 300.0
RETRY_S = 1.0
PAUSE_A_WORKLOAD_S = 0.0001
"""A plan looks at all workloads: with this pause it takes a tenth of the leader's time at most."""


class AddressController:
    """`tell` records an event."""

    def __init__(self, replica: Replica, clock: Clock, tell: Callable[[EventMessage], None]) -> None:
        self._replica = replica
        self._clock = clock
        self._tell = tell
        self._changed = asyncio.Event()
        self._left_out: set[Ref] = set()

    async def run(self, term: int, committer: Committer) -> None:
        machine = self._replica.machine
        stop_listening = self._replica.listen(self._on_applied)
        try:
            while True:
                self._changed.clear()
                plan = plan_addresses(machine, self._clock.wall_ms())
                self._tell_left_out(set(plan.left_out))
                refused = await commit_changes(committer, self._replica, plan.changes)
                await self._clock.sleep(PAUSE_A_WORKLOAD_S * len(machine.workloads))
                await wait_for_any(self._changed, RETRY_S if refused else PERIOD_S)
        finally:
            stop_listening()

    def _on_applied(self, applied: Applied) -> None:
        if applied.kinds & WATCHED or (Kind.WORKLOAD in applied.kinds and any(map(_changes_need, applied.transitions))):
            self._changed.set()

    def _tell_left_out(self, left_out: set[Ref]) -> None:
        full = network_of(self._replica.machine).service_range
        words = f"no address of {full} is free: give a larger range to `cloudless network set --service-range`"
        for namespace, name in sorted(left_out - self._left_out):
            self._tell(("ServiceRangeFull", f"workload/{namespace}/{name}", words, Severity.ERROR))
        self._left_out = left_out


def _changes_need(transition: Transition) -> bool:
    return _has_ports(transition.before) != _has_ports(transition.after)


def _has_ports(record: Record | None) -> bool:
    return isinstance(record, WorkloadRecord) and has_ports(record.spec)
