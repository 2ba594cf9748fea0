"""Describe how the name server answers each container on this node. A container is identified by its IP address."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping, Sequence
from typing import NamedTuple

from cloudless.core.model import ContainerSettings, Dns, TaskDesired
from cloudless.core.network.internal_dns.domains import namespace_domain
from cloudless.core.network.internal_dns.scoped_names import list_scopes, own_scope
from cloudless.core.network.kernel.local_task_ports import ACTIVE_STATES, attempt_key
from cloudless.core.network.network_membership import Member
from cloudless.core.network.service_map import MappedService, ServiceMap
from cloudless.core.tasks.state_machine_types import LocalTask


class ClientRules(NamedTuple):
    """The lookup rules for one container. `adapters.name_server.query_resolver` reads the fields by position.

    - `scopes` lists the scopes that the container searches (see `scoped_names`).
    - `domains` maps the Docker name of each of its networks to the scopes that resolve `NAME.NETWORK`. Every character
      of that name other than a letter or digit is written as "-", as in the network names of a manifest.
    - `links` maps the container's link aliases to other names.
    - `forwards` is false if queries for names outside the cluster are refused. Docker's resolver then sends them to the
      container's next DNS server, from the container's own address.
    - `uses_host_search` is false if the host's search domains do not apply to the container.
    """

    scopes: tuple[str, ...]
    domains: Mapping[str, tuple[str, ...]]
    links: Mapping[str, str]
    forwards: bool
    uses_host_search: bool


def needs_rules(service: MappedService, dns: Dns) -> bool:
    """Return whether the name server must identify a container from its first query on."""
    return bool(service.names.links) or dns.cluster_first


def map_containers(
    tasks: Iterable[LocalTask], reserved: Mapping[str, str], reported: Mapping[str, tuple[str, ...]]
) -> dict[str, TaskDesired]:
    """Map the IP addresses of the node's active containers to their tasks.

    `reserved` holds the preallocated addresses, and `reported` holds the addresses that Docker reported. Both are keyed
    by `attempt_key`. A sidecar that shares its owner's network follows the rules of the owner.
    """
    active = {attempt_key(task.id, task.attempt): task.desired for task in tasks if task.state in ACTIVE_STATES}
    return {
        address: task
        for key, task in active.items()
        for address in reported.get(key) or (reserved.get(key, ""),)
        if address and not task.spec.container.sidecar_of.shares_network
    }


def build_clients(
    services: ServiceMap, containers: Mapping[str, TaskDesired], members: Sequence[Member]
) -> dict[str, ClientRules]:
    """Return the rules for the containers on this node. The result and `containers` are keyed by IP address.

    While the address of a container with `internalOnly` is unknown, the result also has rules under the domain of its
    namespace. They apply to all unidentified containers of that namespace.
    """
    by_name = {(service.namespace, service.name): service for service in services.services} if containers else {}
    by_address = {member.address: member for member in members}
    clients = {
        namespace_domain(services.domain, member.service[0]): ClientRules((), {}, {}, False, True)
        for member in members
        if member.internal and not member.address
    }
    for address, task in containers.items():
        service = by_name.get((task.namespace, task.workload))
        service = service or MappedService(namespace=task.namespace, name=task.workload)
        clients[address] = _build_rules(service, task.spec.container, by_address.get(address))
    return clients


def to_docker_network_name(service: MappedService, network: str) -> str:
    """Return the name that Docker Compose gives a network. `network` is a result of `list_networks`."""
    namespace, _, name = network.partition("/")
    project = service.compose_project if namespace == service.namespace else namespace
    return f"{project}_{name}" if project else name


def _build_rules(service: MappedService, container: ContainerSettings, member: Member | None) -> ClientRules:
    networks, dns = member.networks if member else (), container.dns
    domains = {
        re.sub("[^a-z0-9]", "-", to_docker_network_name(service, network).lower()): (
            own_scope(service.namespace, network),
            network,
        )
        for network in (networks if service.compose_project else ())
    }
    return ClientRules(
        scopes=list_scopes(service.namespace, networks),
        domains=domains,
        links=dict(service.names.links),
        forwards=not (container.internal_only or (dns.cluster_first and dns.servers)),
        uses_host_search=not (dns.cluster_first and dns.search),
    )
