"""Build the DNS names that only the containers in certain networks can resolve, as Docker's resolver does.

A name belongs to a *scope*. A container searches the following scopes in order, and the first match wins:

    NETWORK@NAMESPACE   for each of its networks: the names of the workloads of its own namespace in that network
    @NAMESPACE          the names of the workloads of its namespace that are not private
    NETWORK             for each of its networks: the names of the workloads of all namespaces in that network

The last kind of scope contains no names with dots. A workload can therefore never replace a public name or the host
name of a route for the containers of another namespace.

If a container has its own DNS servers, the name server refuses names outside the cluster, and Docker's resolver then
queries those servers from the container.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Iterator, Mapping, Sequence

from cloudless.core.network.internal_dns.domains import full_name
from cloudless.core.network.network_membership import is_private, list_networks
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.text.urls import wildcard_of


def map_route_hosts(services: ServiceMap) -> dict[str, str]:
    """Map the host names of all routes to their namespaces.

    Host names without a dot are omitted, because such a route must not hide a workload name such as `db`.
    """
    return {
        host: service.namespace
        for service in services.services
        for route in service.routes
        for host in route.hosts
        if "." in host
    }


def list_names(service: MappedService, network: str, route_hosts: Mapping[str, str]) -> Iterator[str]:
    """Yield the names of a workload in one of its `networks`. If `network` is "", yield the names that the workload has
    in all of its networks.

    Only an alias can have the host name of a route. A wildcard route counts only in its own namespace.
    """
    for name in (service.name, *service.names.containers):
        if name not in route_hosts and route_hosts.get(wildcard_of(name)) != service.namespace:
            yield name
    yield from service.aliases
    yield from (alias.name for alias in service.names.aliases if alias.network in ("", network))


def list_scopes(namespace: str, networks: Sequence[str]) -> tuple[str, ...]:
    """Return the scopes that a container searches, in order. `networks` is a result of `list_networks`."""
    return (*(own_scope(namespace, network) for network in (*networks, "")), *networks)


def own_scope(namespace: str, network: str) -> str:
    return f"{network}@{namespace}"


def build_scoped_names(
    services: ServiceMap, records: Mapping[str, tuple[str, ...]], route_hosts: Mapping[str, str]
) -> dict[str, tuple[str, ...]]:
    """Return the DNS records of all scoped names, keyed by "NAME SCOPE". `records` is keyed by full name."""
    owners: dict[str, list[MappedService]] = {}
    shared = _map_shared_networks(services.services)
    connected = {namespace for namespaces in shared.values() for namespace in namespaces}
    for service in services.services:
        for key in dict.fromkeys(_list_keys(service, shared, connected, route_hosts)):
            owners.setdefault(key, []).append(service)
    return {key: _merge_records(services.domain, candidates, records) for key, candidates in owners.items()}


def _map_shared_networks(services: Iterable[MappedService]) -> dict[str, set[str]]:
    """Map the networks that have members in more than one namespace to those namespaces."""
    namespaces: dict[str, set[str]] = {}
    for service in services:
        for network in list_networks(service):
            namespaces.setdefault(network, set()).add(service.namespace)
    return {network: members for network, members in namespaces.items() if len(members) > 1}


def _list_keys(
    service: MappedService, shared: Container[str], connected: Container[str], route_hosts: Mapping[str, str]
) -> Iterator[str]:
    """`connected` contains the namespaces that share a network with another namespace. In such a namespace, a workload
    that is not private always needs scoped names, so that its names take precedence over those of other namespaces.
    """
    for declared, network in zip((*service.networks, *service.shared_networks), list_networks(service), strict=True):
        for name in list_names(service, declared, route_hosts):
            yield f"{name} {own_scope(service.namespace, network)}"
            if network in shared and "." not in name:
                yield f"{name} {network}"
    if not is_private(service) and (
        service.names.aliases or service.names.containers or service.namespace in connected
    ):
        yield from (f"{name} {own_scope(service.namespace, '')}" for name in list_names(service, "", route_hosts))


def _merge_records(
    domain: str, owners: Sequence[MappedService], records: Mapping[str, tuple[str, ...]]
) -> tuple[str, ...]:
    """Return the records of all workloads that share a name. A workload without running tasks is omitted, unless none
    of the workloads has any.
    """
    running = [service for service in owners if service.backends] or owners
    names = (full_name(domain, service.namespace, service.name) for service in running)
    return tuple(dict.fromkeys(record for name in names for record in records[name]))
