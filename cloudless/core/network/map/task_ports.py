"""Determine which port of each task receives the traffic for each port of a service.

A task may use a different template than the service, or may have discovered additional ports.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import TYPE_CHECKING

from cloudless.core.model import Port, RevisionRecord, WorkloadRecord
from cloudless.core.network.map.service_map_entries import EarlierRoutePorts, MapEntry
from cloudless.core.network.service_map import MappedPort, MappedService
from cloudless.core.tasks.discovered_ports import build_discovered, is_discovered, list_discovered
from cloudless.core.tasks.port_matching import match_ports, match_route_ports

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import View


def list_earlier_route_ports(view: View, record: WorkloadRecord) -> list[EarlierRoutePorts]:
    """Return an entry for each earlier template, oldest first, if any of them serves the routes on other ports."""
    entries = []
    for generation in record.history if record.spec.service.routes else ():
        stored = view.entries_of(RevisionRecord).get((record.namespace, record.name, str(generation)))
        if stored is not None:
            names = match_route_ports(record.spec, stored.record.spec)
            entries.append(EarlierRoutePorts(generation=generation, names=names))
    return entries if any(entry.names for entry in entries) else []


def fit_route_ports(numbers: Mapping[str, int], generation: int, service: MapEntry) -> dict[str, int]:
    """Return `MappedTask.route_ports` for a task of a service that has `earlier_route_ports`.

    The previous port name of a route stays valid, because a proxy uses it until its configuration has been reloaded.
    """
    names = next((entry.names for entry in service.earlier_route_ports if entry.generation == generation), {})
    routed = {route.port for route in service.service.routes} if service.service else set()
    previous = service.earlier_route_ports[-1].names
    aliases = {old: names.get(new, new) for new, old in previous.items() if old not in routed}
    return {name: numbers[own] for name, own in {**aliases, **names}.items() if own in numbers}


def fit_ports(numbers: Mapping[str, int], declared: tuple[Port, ...], service: MapEntry) -> dict[str, int]:
    """Return a task's port numbers, keyed by the service's port names.

    A port that is declared in one template and discovered under the other is treated as the same port, so a rollout
    does not interrupt it.
    """
    names = match_ports(service.declared_ports, declared)
    names |= {port.name: _as_discovered(port) for port in service.declared_ports if _as_discovered(port) in numbers}
    if service.service is not None and service.service.discovers_ports:
        names |= {_as_discovered(port): port.name for port in declared if port.container_port}
        names |= {name: name for name in numbers if is_discovered(name)}
    return {name: numbers[task_name] for name, task_name in names.items() if task_name in numbers}


def add_discovered(service: MappedService) -> MappedService:
    """Return a copy of the service that also includes the ports that its tasks listen on but do not declare. These are
    called discovered ports.

    A discovered port is skipped if a declared port has the same number.
    """
    taken = {(port.protocol, number) for port in service.ports for number in port.numbers}
    discovered = (
        MappedPort(name=port.name, protocol=port.protocol, numbers=(port.container_port,))
        for port in list_discovered({name for task in (*service.tasks, *service.unready_tasks) for name in task.ports})
        if (port.protocol, port.container_port) not in taken
    )
    return replace(service, ports=(*service.ports, *discovered))


def _as_discovered(port: Port) -> str:
    return build_discovered(port.protocol, port.container_port).name
