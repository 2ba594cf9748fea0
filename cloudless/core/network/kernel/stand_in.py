"""What a node that has lost its service map makes rules of, until a coordinator sends another.

It closes the same ports to the same hosts as the lost one, and leads nowhere. If nothing is known of that one, it
closes every chosen port to all other hosts.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.network.service_map import MappedService, ServiceMap

_NO_RANGE = "240.0.0.0/30"
"""Reserved addresses: a guess at the cluster's range could hide the coordinators."""


def list_admitted(services: ServiceMap) -> tuple[str, ...]:
    """Return the hosts and ranges that reach closed ports, as the map names them."""
    return tuple(sorted({*(node.host for node in services.nodes), *services.trusted}))


def list_left_open(services: ServiceMap) -> tuple[str, ...]:
    """Return the workloads whose ports are not closed, as NAMESPACE/NAME."""
    return tuple(f"{service.namespace}/{service.name}" for service in services.services if service.open_ports)


def build_stand_in(admitted: Iterable[str], left_open: Iterable[str]) -> ServiceMap:
    names = (text.partition("/") for text in left_open)
    services = tuple(MappedService(namespace=namespace, name=name, open_ports=True) for namespace, _, name in names)
    return ServiceMap(service_range=_NO_RANGE, trusted=tuple(admitted), services=services)
