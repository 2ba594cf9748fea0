"""Which port of one template stands for which of another, so that renaming a port interrupts nothing.

Routes and service numbers name ports, and are no part of the template. During a rollout they have to reach tasks of the
old template, and after a rollback they have to name its ports.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

from cloudless.core.model import Port, Route, ServicePort, ServiceSpec, WorkloadSpec

_LIKENESSES: tuple[Callable[[Port], object], ...] = (
    lambda port: port.name,
    lambda port: port.container_port,
    lambda port: port.host_port,
)


def match_ports(ports: tuple[Port, ...], others: tuple[Port, ...]) -> dict[str, str]:
    """Return for the name of each port that of its counterpart among `others`, if it has one.

    That has its protocol and its name, or else its number. Failing both, it is the only port of that protocol, on both
    sides: a wider guess could send the internet to a port that was never meant for it.
    """
    matched: dict[str, str] = {}
    for likeness in _LIKENESSES:
        free = {(one.protocol, likeness(one)): one.name for one in others if one.name not in matched.values()}
        for port in ports:
            if likeness(port) and (name := free.get((port.protocol, likeness(port)))):
                matched.setdefault(port.name, name)
    for port in ports:
        ours = [one for one in ports if one.protocol is port.protocol]
        theirs = [one for one in others if one.protocol is port.protocol]
        if len(ours) == len(theirs) == 1:
            matched[port.name] = theirs[0].name
    return matched


def fit_service(spec: WorkloadSpec, earlier: WorkloadSpec) -> ServiceSpec:
    """Return the service of `spec` for the ports of `earlier`; what leads to none of them is left out.

    It has no host, path or published port that `spec` has not: another workload may have those by now.
    """
    if spec.ports == earlier.ports:
        return spec.service
    names = match_ports(spec.ports, earlier.ports)
    ports = (_fit_numbers(port, spec, earlier, names) for port in earlier.ports)
    routes = (_fit_route(route, earlier, names) for route in spec.service.routes)
    return replace(
        spec.service,
        aliases=spec.service.aliases if earlier.ports or earlier.container.discover_ports else (),
        ports=tuple(one for one in ports if one.port or one.published),
        routes=tuple(route for route in routes if route.port or route.redirect),
    )


def _fit_route(route: Route, earlier: WorkloadSpec, names: dict[str, str]) -> Route:
    """Send a route to the counterpart of its port, or else to where it led with the earlier template."""
    if route.redirect or route.port in names:
        return replace(route, port=names.get(route.port, ""))
    for was in earlier.service.routes:
        if was.paths == route.paths and not set(was.hosts).isdisjoint(route.hosts):
            return replace(route, port=was.port, protocol=was.protocol)
    return replace(route, port="")


def _fit_numbers(port: Port, spec: WorkloadSpec, earlier: WorkloadSpec, names: dict[str, str]) -> ServicePort:
    """Return the numbers of an earlier port: those of its counterpart, or else those it had, if they are free."""
    alike = [one for one in earlier.ports if one.protocol is port.protocol]
    present = {one.name for one in spec.ports if one.protocol is port.protocol}
    served = [one for one in spec.service.ports if one.name in present]
    found = next((one for one in served if names.get(one.name) == port.name), ServicePort(name=port.name))
    if port.name not in names.values():
        was = next((one for one in earlier.service.ports if one.name == port.name), found)
        is_taken = any(one.port == was.port for one in served if one.name in names)
        held = next((one for one in served if one.name not in names and one.published == was.published), found)
        found = replace(
            was, port=0 if is_taken else was.port, published=held.published, published_address=held.published_address
        )
    answering = {number for one in alike if one is not port for number in (one.host_port, one.container_port)}
    is_own = any(found.published == one.host_port for one in alike)
    return replace(
        found,
        name=port.name,
        port=0 if found.port in answering else found.port,
        published=0 if is_own else found.published,
        published_address="" if is_own else found.published_address,
    )
