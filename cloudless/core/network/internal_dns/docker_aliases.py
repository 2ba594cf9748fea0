"""Choose the Docker network aliases of a container in plain mode, where Docker's resolver answers all queries."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.model import ContainerSettings
from cloudless.core.network.internal_dns.clients import to_docker_network_name
from cloudless.core.network.internal_dns.docker_networks import CLUSTER
from cloudless.core.network.internal_dns.domains import full_name
from cloudless.core.network.internal_dns.scoped_names import list_names, map_route_hosts
from cloudless.core.network.network_membership import is_private, to_shared_id
from cloudless.core.network.service_map import MappedService, ServiceMap


def plan_aliases(
    services: ServiceMap, service: MappedService, container: ContainerSettings
) -> dict[str, tuple[str, ...]]:
    """Return a container's DNS aliases for each of its Docker networks. The result is keyed by the namespace of the
    network.

    The key "" is the network that all namespaces share. Each entry in the workload's `networks` adds another network. A
    private workload has aliases only on those networks.
    """
    if container.host_network:
        return {}
    full = tuple(full_name(services.domain, service.namespace, name) for name in (service.name, *service.aliases))
    route_hosts = map_route_hosts(services)

    def list_aliases(network: str, *, is_shared: bool = False) -> tuple[str, ...]:
        # In a shared network, a name with dots would replace a public name for other namespaces.
        short = [name for name in list_names(service, network, route_hosts) if not (is_shared and "." in name)]
        network_id = to_shared_id(network) if is_shared else f"{service.namespace}/{network}"
        domain = to_docker_network_name(service, network_id)
        qualified = (f"{name}.{domain}" for name in short if network and service.compose_project)
        links = () if is_shared else _list_link_aliases(services, service, network)
        return tuple(dict.fromkeys((*short, *links, *qualified, *full)))

    aliases = {service.namespace: () if is_private(service) else list_aliases("")}
    aliases |= {f"{service.namespace}_{name}": list_aliases(name) for name in service.networks if name != CLUSTER}
    aliases |= {_to_shared_key(entry): list_aliases(entry, is_shared=True) for entry in service.shared_networks}
    # Docker resolves a container's host name on all of its networks, where it could shadow another namespace's `db`.
    return aliases if container.hostname else {**aliases, "": () if is_private(service) else full}


def _to_shared_key(entry: str) -> str:
    """Docker searches a container's networks in alphabetical order, and the project's own networks must come first."""
    return entry.replace("/", "_") if "/" in entry else f"zz__{entry}"


def _list_link_aliases(services: ServiceMap, target: MappedService, network: str) -> Iterator[str]:
    """Yield the link aliases that the members of a network use for `target`. All members can resolve these aliases."""
    for service in services.services:
        if service.namespace == target.namespace and network in ("", *service.networks):
            yield from (alias for alias, name in sorted(service.names.links.items()) if name == target.name)
