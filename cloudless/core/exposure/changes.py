"""What a change of a workload does to those who reach it, told before they find out."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import WorkloadRecord, WorkloadSpec
from cloudless.core.network.settings import LEVEL
from cloudless.core.tasks.renamed_ports import match_ports
from cloudless.core.versions import has_reached


def diff_defaults(spec: WorkloadSpec, before: str, after: str) -> tuple[tuple[str, str, str], ...]:
    """Return (what, before, after) that the defaults of another level change, although no field says it."""
    if has_reached(before, LEVEL) or not has_reached(after, LEVEL):
        return ()
    ports = (("ports (open to)", "anybody", "the cluster"),) if _list_closed(spec) else ()
    return (*ports, ("names (resolved by)", "the host", "the cluster"))


def tell_interruptions(before: WorkloadRecord | None, after: WorkloadRecord) -> Iterator[str]:
    """Yield a warning for each way to the workload that the change closes, for good or for a while."""
    if before is None:
        return
    if diff_defaults(after.spec, before.defaults_level, after.defaults_level) and (closed := _list_closed(after.spec)):
        yield (
            f"spec.ports: the new defaults close {', '.join(closed)} to hosts outside the cluster; these need publish, "
            "hostPort or ingress"
        )
    matched = match_ports(after.spec.ports, before.spec.ports)
    had = dict(_list_ways(before.spec))
    for name in dict.fromkeys(port for way, port in _list_ways(after.spec) if way in had and port not in matched):
        yield (
            f"spec.ports: the running tasks have no port {name}, so nothing answers there until a new one is ready; "
            "to avoid that, add a port in one rollout and use it in the next"
        )


def _list_closed(spec: WorkloadSpec) -> list[str]:
    return [port.name for port in spec.ports if not port.host_port]


def _list_ways(spec: WorkloadSpec) -> Iterator[tuple[tuple[str, object], str]]:
    """Yield each number and route by which clients come, with the name of the port that it leads to."""
    numbers = [("port", number, port.name) for port in spec.ports for number in (port.container_port, port.host_port)]
    for one in spec.service.ports:
        numbers += [("port", one.port, one.name), ("publish", one.published, one.name)]
    yield from (((kind, number), name) for kind, number, name in numbers if number)
    for route in spec.service.routes:
        yield from (((host, path), route.port) for host in route.hosts for path in route.prefixes if route.port)
