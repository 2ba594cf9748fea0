"""Generate the nftables rules that restrict containers with `internalOnly` to the workloads of the cluster.

Such a container can open connections to service addresses, static addresses and the containers of its namespace on this
node. All other destinations are blocked, including the node itself. The rules match packets before NAT and after the
rule that accepts replies. If the address of such a container is unknown, its whole bridge is restricted.

`internalOnly` is part of the task template, so the agent enforces it even without a service map.

A preview can reach only its own namespace and, without `internalOnly`, the internet. Its rules match its whole bridge,
so a forged source address does not bypass them.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import NamedTuple

from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.kernel.host_network import Host, find_ipv4, find_overlaps, list_trusted, parse_network
from cloudless.core.network.kernel.nftables_table import Chain
from cloudless.core.network.network_membership import Member
from cloudless.core.network.service_map import ServiceMap

_PRIVATE_RANGES = ("10.0.0.0/8", "100.64.0.0/10", "169.254.0.0/16", "172.16.0.0/12", "192.168.0.0/16")


class EgressRules(NamedTuple):
    """The `guard` rules must come before any rule that accepts traffic from containers."""

    guard: tuple[str, ...]
    chains: dict[str, Chain]


def plan_egress(services: ServiceMap, host: Host, members: Sequence[Member]) -> EgressRules:
    guard, chains = _restrict_internal(services, host, members)
    for namespace in sorted({member.service[0] for member in members if member.preview}):
        bridge = bridge_name(namespace)
        own = (member for member in members if member.preview and member.service[0] == namespace)
        others = ("drop",) if all(member.internal for member in own) else _allow_only_internet(services, host)
        name = "from_" + bridge.replace("-", "_")
        chains[name] = Chain((*_allow_namespace(services, host, namespace), *others))
        guard += (f'iifname "{bridge}" jump {name}',)
    return EgressRules(guard, chains)


def _allow_namespace(services: ServiceMap, host: Host, namespace: str) -> Iterator[str]:
    yield from ("meta nfproto ipv6 drop", "fib daddr type local drop", "fib daddr type broadcast drop")
    texts = (
        services.name_server,
        *(service.address for service in services.services if service.namespace == namespace),
    )
    yield from (f"ip daddr {address} return" for text in texts if (address := find_ipv4(text, host)))
    for bridge in (bridge for bridge in host.bridges if bridge.name == bridge_name(namespace)):
        yield from (f"ip daddr {parse_network(address)} return" for address in bridge.addresses)


def _allow_only_internet(services: ServiceMap, host: Host) -> Iterator[str]:
    """Private ranges can lead to a provider's metadata service, or to a database that production uses."""
    ranges = (
        *_PRIVATE_RANGES,
        services.service_range,
        *(address for link in host.bridges for address in link.addresses),
    )
    networks = (*map(parse_network, ranges), *list_trusted(services, host))
    yield from (f"ip daddr {network} drop" for network in networks if network and network.version == 4)


def _restrict_internal(services: ServiceMap, host: Host, members: Sequence[Member]) -> EgressRules:
    internal = [(bridge_name(member.service[0]), member.address) for member in members if member.internal]
    if not internal:
        return EgressRules((), {})
    sources = (f'iifname "{bridge}"' + (f" ip saddr {address}" if address else "") for bridge, address in internal)
    bridges = {bridge for bridge, _ in internal}
    rules = (
        "ip saddr . ip daddr @static_pairs return",
        "fib daddr type local drop",
        *_allow_service_addresses(services, host),
        *(
            f'iifname "{bridge.name}" ip daddr {parse_network(address)} return'
            for bridge in host.bridges
            if bridge.name in bridges
            for address in bridge.addresses
        ),
        "drop",
    )
    guard = tuple(f"{source} jump from_internal" for source in dict.fromkeys(sources))
    return EgressRules(guard, {"from_internal": Chain(rules)})


def _allow_service_addresses(services: ServiceMap, host: Host) -> Iterator[str]:
    """Where the service range overlaps a host network, its unassigned addresses lead to real hosts."""
    if not find_overlaps(services, host):
        yield f"ip daddr {parse_network(services.service_range)} return"
        return
    for text in (services.name_server, *(service.address for service in services.services)):
        if address := find_ipv4(text, host):
            yield f"ip daddr {address} return"
