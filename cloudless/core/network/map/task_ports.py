"""Join the ports of a service with those of its tasks, which may be of another template, or have discovered some."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.model import Port
from cloudless.core.network.map.entries import MapEntry
from cloudless.core.network.service_map import MappedPort, MappedService
from cloudless.core.tasks.discovered_ports import build_discovered, is_discovered, list_discovered
from cloudless.core.tasks.renamed_ports import match_ports


def fit_ports(numbers: Mapping[str, int], declared: tuple[Port, ...], service: MapEntry) -> dict[str, int]:
    """Return a task's numbers by the names that the service has for them.

    A port that one template declares and the other discovers is the same port, so a rollout does not interrupt it.
    """
    names = match_ports(service.declared_ports, declared)
    names |= {port.name: _as_discovered(port) for port in service.declared_ports if _as_discovered(port) in numbers}
    if service.service is not None and service.service.discovers_ports:
        names |= {_as_discovered(port): port.name for port in declared if port.container_port}
        names |= {name: name for name in numbers if is_discovered(name)}
    return {name: numbers[own] for name, own in names.items() if own in numbers}


def add_discovered(service: MappedService) -> MappedService:
    """Return the service with every port that a task of it has discovered, unless a declared one has that number."""
    taken = {(port.protocol, number) for port in service.ports for number in port.numbers}
    found = (
        MappedPort(name=port.name, protocol=port.protocol, numbers=(port.container_port,))
        for port in list_discovered({name for task in service.tasks for name in task.ports})
        if (port.protocol, port.container_port) not in taken
    )
    return replace(service, ports=(*service.ports, *found))


def _as_discovered(port: Port) -> str:
    return build_discovered(port.protocol, port.container_port).name
