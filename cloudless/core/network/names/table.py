"""All that a node's name server answers by itself, from the service map.

::

    <workload or alias>.<namespace>.<domain>    A         its service address; without one, the hosts of its tasks
    ….svc.<domain>                                        as coordinators answer it (`core.naming.zone`)
    `upstream_name`                             SRV       for the proxy: the usable tasks of a port, not to be cached
    `address_name`                              A, AAAA   what those point to
    ….in-addr.arpa                              PTR       the name of a service address

Names are in lower case, without the last dot. One without records exists all the same (NODATA).
"""

from __future__ import annotations

import zlib
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

from cloudless.core.naming import Distance
from cloudless.core.naming.zone import ADDRESSES_MAX, PRIORITY_STEP, SERVICES, SERVICES_MAX, task_label
from cloudless.core.network.membership import Member, is_private, list_networks
from cloudless.core.network.names.bridges import bridge_name
from cloudless.core.network.names.domains import full_name, namespace_domain
from cloudless.core.network.names.upstreams import address_name, upstream_name
from cloudless.core.network.service_map import MappedNode, MappedService, MappedTask, ServiceMap
from cloudless.core.tasks.discovered_ports import is_discovered

TTL_S = 5
UPSTREAMS_MAX = 500
"""So many fit the largest message."""

Records = tuple[str, ...]
"""Each as in a zone file: `5 A 10.0.0.1`."""
_Entries = Iterator[tuple[str, Records]]


@dataclass(frozen=True, slots=True)
class _Share:
    """The names of one service. The `lesser` ones yield to those of any other."""

    service: MappedService
    names: Mapping[str, Records]
    lesser: Mapping[str, Records]


@dataclass(frozen=True, slots=True, kw_only=True)
class NameTable:
    """`address`: where tasks ask. `searches`: by bridge, the domain in which its containers' names are tried first.

    A container finds one of the `private` names only if `members` has one of that name's networks for its address.
    The next table takes over the `shares` of unchanged services, if it is made on the same `grounds`.
    """

    domain: str = ""
    address: str = ""
    names: Mapping[str, Records] = field(default_factory=dict)
    searches: Mapping[str, str] = field(default_factory=dict)
    private: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    members: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    shares: Mapping[tuple[str, str], _Share] = field(default_factory=dict)
    grounds: object = None


def build_table(
    services: ServiceMap,
    node_id: str,
    resolved: Mapping[str, str],
    last: NameTable | None = None,
    members: Sequence[Member] = (),
) -> NameTable:
    """Return the table of a node. `resolved` has the addresses of those hosts that are names, as far as known."""
    node, domain = _Viewpoint(services, node_id, resolved), services.domain
    names: dict[str, Records] = {domain: (), f"{SERVICES}.{domain}": ()}
    lesser: dict[str, Records] = {
        address_name(domain, address): (_address_record(address),) for address in node.addresses.values()
    }
    grounds = (domain, node_id, services.nodes, node.addresses)
    kept = last.shares if last and last.grounds == grounds else {}
    shares = {(one.namespace, one.name): _build_share(node, one, kept) for one in services.services}
    # Of two ways to read a name below `svc`, that with the shorter namespace comes last, and wins.
    ranked = sorted(shares.values(), key=lambda one: -one.service.namespace.count("."))
    for share in ranked:
        names.update(share.names)
        lesser.update(share.lesser)
    namespaces = sorted({service.namespace for service in services.services})
    return NameTable(
        domain=domain,
        address=services.name_server,
        names=_with_parents({**lesser, **names}, f".{SERVICES}.{domain}"),
        searches={bridge_name(namespace): namespace_domain(domain, namespace) for namespace in namespaces},
        private=_map_private(ranked, domain),
        members={member.address: member.networks for member in members},
        shares=shares,
        grounds=grounds,
    )


def _map_private(ranked: Sequence[_Share], domain: str) -> dict[str, tuple[str, ...]]:
    """Return the networks of each name that a private workload answers to. Of two that have a name, the last wins."""
    if not any(is_private(share.service) for share in ranked):
        return {}
    owners = {name: share.service for share in ranked for name in share.lesser}
    owners |= {name: share.service for share in ranked for name in share.names}
    return {
        name: list_networks(service)
        for name, service in owners.items()
        if is_private(service) and name != namespace_domain(domain, service.namespace)
    }


class _Viewpoint:
    """The cluster's hosts as one node sees them."""

    def __init__(self, services: ServiceMap, node_id: str, resolved: Mapping[str, str]) -> None:
        self.domain = services.domain
        self._node_id = node_id
        here = next((node for node in services.nodes if node.id == node_id), None)
        self._distances = {node.id: _distance(here, node) for node in services.nodes}
        hosts = {task.host for service in services.services for task in service.tasks}
        hosts.update(node.host for node in services.nodes)
        self.addresses = {host: found for host in sorted(hosts) if (found := _as_address(resolved.get(host, host)))}

    def priority(self, task: MappedTask) -> int:
        return PRIORITY_STEP * (self._distances.get(task.node_id, Distance.REST) + task.doubtful * len(Distance))

    def rank(self, tasks: Sequence[MappedTask]) -> list[MappedTask]:
        """Return the usable tasks, near ones first, and equally near ones in an order of this node's own."""
        usable = [task for task in tasks if not task.doubtful] or tasks
        return sorted(usable, key=lambda task: (self.priority(task), zlib.crc32(f"{task.id}{self._node_id}".encode())))

    def host_records(self, tasks: Sequence[MappedTask]) -> Records:
        addresses = dict.fromkeys(self.addresses[task.host] for task in tasks if task.host in self.addresses)
        if tasks and not addresses:
            return (f"{TTL_S} CNAME {tasks[0].host}",)
        return tuple(map(_address_record, addresses))[:ADDRESSES_MAX]

    def srv_record(self, task: MappedTask, port_name: str, target: str, ttl_s: int) -> str:
        target = target if task.host in self.addresses else task.host
        return f"{ttl_s} SRV {self.priority(task)} 1 {task.ports[port_name]} {target}"


def _build_share(node: _Viewpoint, service: MappedService, kept: Mapping[tuple[str, str], _Share]) -> _Share:
    last = kept.get((service.namespace, service.name))
    if last is not None and last.service == service:
        return last
    tasks = node.rank(service.tasks)
    names = dict((*_workload_names(node, service, tasks), *_port_names(node, service, tasks)))
    own = names[full_name(node.domain, service.namespace, service.name)]
    return _Share(service, names, dict(_lesser_names(node, service, own)))


def _workload_names(node: _Viewpoint, service: MappedService, tasks: Sequence[MappedTask]) -> _Entries:
    name, hosts = full_name(node.domain, service.namespace, service.name), node.host_records(tasks)
    yield _svc_name(node, service), hosts
    yield namespace_domain(node.domain, service.namespace), ()
    # No host stands in for an address that is about to come: nginx would keep it for good.
    without_address = () if service.discovers_ports else hosts
    yield name, (_address_record(service.address),) if service.address else without_address
    if service.address:
        yield ip_address(service.address).reverse_pointer, (f"{TTL_S} PTR {name}",)


def _port_names(node: _Viewpoint, service: MappedService, tasks: Sequence[MappedTask]) -> _Entries:
    for port in (one for one in service.ports if not is_discovered(one.name)):
        serving = [task for task in tasks if task.ports.get(port.name)]
        by_task = (node.srv_record(task, port.name, _task_name(node, service, task), TTL_S) for task in serving)
        yield f"_{port.name}._{port.protocol.value}.{_svc_name(node, service)}", tuple(by_task)[:SERVICES_MAX]
        by_address = (
            node.srv_record(task, port.name, address_name(node.domain, node.addresses.get(task.host, "")), 0)
            for task in serving[:UPSTREAMS_MAX]
        )
        yield upstream_name(node.domain, service.namespace, service.name, port.name), tuple(by_address)


def _lesser_names(node: _Viewpoint, service: MappedService, own: Records) -> _Entries:
    """Give the names that yield to a workload which is called the same."""
    for alias in service.aliases:
        yield full_name(node.domain, service.namespace, alias), own
    for task in service.tasks:
        yield _task_name(node, service, task), node.host_records([task])


def _with_parents(names: dict[str, Records], suffix: str) -> dict[str, Records]:
    """Add the names between those below `suffix`. Not within a namespace's domain: NODATA would end musl's search."""
    for name in list(names):
        parent = name.partition(".")[2]
        while parent not in names and parent.endswith(suffix):
            names[parent] = ()
            parent = parent.partition(".")[2]
    return names


def _svc_name(node: _Viewpoint, service: MappedService) -> str:
    return f"{service.name}.{service.namespace}.{SERVICES}.{node.domain}"


def _task_name(node: _Viewpoint, service: MappedService, task: MappedTask) -> str:
    return f"{task_label(service.name, task.id)}.{_svc_name(node, service)}"


def _address_record(address: str) -> str:
    return f"{TTL_S} {'AAAA' if ':' in address else 'A'} {address}"


def _as_address(host: str) -> str:
    try:
        return str(ip_address(host.strip("[]")))
    except ValueError:
        return ""


def _distance(here: MappedNode | None, there: MappedNode) -> Distance:
    if here is None or here.region != there.region:
        return Distance.REST
    if here.id == there.id:
        return Distance.NODE
    return Distance.ZONE if here.zone and here.zone == there.zone else Distance.REGION
