"""Add, change or remove the route of one host name and path, in a stored workload or in a Compose file."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from enum import Enum
from typing import Any

from cloudless.core.manifest.declarations.network import SERVICE_ROUTE_OPTIONS
from cloudless.core.model import ExecutorKind, PortProtocol, Probe, Route, RouteProtocol, RouteTls, WorkloadSpec
from cloudless.core.network.external_access.route_bypasses import is_subpath
from cloudless.errors import Conflict

_ADDRESS_KEYS = ("host", "hosts", "path", "paths", "port", "tls")


class RouteAction(Enum):
    ADD = "ADD"
    SET_PORT = "SET_PORT"
    REMOVE = "REMOVE"


@dataclass(frozen=True, slots=True, kw_only=True)
class RouteEdit:
    """`host` and `path` are normalized. `port` is the name of a declared port, or the number that tasks listen on."""

    action: RouteAction
    host: str
    path: str = "/"
    port: int | str = ""
    tls: RouteTls = RouteTls.AUTO

    def matches(self, route: Route) -> bool:
        return self.host in route.hosts and self.path.lower() in route.prefixes

    def __str__(self) -> str:
        return self.host + self.path.rstrip("/")


def build_missing_port(spec: WorkloadSpec, edit: RouteEdit) -> dict[str, Any] | None:
    """Return the entry of `ports` that the edit needs, with the name that a Compose file would give it."""
    if isinstance(edit.port, str) or _find_port_name(spec, edit.port):
        return None
    is_on_host = spec.executor is ExecutorKind.PROCESS or spec.container.host_network
    return {"name": f"tcp-{edit.port}", "hostPort" if is_on_host else "containerPort": edit.port}


def edit_ingress(entries: Sequence[Any], spec: WorkloadSpec, edit: RouteEdit) -> list[Any]:
    """Return the edited `ingress` list. Raises Conflict if there is no route to change.

    `entries` are the routes of `spec` as the user wrote them, so they can contain Compose variables.
    """
    routes, result = spec.service.routes, []
    if edit.action is RouteAction.SET_PORT and not any(map(edit.matches, routes)):
        raise Conflict(f"the service has no route for {edit}")
    port = _find_port_name(spec, edit.port) or f"tcp-{edit.port}"
    for entry, route in zip(entries, routes, strict=True):
        mapping = {"host": entry} if isinstance(entry, str) else entry
        if route.port and mapping.get("port") is None and build_missing_port(spec, edit):
            entry = mapping = {**mapping, "port": _refer_to(spec, route.port)}  # With two ports, there is no default.
        if not edit.matches(route) or (edit.action is RouteAction.SET_PORT and route.port == port):
            result.append(entry)
            continue
        *others, selected = _split_entry(mapping, route, edit)
        result += others
        if edit.action is RouteAction.SET_PORT:
            result.append({**selected, "port": _refer_to(spec, port)})
    if edit.action is RouteAction.ADD:
        result.append(_build_entry(spec, edit, port) | _find_common_options(entries, routes))
        result += _copy_private_paths(entries, spec, edit, port)
    return result


def follow_routed_ports(spec: WorkloadSpec, routes: Sequence[Route]) -> Probe | None:
    """Return the readiness probe for new `routes`. A probe that checked the routed ports continues to do so."""
    probe, ports = spec.readiness_probe, _list_ports(routes)
    if probe is None or not probe.required_ports or probe.required_ports != _list_ports(spec.service.routes):
        return probe
    if probe.prefers_image and probe.port == probe.required_ports[0]:  # `add_routed_defaults` created the probe.
        return replace(probe, port=ports[0], required_ports=ports) if ports else None
    return replace(probe, required_ports=ports)


def _list_ports(routes: Sequence[Route]) -> tuple[str, ...]:
    return tuple(sorted({route.port for route in routes if route.port}))


def _find_port_name(spec: WorkloadSpec, wanted: int | str) -> str:
    if isinstance(wanted, str):
        return wanted
    ports = (port for port in spec.ports if port.protocol is PortProtocol.TCP)
    return next((port.name for port in ports if wanted == (port.container_port or port.host_port)), "")


def _refer_to(spec: WorkloadSpec, name: str) -> int | str:
    """Prefer the number of a port to its generated name, unless the number could mean another port."""
    if not (match := re.fullmatch(r"tcp-([0-9]{1,5})", name)):
        return name
    number = int(match[1])
    owners = [port.name for port in spec.ports if number in (port.container_port, port.host_port)]
    owners += [port.name for port in spec.service.ports if port.port == number]
    return number if set(owners) == {port.name for port in spec.ports if port.name == name} else name


def _split_entry(entry: dict[str, Any], route: Route, edit: RouteEdit) -> Iterator[dict[str, Any]]:
    """Split an entry that has several hosts or paths. The last part has only the edited host and path."""
    for key, values, index in (
        ("hosts", route.hosts, route.hosts.index(edit.host)),
        ("paths", route.paths, route.prefixes.index(edit.path.lower())),
    ):
        if len(values) > 1:
            written = entry[key] if len(entry[key]) == len(values) else values  # The parser drops duplicates.
            yield {**entry, key: [*written[:index], *written[index + 1 :]]}
            entry = {**entry, key: [written[index]]}
    yield entry


def _build_entry(spec: WorkloadSpec, edit: RouteEdit, port: str) -> dict[str, Any]:
    """A new route gets the protocol of its port, and the restrictions of a route that serves the same content."""
    siblings = [route for route in spec.service.routes if route.port == port]
    entry = {
        "host": edit.host,
        "path": edit.path.rstrip("/"),
        "port": _refer_to(spec, port),
        "tls": "" if edit.tls is RouteTls.AUTO else edit.tls.name.lower(),
        "protocol": next((route.protocol.name for route in siblings if route.protocol is not RouteProtocol.HTTP), ""),
        **_find_restrictions(siblings, edit),
    }
    return {key: value for key, value in entry.items() if value}


def _copy_private_paths(
    entries: Sequence[Any], spec: WorkloadSpec, edit: RouteEdit, port: str
) -> Iterator[dict[str, Any]]:
    """Repeat the private routes below the path of a new route for its host, unless that host already routes them."""
    routed = {prefix for route in spec.service.routes if edit.host in route.hosts for prefix in route.prefixes}
    routed.add(edit.path.lower())
    for entry, route in zip(entries, spec.service.routes, strict=True):
        for path in route.paths if route.is_private and route.port == port else ():
            if is_subpath(path, edit.path) and path.lower() not in routed:
                routed.add(path.lower())
                options = {key: value for key, value in entry.items() if key not in _ADDRESS_KEYS}
                tls = {} if edit.tls is RouteTls.AUTO else {"tls": edit.tls.name.lower()}
                yield {"host": edit.host, "path": path, "port": _refer_to(spec, port), **tls, **options}


def _find_common_options(entries: Sequence[Any], routes: Sequence[Route]) -> dict[str, Any]:
    """Return the options that a service can set as they are written, if all routes to the tasks have the same value."""
    forwarding = [entry for entry, route in zip(entries, routes, strict=True) if not route.redirect]
    if not forwarding or any(isinstance(entry, str) for entry in forwarding):
        return {}
    first, *others = map(_read_service_options, forwarding)
    return {name: value for name, value in first.items() if all(other.get(name) == value for other in others)}


def _read_service_options(entry: dict[str, Any]) -> dict[str, Any]:
    return {option.name: entry[key] for option in SERVICE_ROUTE_OPTIONS for key in option.spellings if key in entry}


def _find_restrictions(routes: Sequence[Route], edit: RouteEdit) -> dict[str, Any]:
    """Prefer the route that receives these requests now, then the longest path, and then a private route."""
    candidates = [
        (edit.host in route.hosts, len(prefix), route.is_private, route)
        for route in routes
        for prefix in route.prefixes
        if is_subpath(edit.path, prefix)
    ]
    if not candidates:
        return {}
    route = max(candidates, key=lambda candidate: candidate[:-1])[-1]
    auth = route.forward_auth and {"url": route.forward_auth.url, "copyHeaders": list(route.forward_auth.copy_headers)}
    return {"basicAuth": route.basic_auth, "allowFrom": list(route.allow_from), "forwardAuth": auth}
