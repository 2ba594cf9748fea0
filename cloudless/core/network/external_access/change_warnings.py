"""Warn users when a workload update will affect the clients of the workload."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.tasks.port_matching import match_ports, match_route_ports


def diff_network_defaults(before: WorkloadRecord, after: WorkloadRecord) -> tuple[tuple[str, str, str], ...]:
    """Return how an update changes port access and DNS resolution, which appear in no field of the manifest.

    Each change is a tuple (setting, before, after).
    """
    if not before.has_open_ports or after.has_open_ports:
        return ()
    ports = (("ports (open to)", "anybody", "the cluster"),) if _list_private_ports(after.spec) else ()
    return (*ports, ("names (resolved by)", "the host", "the cluster"))


def list_interruption_warnings(before: WorkloadRecord | None, after: WorkloadRecord) -> Iterator[str]:
    """Yield a warning for each port or route that the update makes unreachable, temporarily or permanently."""
    if before is None:
        return
    if diff_network_defaults(before, after) and (closed_ports := list_closed_ports(before.spec, after.spec)):
        yield (
            "spec.ports: the new defaults end the direct access to these ports from outside the cluster: "
            f"{', '.join(closed_ports)}; outside clients need a published port or `spec.ingress`"
        )
    matched = match_ports(after.spec.ports, before.spec.ports) | match_route_ports(after.spec, before.spec)
    previous = dict(_list_entry_points(before.spec))
    for name in dict.fromkeys(
        port for entry_point, port in _list_entry_points(after.spec) if entry_point in previous and port not in matched
    ):
        yield (
            f"spec.ports: traffic to port {name} will fail until a new task is ready, because the running tasks do "
            "not declare the port. To avoid downtime, roll out the new port before you send traffic to it"
        )


def list_closed_ports(before: WorkloadSpec, after: WorkloadSpec) -> list[str]:
    """Return the ports that lose their direct access with the current defaults, and get no replacement.

    A route or a published port that `before` already has is no replacement, because clients may not be using it.
    """
    matched = match_ports(after.ports, before.ports)
    private = _list_private_ports(after)
    return [name for name in private if _list_exposures(after, name) <= _list_exposures(before, matched.get(name))]


def _list_private_ports(spec: WorkloadSpec) -> list[str]:
    return [port.name for port in spec.ports if not port.host_port]


def _list_exposures(spec: WorkloadSpec, port_name: str | None) -> set[str]:
    published = {"publish" for port in spec.service.ports if port.published and port.name == port_name}
    routed = {"ingress" for route in spec.service.routes if route.port == port_name}
    return published | routed


def _list_entry_points(spec: WorkloadSpec) -> Iterator[tuple[tuple[str, object], str]]:
    """Yield the client-facing port numbers and routes of a workload. Each entry is paired with the name of its target
    port.
    """
    numbers = [("port", number, port.name) for port in spec.ports for number in (port.container_port, port.host_port)]
    for service_port in spec.service.ports:
        numbers += [
            ("port", service_port.port, service_port.name),
            ("publish", service_port.published, service_port.name),
        ]
    yield from (((kind, number), name) for kind, number, name in numbers if number)
    for route in spec.service.routes:
        yield from (((host, path), route.port) for host in route.hosts for path in route.prefixes if route.port)
