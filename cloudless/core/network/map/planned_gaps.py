"""Track the planned stops of databases, so that the proxies hold the requests of the sites that use them.

A *planned gap* starts when the last ready task of a service is stopped on purpose, if that task has a volume and a
service with routes depends on it, directly or indirectly. A crash, a fence and a failover start no gap.

1. The routed dependents get `awaits_dependency`, so every proxy holds their new requests.
2. The stopping task remains a backend of its service address. It counts as busy while a dependent has requests in
   flight, which delays its stop signal (`agent.network.connection_drain`).
3. Each agent ends the gap when a ready task accepts connections (`agent.network.gap_monitor`).

Gaps are not stored. An agent that starts after the old task has exited holds nothing.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.model import PortProtocol, TaskDesired
from cloudless.core.network.map.service_map_entries import SERVICES, MapEntry, service_key
from cloudless.core.network.service_map import MappedService
from cloudless.core.tasks.discovered_ports import list_discovered


def is_stateful_server(desired: TaskDesired, ports: Mapping[str, int]) -> bool:
    """Return whether a task writes to a volume that outlives it, and has a TCP port that other services could use."""
    writable = (volume for volume in desired.spec.volumes if not volume.read_only)
    has_volume = any(volume.persistent or volume.host_path or volume.on_drive for volume in writable)
    known_ports = (*desired.spec.ports, *list_discovered(ports))
    return has_volume and any(port.protocol is PortProtocol.TCP for port in known_ports)


def list_tcp_endpoints(service: MappedService) -> list[tuple[str, int]]:
    """Return the host and the port number of each TCP port of the service's backends on responsive nodes."""
    names = [port.name for port in service.ports if port.protocol is PortProtocol.TCP]
    tasks = (task for task in service.backends if not task.doubtful)
    return [(task.host, task.ports[name]) for task in tasks for name in names if name in task.ports]


def list_dependencies(entries: Mapping[str, MapEntry], key: str) -> set[str]:
    """Return the keys of the services that the service at `key` depends on, directly or indirectly."""
    found: set[str] = set()
    pending = [key]
    while pending:
        entry = entries.get(pending.pop())
        if entry is None or entry.service is None:
            continue
        direct = {service_key(entry.service.namespace, name) for name in entry.service.dependencies}
        pending += sorted(direct - found)
        found |= direct
    return found - {key}


def has_routed_dependent(entries: Mapping[str, MapEntry], key: str) -> bool:
    return any(key in list_dependencies(entries, routed) for routed in list_routed_neighbors(entries, key))


def list_routed_neighbors(entries: Mapping[str, MapEntry], key: str) -> list[str]:
    """Return the keys of the services that have routes and are in the same namespace as the service at `key`."""
    prefix = service_key(key.removeprefix(SERVICES).partition("/")[0], "")
    return [
        other for other, entry in entries.items() if entry.service and entry.service.routes and other.startswith(prefix)
    ]
