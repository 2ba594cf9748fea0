"""Find the authentication service of a route, and keep private routes closed on agents that cannot enforce them."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace
from typing import NamedTuple

from cloudless.core.model import ForwardAuth, PortProtocol, Route
from cloudless.core.network.network_membership import is_private, list_networks
from cloudless.core.network.service_map import MappedService
from cloudless.core.text.urls import split_url

_LOCK = "(private route)"
"""This is neither a valid header name nor a valid secret name."""


class AuthAddress(NamedTuple):
    namespace: str
    name: str
    port: int


def lock_for_old_agents(route: Route) -> Route:
    """Return a route as it appears in the service map, which all nodes share.

    An agent that is too old may ignore the restrictions. However, it responds with 503 if a header name is invalid, and
    it matches all spellings of a path that has basic auth.
    """
    if not route.allow_from and route.forward_auth is None:
        return route
    return replace(route, request_headers={**route.request_headers, _LOCK: ""}, basic_auth=route.basic_auth or _LOCK)


def unlock(route: Route) -> Route:
    """Remove the placeholders that `lock_for_old_agents` has added."""
    if _LOCK not in route.request_headers:
        return route
    headers = {name: value for name, value in route.request_headers.items() if name != _LOCK}
    return replace(route, request_headers=headers, basic_auth=route.basic_auth.removeprefix(_LOCK))


def parse_auth_address(auth: ForwardAuth, namespace: str) -> AuthAddress:
    """A short name never refers to another namespace, which could otherwise decide who gets access."""
    url = split_url(auth.url)
    name, _, other_namespace = url.host.partition(".")
    return AuthAddress(other_namespace or namespace, name, url.port or 80)


def find_auth_service(
    services: Iterable[MappedService], owner: MappedService, address: AuthAddress
) -> MappedService | None:
    """Return the service at an address. A private service in another namespace must share a network with `owner`."""
    networks = set(list_networks(owner))
    matches = [
        service
        for service in services
        if service.namespace == address.namespace
        and address.name in _list_names(service)
        and (service.namespace == owner.namespace or not is_private(service) or networks & set(list_networks(service)))
    ]
    exact = [service for service in matches if service.name == address.name] or matches
    return exact[0] if len(exact) == 1 else None


def map_tcp_ports(service: MappedService) -> dict[int, str]:
    """Return the name of the port for each number at the service's address."""
    return {number: port.name for port in service.ports if port.protocol is PortProtocol.TCP for number in port.numbers}


def _list_names(service: MappedService) -> tuple[str, ...]:
    return service.name, *service.aliases, *service.names.containers, *(alias.name for alias in service.names.aliases)
