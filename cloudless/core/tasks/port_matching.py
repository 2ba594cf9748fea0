"""Match ports between two revisions of a workload, so that renaming a port does not interrupt traffic.

Routes and service port numbers refer to ports by name and are not part of the template. During a rollout they must
reach the tasks of the old template, and after a rollback they must refer to that template's ports.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from cloudless.core.model import Port, Route, ServicePort, ServiceSpec, WorkloadSpec

_MATCH_KEYS: tuple[Callable[[Port], object], ...] = (
    lambda port: port.name,
    lambda port: port.container_port,
    lambda port: port.host_port,
)


def match_ports(ports: tuple[Port, ...], others: tuple[Port, ...]) -> dict[str, str]:
    """Find the corresponding ports in two revisions of a workload. The result maps port names in `ports` to port names
    in `others`, and omits ports without a match.

    Ports correspond if they have the same protocol and the same name, or else the same number. They also correspond if
    each is the only port with that protocol on its side. A looser match could expose a port to the internet that was
    never meant to be public.
    """
    matched: dict[str, str] = {}
    for match_key in _MATCH_KEYS:
        free = {
            (other.protocol, match_key(other)): other.name for other in others if other.name not in matched.values()
        }
        for port in ports:
            if match_key(port) and (name := free.get((port.protocol, match_key(port)))):
                matched.setdefault(port.name, name)
    for port in ports:
        own_ports = [other for other in ports if other.protocol is port.protocol]
        other_ports = [other for other in others if other.protocol is port.protocol]
        if len(own_ports) == len(other_ports) == 1:
            matched[port.name] = other_ports[0].name
    return matched


def match_route_ports(spec: WorkloadSpec, earlier: WorkloadSpec) -> dict[str, str]:
    """Map each routed port of `spec` to the different port that its routes had in `earlier`.

    A port is omitted if its routes had several ports, so that no request reaches the port of another route.
    """
    names: dict[str, set[str]] = {}
    for route in spec.service.routes if _ties_routes_to_template(spec) else ():
        if previous := _find_previous_route(route, earlier):
            names.setdefault(route.port, set()).add(previous.port)
        elif any(port.name == route.port for port in earlier.ports):
            names.setdefault(route.port, set()).add(route.port)
    return {name: old for name, (old, *others) in names.items() if name and old not in ("", name) and not others}


def _ties_routes_to_template(spec: WorkloadSpec) -> bool:
    """Return whether a route's new port applies only to new tasks. Otherwise it applies to all tasks immediately."""
    return spec.rollout.prefer_start_first or bool(spec.readiness_probe and spec.readiness_probe.required_ports)


def _find_previous_route(route: Route, earlier: WorkloadSpec) -> Route | None:
    same_paths = (previous for previous in earlier.service.routes if previous.paths == route.paths)
    return next((previous for previous in same_paths if not set(previous.hosts).isdisjoint(route.hosts)), None)


def fit_service(spec: WorkloadSpec, earlier: WorkloadSpec) -> ServiceSpec:
    """Return the service settings of `spec`, adapted for tasks that still use the ports of the older spec `earlier`.

    Settings that match no port in `earlier` are omitted.

    The result has no host, path or published port that `spec` lacks, because another workload may have claimed those in
    the meantime.
    """
    restores_ports = _ties_routes_to_template(spec)
    if spec.ports == earlier.ports and not restores_ports:
        return spec.service
    names = match_ports(spec.ports, earlier.ports)
    ports = (_fit_numbers(port, spec, earlier, names) for port in earlier.ports)
    routes = (_fit_route(route, earlier, names, restores_port=restores_ports) for route in spec.service.routes)
    return replace(
        spec.service,
        aliases=spec.service.aliases if earlier.ports or earlier.container.discover_ports else (),
        ports=tuple(port for port in ports if port.port or port.published or port.published_address),
        routes=tuple(route for route in routes if route.port or route.redirect),
    )


def _fit_route(route: Route, earlier: WorkloadSpec, names: dict[str, str], *, restores_port: bool) -> Route:
    """Return a copy of an ingress route whose target port is replaced with the matching port of the older spec
    `earlier`.

    With `restores_port`, or if no port matches, use the port that the route had in the earlier template.
    """
    previous = None if route.redirect else _find_previous_route(route, earlier)
    if previous is not None and previous.port and (restores_port or route.port not in names):
        return replace(route, port=previous.port, protocol=previous.protocol)
    return replace(route, port=names.get(route.port, ""))


def _fit_numbers(port: Port, spec: WorkloadSpec, earlier: WorkloadSpec, names: dict[str, str]) -> ServicePort:
    """Return the service port number and the published port number to use for `port`, which belongs to the older spec
    `earlier`.

    These are the numbers of the corresponding current port, or else the port's previous numbers if they are free.
    """
    same_protocol = [other for other in earlier.ports if other.protocol is port.protocol]
    present = {other.name for other in spec.ports if other.protocol is port.protocol}
    served = [other for other in spec.service.ports if other.name in present]
    result = next((other for other in served if names.get(other.name) == port.name), ServicePort(name=port.name))
    if port.name not in names.values():
        previous = next((other for other in earlier.service.ports if other.name == port.name), result)
        is_taken = any(other.port == previous.port for other in served if other.name in names)
        publisher = next(
            (other for other in served if other.name not in names and other.published == previous.published), result
        )
        result = replace(
            previous,
            port=0 if is_taken else previous.port,
            published=publisher.published,
            published_address=publisher.published_address,
        )
    used_numbers = {
        number for other in same_protocol if other is not port for number in (other.host_port, other.container_port)
    }
    is_own = any(result.published == other.host_port for other in same_protocol)
    return replace(
        result,
        name=port.name,
        port=0 if result.port in used_numbers else result.port,
        published=0 if is_own else result.published,
        published_address="" if is_own else result.published_address,
    )
