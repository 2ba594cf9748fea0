"""Find the public routes that serve what another route of the same workload restricts."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.model import Port, Route, WorkloadSpec


class PrivatePath(NamedTuple):
    """One path of a private route. `target` identifies the task's port."""

    route: Route
    prefix: str
    target: int | str

    @property
    def task_path(self) -> str:
        """The path as the task receives it."""
        return "/" if self.route.strip_path else self.prefix

    def includes(self, other: PrivatePath) -> bool:
        return self.target == other.target and is_subpath(other.task_path, self.task_path)

    def __str__(self) -> str:
        return f"the `{name_restriction(self.route)}` of {self.route.hosts[0]}{self.prefix.rstrip('/')}"


class RouteBypass(NamedTuple):
    """Everyone can request the content of `private` at `host` and `path`."""

    host: str
    path: str
    private: PrivatePath


def name_restriction(route: Route) -> str:
    return "basicAuth" if route.basic_auth else "forwardAuth" if route.forward_auth else "allowFrom"


def is_subpath(path: str, prefix: str) -> bool:
    """Return whether a route with `prefix` matches `path`."""
    return f"{path.lower()}/".startswith(f"{prefix.lower().rstrip('/')}/")


def list_private_paths(spec: WorkloadSpec) -> list[PrivatePath]:
    routes = (route for route in spec.service.routes if route.is_private and route.port)
    return [PrivatePath(route, prefix, _find_target(spec, route)) for route in routes for prefix in route.prefixes]


def list_route_bypasses(spec: WorkloadSpec) -> Iterator[RouteBypass]:
    """A public route for a path below a private one, such as a webhook, is a deliberate exception."""
    public = [route for route in spec.service.routes if route.port and not route.is_private]
    for private in list_private_paths(spec):
        for route in (route for route in public if _find_target(spec, route) == private.target):
            for prefix in route.prefixes:
                path = prefix.rstrip("/") + private.task_path if route.strip_path else private.task_path
                hosts = (host for host in route.hosts if _select_route(spec, host, path) is route)
                yield from (RouteBypass(host, path, private) for host in hosts)


def identify_port(port: Port) -> int | str:
    """Return the number on which the task listens, which survives a rename, or the name if the agent chooses it."""
    return port.container_port or port.host_port or port.name


def _find_target(spec: WorkloadSpec, route: Route) -> int | str:
    return next((identify_port(port) for port in spec.ports if port.name == route.port), route.port)


def _select_route(spec: WorkloadSpec, host: str, path: str) -> Route | None:
    routes = (route for route in spec.service.routes if host in route.hosts)
    matches = {prefix: route for route in routes for prefix in route.prefixes if is_subpath(path, prefix)}
    return matches[max(matches, key=len)] if matches else None
