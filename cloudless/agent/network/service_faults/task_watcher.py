"""Find the tasks on this node that are paused, or that do not listen on a routed port or a published TCP port.

An open port is recognized from the socket tables, so a healthy task receives no connections.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Iterator
from dataclasses import dataclass, field, replace
from math import inf

from cloudless.adapters.host.procfs import has_routes, is_paused
from cloudless.agent.tasks.port_checks import PortFailure, check_port, is_visible, list_open_ports
from cloudless.core.model import Port, PortProtocol, TaskState
from cloudless.core.model.network.service_fault import (
    BACKUP_FREEZE,
    DISCONNECTED,
    PAUSED,
    PORT_CLOSED,
    PORT_NEVER_OPENED,
    PORT_STARTING,
    ServiceFault,
)
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.readiness_budget import CLOSED_PORT_S, WRONG_PORT_S
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import Clock

HEALTHY_PERIOD_S = 20.0
FAILING_PERIOD_S = 5.0
CHECKS_PER_UPDATE_MAX = 8
"""Bounds the CPU time on a node with many tasks, because the kernel takes milliseconds to list a socket table."""
CONFIRMATION_S = 15.0


@dataclass(slots=True)
class _Watched:
    """The results for one task. The key of a pause or a disconnection is "", and the other keys are port names."""

    attempt: int | None = None
    due_s: float = -inf
    was_connected: bool = False
    opened: set[str] = field(default_factory=set)
    failing_since_s: dict[str, float] = field(default_factory=dict)
    faults: dict[str, ServiceFault] = field(default_factory=dict)

    @property
    def check_order(self) -> tuple[bool, float]:
        """Unconfirmed failures come first, because a pass over all tasks can take minutes."""
        return self.failing_since_s.keys() <= self.faults.keys(), self.due_s


class TaskWatcher:
    """`host` is the IP address of the tasks' ports."""

    def __init__(self, host: str, clock: Clock) -> None:
        self._host = host
        self._clock = clock
        self._watched: dict[str, _Watched] = {}

    def list_faults(self) -> list[ServiceFault]:
        return [fault for _, watched in sorted(self._watched.items()) for _, fault in sorted(watched.faults.items())]

    def restore(self, faults: Iterable[ServiceFault]) -> None:
        for fault in faults:
            for task_id in fault.tasks:
                self._watched.setdefault(task_id, _Watched()).faults[fault.port] = fault
                self._watched[task_id].was_connected |= fault.reason == DISCONNECTED

    async def update(self, tasks: Iterable[LocalTask], services: ServiceMap, *, is_backup_freezing: bool) -> None:
        running = [t for t in tasks if t.wanted and t.state is TaskState.RUNNING and not t.desired.run]
        self._watched = {task.id: self._get_watched(task) for task in running}
        by_name = {(service.namespace, service.name): service for service in services.services}
        due = [task for task in running if self._watched[task.id].due_s <= self._clock.monotonic_s()]
        checks = (
            self._check(task, by_name.get((task.desired.namespace, task.desired.workload)), is_backup_freezing)
            for task in sorted(due, key=lambda task: self._watched[task.id].check_order)[:CHECKS_PER_UPDATE_MAX]
        )
        await asyncio.gather(*checks)

    def _get_watched(self, task: LocalTask) -> _Watched:
        watched = self._watched.get(task.id)
        if watched is None or watched.attempt not in (None, task.attempt):
            watched = _Watched()
        watched.attempt = task.attempt
        return watched

    async def _check(self, task: LocalTask, service: MappedService | None, is_backup_freezing: bool) -> None:
        watched, now_s, visible = self._watched[task.id], self._clock.monotonic_s(), is_visible(task)
        blank = ServiceFault(workload=f"{task.desired.namespace}/{task.desired.workload}", tasks=(task.id,), reason="")
        found: dict[str, ServiceFault] = {}
        is_connected = visible and has_routes(task.pid)
        watched.was_connected |= is_connected
        if visible and is_paused(task.pid):
            found = watched.faults | {"": replace(blank, reason=BACKUP_FREEZE if is_backup_freezing else PAUSED)}
        elif visible and watched.was_connected and not is_connected:
            found = {"": replace(blank, reason=DISCONNECTED)}
        # Without the socket tables, every check is a connection. Some databases block a client that keeps doing that.
        elif service and (ports := list(_list_exposed_ports(task, service, include_published=visible))):
            for name, failure in (await self._find_closed_ports(task, ports)).items():
                reason = _classify(task, watched, name, failure, now_s)
                found[name] = replace(blank, reason=reason, port=name, message=failure.message, hint=failure.hint)
            watched.opened |= {port.name for port in ports} - found.keys()
        self._record(watched, found, now_s)

    async def _find_closed_ports(self, task: LocalTask, ports: list[Port]) -> dict[str, PortFailure]:
        listening = await asyncio.to_thread(list_open_ports, self._host, task)
        suspects = [port for port in ports if (port.container_port or task.ports[port.name]) not in listening]
        failures = await asyncio.gather(*(check_port(self._host, task, port) for port in suspects))
        return {port.name: failure for port, failure in zip(suspects, failures, strict=True) if failure}

    def _record(self, watched: _Watched, found: dict[str, ServiceFault], now_s: float) -> None:
        """A fault keeps its first message until its reason changes, because a program's other ports can come and go."""
        watched.failing_since_s = {key: watched.failing_since_s.get(key, now_s) for key in found}
        reported, watched.faults = watched.faults, {}
        for key, fault in found.items():
            failing_s = now_s - watched.failing_since_s[key]
            if (previous := reported.get(key)) is not None:
                has_changed = (
                    previous.reason in (PORT_STARTING, BACKUP_FREEZE, DISCONNECTED) and previous.reason != fault.reason
                )
                watched.faults[key] = replace(fault, since_ms=previous.since_ms) if has_changed else previous
            elif failing_s >= CONFIRMATION_S:
                watched.faults[key] = replace(fault, since_ms=self._clock.wall_ms() - round(failing_s * 1000))
        is_settled = all(now_s - since_s > CLOSED_PORT_S for since_s in watched.failing_since_s.values())
        watched.due_s = now_s + (HEALTHY_PERIOD_S if is_settled else FAILING_PERIOD_S)


def _list_exposed_ports(task: LocalTask, service: MappedService, *, include_published: bool) -> Iterator[Port]:
    routed = {route.port for route in service.routes if not route.redirect}
    published = {port.name for port in service.ports if port.published and include_published}
    if mapped := next((mapped for mapped in service.tasks if mapped.id == task.id), None):
        # The ports of an earlier template can have other names.
        numbers = {*map(mapped.find_route_port, routed), *map(mapped.ports.get, published)}
    else:
        numbers = set(map(task.ports.get, routed | published))
    for port in task.desired.spec.ports:
        if port.protocol is PortProtocol.TCP and (number := task.ports.get(port.name)) and number in numbers:
            yield port


def _classify(task: LocalTask, watched: _Watched, port: str, failure: PortFailure, now_s: float) -> str:
    if port in watched.opened:
        return PORT_CLOSED
    probe = task.desired.spec.readiness_probe
    allowed_s = WRONG_PORT_S if failure.listens_elsewhere else CLOSED_PORT_S
    if probe is not None:
        allowed_s = max(allowed_s, probe.initial_delay_s + probe.start_period_s)
    return PORT_STARTING if now_s - task.attempt_started_s < allowed_s else PORT_NEVER_OPENED
