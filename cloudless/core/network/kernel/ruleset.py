"""Make a node's nftables table of the service map, its host and its own tasks.

::

    from a link ────► guard ──────► steer_arriving ──► forward ──┐
                                                                 ├──► set_source
    from a process ─► localhost ──► steer_own ───────► output ───┘

`guard` drops what outsiders send to closed ports and service addresses. It comes before any translation, Docker's too,
and so sees the port that was asked for. `steer_*` choose a task and set MARK on the connection. What is then still
addressed to the service range has no task, and is refused. `set_source` sees that answers come back the same way.

Rules hold only numbers, addresses that were parsed, and names of links. There are no anonymous sets: hundreds of
them are slow to load.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from cloudless.core.network.kernel.firewall import UFW
from cloudless.core.network.kernel.forwards import Forward
from cloudless.core.network.kernel.host import (
    LOCALHOST,
    Host,
    HostPort,
    find_ipv4,
    find_overlaps,
    list_trusted,
    read_network,
)
from cloudless.core.network.kernel.own_tasks import TaskPort, list_closed
from cloudless.core.network.kernel.private import plan_private
from cloudless.core.network.kernel.table import Chain, Lookup, Table
from cloudless.core.network.membership import Member
from cloudless.core.network.service_map import ServiceMap

MARK = 0x10000000
"""The bit of a connection's mark which says that these rules have steered it."""
LISTENER_RULE = "socket transparent 0 return"
"""Leave a packet alone for which a program has a socket. Not every kernel knows this."""

_SET_MARK = f"ct mark set ct mark | {MARK:#x}"
_PORT = "meta l4proto . th dport"
_PORT_TYPE = "inet_proto . inet_service"
_PROTOCOLS = ("tcp", "udp")
_FAMILIES = {4: "ip", 6: "ip6"}
_EPHEMERAL_LOWEST = 32768


def build_table(
    services: ServiceMap,
    host: Host,
    own: Sequence[TaskPort],
    forwards: Sequence[Forward],
    members: Sequence[Member] = (),
) -> Table:
    """Return the table that carries `forwards` out and closes the ports of the node's `own` tasks."""
    in_range = f"ip daddr {read_network(services.service_range)}"
    # Where the range overlaps a network of the host, only containers get service addresses: the host keeps its network.
    ours = " ".join([in_range, *(f"ip daddr != {network}" for network in find_overlaps(services, host))])
    served = [forward for forward in forwards if forward.targets]
    to_published = [f"meta nfproto ipv4 {_PORT} @published_ports fib daddr type local"]
    if any(forward.only_at not in ("", LOCALHOST) for forward in served):
        to_published.append(f"ip daddr . {_PORT} @published_at fib daddr type local")
    to_discovered = f"meta nfproto ipv4 {_PORT} @discovered fib daddr type local goto to_published"
    inward = [to_discovered] if any(forward.discovered for forward in served) else []
    arriving = [f"iifname @bridges {in_range} goto to_service", *inward, *(f"{one} goto admit" for one in to_published)]
    private = plan_private(services, host, own, members)
    chains = {
        "guard": _hook("filter", "prerouting", -150, _guard(host, ours, private.guard)),
        **private.chains,
        "only_trusted": Chain(tuple(_only_trusted(services, host))),
        "steer_arriving": _hook("nat", "prerouting", -110, arriving),
        "steer_own": _hook("nat", "output", -110, _steer_own(ours, to_published, inward)),
        "admit": Chain(tuple(_admit(host, served))),
        "to_service": Chain(tuple(_to_service(services, host))),
        "to_published": Chain((f"{_PORT} vmap @published",)),
        "forward": _hook("filter", "forward", -10, _forward(host, ours)),
        "output": _hook("filter", "output", -10, [f"{ours} goto refuse"]),
        # A reset for a stray packet would end the living connection that it belongs to.
        "refuse": Chain(("ct state invalid drop", "meta l4proto tcp reject with tcp reset", "reject")),
        "set_source": _hook("nat", "postrouting", 90, _set_source(host)),
        **_localhost_chains(host, forwards),
        **{_chain_name(forward): Chain(tuple(_balance(forward))) for forward in served},
    }
    lookups = {**_steering_lookups(host, own, forwards), **_closing_lookups(services, host, own), **private.lookups}
    return Table(chains, lookups)


def _guard(host: Host, ours: str, private: Iterable[str]) -> Iterator[str]:
    yield from ("ct direction reply accept", 'iifname "lo" accept', *private, "iifname @bridges accept", f"{ours} drop")
    if host.names_port:
        yield from (f"{protocol} dport {host.names_port} fib daddr type != unicast drop" for protocol in _PROTOCOLS)
    yield f"{_PORT} @closed fib daddr type != unicast goto only_trusted"
    # Before version 28, Docker lets a neighbour in who routes to a container's own address.
    yield from (f"{family} daddr @closed_containers_{family} goto only_trusted" for family in _FAMILIES.values())


def _only_trusted(services: ServiceMap, host: Host) -> Iterator[str]:
    yield from (f"{family} saddr @trusted_{family} accept" for family in _FAMILIES.values())
    ranges = (network for network in list_trusted(services, host) if network.num_addresses > 1)
    yield from (f"{_FAMILIES[network.version]} saddr {network} accept" for network in ranges)
    yield "counter drop"


def _steer_own(ours: str, to_published: Iterable[str], inward: Iterable[str]) -> Iterator[str]:
    yield f"{ours} goto to_service"
    yield "ip saddr 127.0.0.0/8 return"
    yield f"ip daddr 127.0.0.1 {_PORT} @localhost goto to_published"
    yield from (f"ip daddr != 127.0.0.0/8 {one} goto to_published" for one in to_published)
    yield from (f"ip daddr != 127.0.0.0/8 {rule}" for rule in inward)


def _admit(host: Host, served: Iterable[Forward]) -> Iterator[str]:
    """Who gets to a published port. ufw would see only the task's port, so what it says of this one is done here."""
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
    """The first of n targets takes one connection in n, the second one in n - 1 of the rest, and so on."""
    yield _SET_MARK
    for index, target in enumerate(forward.targets):
        left = len(forward.targets) - index
        chance = f"numgen random mod {left} 0 " if left > 1 else ""
        yield f"{chance}meta l4proto {forward.port.protocol} dnat ip to {target.address}:{target.port}"


def _forward(host: Host, ours: str) -> Iterator[str]:
    yield f"ct mark & {MARK:#x} != 0 accept"
    yield f"{ours} goto refuse"
    yield "ct status dnat accept"
    for link in host.forwarding:
        # With br_netfilter, frames that only cross a bridge come by here as well.
        routed = f' oifname != "{link.name}"' if link.kind == "bridge" else ""
        yield f'meta nfproto ipv4 iifname "{link.name}"{routed} drop'


def _set_source(host: Host) -> Iterator[str]:
    """Keep the client's address where the answer passes this node's rules anyway."""
    yield f"ct mark & {MARK:#x} == 0 return"
    yield "fib daddr type local return"
    yield "ip saddr . ip daddr @hairpins masquerade"
    for network in (read_network(address) for bridge in host.bridges for address in bridge.addresses):
        if host.filters_bridges:
            yield f"ip saddr {network} ip daddr {network} return"
        # Docker 28 drops an answer that is addressed to a container of another bridge.
        yield f"ip saddr {network} oifname @bridges masquerade"
    yield "oifname @bridges return"
    yield "snat ip to ip daddr map @sources"
    yield "masquerade"


def _localhost_chains(host: Host, forwards: Sequence[Forward]) -> dict[str, Chain]:
    """A packet from 127.0.0.1 may not leave the host: it gets the node's address before it is tracked.

    The usual way, `route_localnet`, opens all that listens on the loopback to the neighbours when rules are flushed.
    """
    out = f"ip daddr 127.0.0.1 ip saddr 127.0.0.1 {_PORT} @localhost ip saddr set {host.address}"
    back = f"ip saddr 127.0.0.1 ip daddr {host.address} meta l4proto . th sport @localhost ip daddr set 127.0.0.1"
    # A client may have the same number by chance. What it is answered comes from a server's port, not a client's.
    answers = [
        f"{port.protocol} dport {port.number} {port.protocol} sport != {host.ephemeral[0]}-{host.ephemeral[-1]} return"
        for port in (forward.port for forward in forwards if forward.only_at == LOCALHOST)
        if port.number in host.ephemeral
    ]
    return {
        "localhost": _hook("filter", "output", -300, [*answers, out] if host.address else []),
        "localhost_answers": _hook("filter", "input", 110, [back] if host.address else []),
    }


def _steering_lookups(host: Host, own: Sequence[TaskPort], forwards: Sequence[Forward]) -> dict[str, Lookup]:
    goto = {(one.address, _key(one.port)): f"goto {_chain_name(one)}" for one in forwards if one.targets}
    published = [forward.port for forward in forwards if forward.published and not forward.only_at]
    # An ephemeral port may be that of a client, whose answers the untracked rules for localhost would take for calls.
    at_localhost = [port for port in published if port not in host.loopback_only and port.number < _EPHEMERAL_LOWEST]
    at_localhost += [forward.port for forward in forwards if forward.only_at == LOCALHOST]
    at_one = (f"{one.only_at} . {_key(one.port)}" for one in forwards if one.only_at not in ("", LOCALHOST))
    containers = (address for port in own for address in port.container if ":" not in address)
    return {
        "services": Lookup(
            f"ipv4_addr . {_PORT_TYPE} : verdict", {f"{at} . {port}": to for (at, port), to in goto.items() if at}
        ),
        "published": Lookup(f"{_PORT_TYPE} : verdict", {port: to for (at, port), to in goto.items() if not at}),
        "published_ports": _set(_PORT_TYPE, map(_key, published)),
        "published_at": _set(f"ipv4_addr . {_PORT_TYPE}", at_one),
        "discovered": _set(_PORT_TYPE, (_key(one.port) for one in forwards if one.discovered)),
        "localhost": _set(_PORT_TYPE, map(_key, at_localhost)),
        "bridges": _set("ifname", (f'"{bridge.name}"' for bridge in host.bridges)),
        "hairpins": _set("ipv4_addr . ipv4_addr", (f"{address} . {address}" for address in containers)),
        "sources": Lookup("ipv4_addr : ipv4_addr", {to: at for to, at in host.sources.items() if ":" not in to}),
    }


def _closing_lookups(services: ServiceMap, host: Host, own: Sequence[TaskPort]) -> dict[str, Lookup]:
    closed = list_closed(services, own)
    trusted = [str(one.network_address) for one in list_trusted(services, host) if one.num_addresses == 1]
    return {
        "closed": _set(_PORT_TYPE, (_key(one.port) for one in closed)),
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
