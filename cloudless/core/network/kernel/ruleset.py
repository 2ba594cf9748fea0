"""Build a node's nftables table from the service map, the host configuration and the local tasks.

::

    from a link ────► guard ──────► steer_arriving ──► forward ──┐
                                                                 ├──► set_source
    from a process ─► localhost ──► steer_own ───────► output ───┘

`guard` drops packets that external hosts send to private ports and service addresses. It runs before all NAT rules,
including Docker's, so it sees the original destination port. The `steer_*` chains select a task and set MARK on the
connection. A packet that is still addressed to the service range afterwards has no task and is rejected. `set_source`
ensures that replies return along the same path. `clamp_mss` keeps TCP segments within the MTU of the route, because a
container's own MTU can be larger.

Rules contain only numbers, parsed addresses and interface names. Anonymous sets are not used, because loading hundreds
of them is slow.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from cloudless.core.network.internal_dns.docker_networks import BRIDGE_PREFIX
from cloudless.core.network.kernel.egress import plan_egress
from cloudless.core.network.kernel.firewall import UFW
from cloudless.core.network.kernel.forwarding_rules import Forward
from cloudless.core.network.kernel.host_network import (
    LOCALHOST,
    Host,
    HostPort,
    find_ipv4,
    find_overlaps,
    list_trusted,
    parse_network,
)
from cloudless.core.network.kernel.isolation import plan_private
from cloudless.core.network.kernel.local_task_ports import TaskPort, list_private_ports
from cloudless.core.network.kernel.nftables_table import Chain, Lookup, Table
from cloudless.core.network.kernel.static_addresses import plan_static
from cloudless.core.network.network_membership import Member
from cloudless.core.network.service_map import ServiceMap

MARK = 0x10000000
"""The connection mark bit that indicates that these rules redirected the connection."""
PLAIN_TEXT_MARK = 0x08000000
"""The packet mark bit with which the tunnel's table flags unencrypted packets from a node's address."""
LISTENER_RULE = "socket transparent 0 return"
"""Skips packets for which a local program has a socket. Not all kernels support this rule."""

_SET_MARK = f"ct mark set ct mark | {MARK:#x}"
_PORT = "meta l4proto . th dport"
_PORT_TYPE = "inet_proto . inet_service"
_PROTOCOLS = ("tcp", "udp")
_FAMILIES = {4: "ip", 6: "ip6"}
_EPHEMERAL_LOWEST = 32768
_DEFAULT_BRIDGE = "docker0"
_CLAMP_MSS = tuple(
    f"tcp flags & (syn | rst) == syn {match} tcp option maxseg size set rt mtu"
    for match in ("iifname @bridges", "oifname @bridges", f"ct mark & {MARK:#x} != 0")
)


def build_table(
    services: ServiceMap,
    host: Host,
    own: Sequence[TaskPort],
    forwards: Sequence[Forward],
    members: Sequence[Member] = (),
) -> Table:
    """Build the nftables table that forwards service traffic on this node and blocks external access to the private
    ports of local tasks. `forwards` contains the forwarding rules to implement.
    """
    in_range = f"ip daddr {parse_network(services.service_range)}"
    # Where the range overlaps a host network, only containers get service addresses, so the host can still reach that
    # network.
    service_match = " ".join([in_range, *(f"ip daddr != {network}" for network in find_overlaps(services, host))])
    served = [forward for forward in forwards if forward.targets]
    to_published = [f"meta nfproto ipv4 {_PORT} @published_ports fib daddr type local"]
    if any(forward.only_at not in ("", LOCALHOST) for forward in served):
        to_published.append(f"ip daddr . {_PORT} @published_at fib daddr type local")
    to_discovered = f"meta nfproto ipv4 {_PORT} @discovered fib daddr type local goto to_published"
    inward = [to_discovered] if any(forward.discovered for forward in served) else []
    chain_forwards = {_chain_name(forward): forward for forward in served}
    static = plan_static(services, host, members, chain_forwards)
    egress = plan_egress(services, host, members)
    arriving = [
        *static.arriving,
        f"iifname @bridges {in_range} goto to_service",
        *inward,
        *(f"{match} goto admit" for match in to_published),
    ]
    private = plan_private(services, host, own, members)
    chains = {
        "guard": _hook("filter", "prerouting", -150, _guard(host, service_match, (*egress.guard, *private.guard))),
        **egress.chains,
        **static.chains,
        **private.chains,
        "only_trusted": Chain(tuple(_only_trusted(services, host))),
        "steer_arriving": _hook("nat", "prerouting", -110, arriving),
        "steer_own": _hook("nat", "output", -110, (*static.own, *_steer_own(service_match, to_published, inward))),
        "admit": Chain(tuple(_admit(host, served))),
        "to_service": Chain(tuple(_to_service(services, host))),
        "to_published": Chain((f"{_PORT} vmap @published",)),
        "forward": _hook("filter", "forward", -10, _forward(host, service_match, static.forwarded)),
        "clamp_mss": _hook("filter", "forward", -150, _CLAMP_MSS),
        "output": _hook("filter", "output", -10, [f"{service_match} goto refuse", *static.outgoing]),
        # A reset in response to a stray packet would terminate the live connection that the packet belongs to.
        "refuse": Chain(("ct state invalid drop", "meta l4proto tcp reject with tcp reset", "reject")),
        "set_source": _hook("nat", "postrouting", 90, _set_source(host, static.sources)),
        **_localhost_chains(host, forwards),
        **{name: Chain(tuple(_balance(forward))) for name, forward in chain_forwards.items()},
    }
    lookups = {
        **_steering_lookups(host, own, forwards),
        **_private_port_lookups(services, host, own),
        **private.lookups,
        **static.lookups,
    }
    return Table(chains, lookups)


def _guard(host: Host, service_match: str, private: Iterable[str]) -> Iterator[str]:
    yield from (
        "ct direction reply accept",
        'iifname "lo" accept',
        *private,
        "iifname @bridges accept",
        f"{service_match} drop",
    )
    if host.names_port:
        yield from (f"{protocol} dport {host.names_port} fib daddr type != unicast drop" for protocol in _PROTOCOLS)
    yield f"{_PORT} @closed fib daddr type != unicast goto only_trusted"
    # Before version 28, Docker accepts traffic that a neighboring host routes directly to a container's address.
    yield from (f"{family} daddr @closed_containers_{family} goto only_trusted" for family in _FAMILIES.values())


def _only_trusted(services: ServiceMap, host: Host) -> Iterator[str]:
    if services.encryption is not None or not services.nodes:  # The fallback map has neither.
        yield f"meta mark & {PLAIN_TEXT_MARK:#x} != 0 counter drop"
    yield from (f"{family} saddr @trusted_{family} accept" for family in _FAMILIES.values())
    ranges = (network for network in list_trusted(services, host) if network.num_addresses > 1)
    yield from (f"{_FAMILIES[network.version]} saddr {network} accept" for network in ranges)
    yield "counter drop"


def _steer_own(service_match: str, to_published: Iterable[str], inward: Iterable[str]) -> Iterator[str]:
    yield f"{service_match} goto to_service"
    yield "ip saddr 127.0.0.0/8 return"
    yield f"ip daddr 127.0.0.1 {_PORT} @localhost goto to_published"
    yield from (f"ip daddr != 127.0.0.0/8 {match} goto to_published" for match in to_published)
    yield from (f"ip daddr != 127.0.0.0/8 {rule}" for rule in inward)


def _admit(host: Host, served: Iterable[Forward]) -> Iterator[str]:
    """Yield the rules that control access to published ports.

    ufw would see only the task's port after NAT, so its rules for the published port are applied here.
    """
    if host.sees_sockets:
        yield LISTENER_RULE
    if host.firewall is None or host.firewall.name != UFW:
        yield "goto to_published"
        return
    yield "iifname @bridges goto to_published"
    for port in (forward.port for forward in served if forward.published):
        for rule in host.firewall.rules_for(*port):
            link = f' iifname "{rule.link}"' if rule.link else ""
            match = f"{port.protocol} dport {port.number} ip saddr {rule.source} ip daddr {rule.destination}{link}"
            yield f"{match} {'goto to_published' if rule.allows else 'return'}"


def _to_service(services: ServiceMap, host: Host) -> Iterator[str]:
    yield f"ip daddr . {_PORT} vmap @services"
    if host.names_port and (address := find_ipv4(services.name_server, host)):
        for protocol in _PROTOCOLS:
            yield f"ip daddr {address} {protocol} dport 53 {_SET_MARK} redirect to :{host.names_port}"


def _balance(forward: Forward) -> Iterator[str]:
    """Yield the nftables rules that distribute new connections evenly across the target tasks.

    The first of n targets receives 1/n of the connections, the second receives 1/(n - 1) of the remainder, and so on.
    """
    yield _SET_MARK
    for index, target in enumerate(forward.targets):
        remaining = len(forward.targets) - index
        chance = f"numgen random mod {remaining} 0 " if remaining > 1 else ""
        yield f"{chance}meta l4proto {forward.port.protocol} dnat ip to {target.address}:{target.port}"


def _forward(host: Host, service_match: str, static: Iterable[str]) -> Iterator[str]:
    yield f"ct mark & {MARK:#x} != 0 accept"
    yield f"{service_match} goto refuse"
    yield from static
    if host.docker_rules_missing:
        yield from _replace_docker_rules(host)
    yield "ct status dnat accept"
    for link in host.forwarding:
        # With br_netfilter, frames that are only bridged also pass through this chain.
        routed = f' oifname != "{link.name}"' if link.kind == "bridge" else ""
        yield f'meta nfproto ipv4 iifname "{link.name}"{routed} drop'


def _replace_docker_rules(host: Host) -> Iterator[str]:
    """Yield the rules that keep running containers connected while Docker's own rules are missing.

    Marked connections pass iptables even if its policy is to drop packets, and `set_source` masquerades them. Docker
    networks that cloudless does not use are skipped, because they may be internal. Docker's port mappings are reopened
    only for cloudless networks and only without ufw-docker, because the mark would bypass the rules that protect them.
    """
    for name in (bridge.name for bridge in host.bridges):
        if name.startswith(BRIDGE_PREFIX) or name == _DEFAULT_BRIDGE:
            yield f'iifname "{name}" oifname != @bridges {_SET_MARK} accept'
            yield f'iifname "{name}" oifname "{name}" {_SET_MARK} accept'
        if name.startswith(BRIDGE_PREFIX) and not host.has_ufw_docker:
            yield f'oifname "{name}" ct status dnat {_SET_MARK} accept'


def _set_source(host: Host, static: Iterable[str]) -> Iterator[str]:
    """Yield the source NAT rules.

    The client's address is preserved if the reply passes through this node's rules anyway.
    """
    yield f"ct mark & {MARK:#x} == 0 return"
    yield "fib daddr type local return"
    yield from static
    yield "ip saddr . ip daddr @hairpins masquerade"
    for network in (parse_network(address) for bridge in host.bridges for address in bridge.addresses):
        if host.filters_bridges:
            yield f"ip saddr {network} ip daddr {network} return"
        # Docker 28 drops a reply that is addressed to a container on another bridge.
        yield f"ip saddr {network} oifname @bridges masquerade"
    yield "oifname @bridges return"
    yield "snat ip to ip daddr map @sources"
    yield "masquerade"


def _localhost_chains(host: Host, forwards: Sequence[Forward]) -> dict[str, Chain]:
    """Return the chains that make published ports reachable at 127.0.0.1.

    A packet from 127.0.0.1 must not leave the host, so its source is rewritten to the node's address before connection
    tracking. The usual solution, `route_localnet`, would expose all loopback listeners to neighboring hosts whenever
    the rules are flushed.
    """
    out = f"ip daddr 127.0.0.1 ip saddr 127.0.0.1 {_PORT} @localhost ip saddr set {host.address}"
    back = f"ip saddr 127.0.0.1 ip daddr {host.address} meta l4proto . th sport @localhost ip daddr set 127.0.0.1"
    # A client may happen to use the same port number. Replies to that client come from a non-ephemeral port.
    reply_rules = [
        f"{port.protocol} dport {port.number} {port.protocol} sport != {host.ephemeral[0]}-{host.ephemeral[-1]} return"
        for port in (forward.port for forward in forwards if forward.only_at == LOCALHOST)
        if port.number in host.ephemeral
    ]
    return {
        "localhost": _hook("filter", "output", -300, [*reply_rules, out] if host.address else []),
        "localhost_answers": _hook("filter", "input", 110, [back] if host.address else []),
    }


def _steering_lookups(host: Host, own: Sequence[TaskPort], forwards: Sequence[Forward]) -> dict[str, Lookup]:
    goto = {
        (forward.address, _key(forward.port)): f"goto {_chain_name(forward)}" for forward in forwards if forward.targets
    }
    published = [forward.port for forward in forwards if forward.published and not forward.only_at]
    # A client may be using an ephemeral port, and the untracked localhost rules would mistake its replies for requests.
    at_localhost = [port for port in published if port not in host.loopback_only and port.number < _EPHEMERAL_LOWEST]
    at_localhost += [forward.port for forward in forwards if forward.only_at == LOCALHOST]
    at_address = (
        f"{forward.only_at} . {_key(forward.port)}" for forward in forwards if forward.only_at not in ("", LOCALHOST)
    )
    containers = (address for port in own for address in port.container if ":" not in address)
    return {
        "services": Lookup(
            f"ipv4_addr . {_PORT_TYPE} : verdict", {f"{at} . {port}": to for (at, port), to in goto.items() if at}
        ),
        "published": Lookup(f"{_PORT_TYPE} : verdict", {port: to for (at, port), to in goto.items() if not at}),
        "published_ports": _set(_PORT_TYPE, map(_key, published)),
        "published_at": _set(f"ipv4_addr . {_PORT_TYPE}", at_address),
        "discovered": _set(_PORT_TYPE, (_key(forward.port) for forward in forwards if forward.discovered)),
        "localhost": _set(_PORT_TYPE, map(_key, at_localhost)),
        "bridges": _set("ifname", (f'"{bridge.name}"' for bridge in host.bridges)),
        "hairpins": _set("ipv4_addr . ipv4_addr", (f"{address} . {address}" for address in containers)),
        "sources": Lookup("ipv4_addr : ipv4_addr", {to: at for to, at in host.sources.items() if ":" not in to}),
    }


def _private_port_lookups(services: ServiceMap, host: Host, own: Sequence[TaskPort]) -> dict[str, Lookup]:
    closed = list_private_ports(services, own)
    trusted = [str(network.network_address) for network in list_trusted(services, host) if network.num_addresses == 1]
    return {
        "closed": _set(_PORT_TYPE, (_key(task_port.port) for task_port in closed)),
        **_address_sets("trusted", trusted),
        **_address_sets("closed_containers", [address for port in closed for address in port.container]),
    }


def _address_sets(name: str, addresses: Sequence[str]) -> dict[str, Lookup]:
    return {
        f"{name}_ip": _set("ipv4_addr", (address for address in addresses if ":" not in address)),
        f"{name}_ip6": _set("ipv6_addr", (address for address in addresses if ":" in address)),
    }


def _hook(kind: str, hook: str, priority: int, rules: Iterable[str]) -> Chain:
    return Chain(tuple(rules), f"type {kind} hook {hook} priority {priority}")


def _set(of_type: str, elements: Iterable[str]) -> Lookup:
    return Lookup(of_type, dict.fromkeys(sorted(elements), ""))


def _key(port: HostPort) -> str:
    return f"{port.protocol} . {port.number}"


def _chain_name(forward: Forward) -> str:
    return f"to_{forward.address or 'node'}_{forward.port.protocol}_{forward.port.number}"
