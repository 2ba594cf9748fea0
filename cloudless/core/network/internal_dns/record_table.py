"""Build the DNS records for a node's name server from the service map.

::

    <workload or alias>.<namespace>.<domain>    A         the service address, or the task hosts if there is none
    ….svc.<domain>                                        the same records as on coordinators
    (`core.network.service_discovery.dns_zone`)
    `upstream_name`                             SRV       the usable tasks of a port, for the proxy (not cacheable)
    `address_name`                              A, AAAA   the targets of those SRV records
    `stream_upstream_name`, `stream_address_name`         the same records, which the proxy uses for long-lived streams
    ….in-addr.arpa                              PTR       the name of a service address

`scoped_names` adds the names that depend on the client's networks.

Names are lowercase and have no trailing dot. A name that has no records still exists (NODATA).
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address

from cloudless.core.model import TaskDesired
from cloudless.core.network.internal_dns.clients import ClientRules, build_clients
from cloudless.core.network.internal_dns.docker_networks import bridge_name
from cloudless.core.network.internal_dns.domains import (
    address_name,
    full_name,
    namespace_domain,
    numbered_upstream_name,
    stream_address_name,
    stream_upstream_name,
    upstream_name,
)
from cloudless.core.network.internal_dns.scoped_names import build_scoped_names, map_route_hosts
from cloudless.core.network.network_membership import Member, is_private, list_networks
from cloudless.core.network.private_routes import map_tcp_ports
from cloudless.core.network.service_discovery import Distance
from cloudless.core.network.service_discovery.dns_zone import (
    ADDRESSES_MAX,
    PRIORITY_STEP,
    SERVICES,
    SERVICES_MAX,
    task_label,
)
from cloudless.core.network.service_map import MappedNode, MappedService, MappedTask, ServiceMap
from cloudless.core.tasks.discovered_ports import is_discovered

TTL_S = 5
UPSTREAMS_MAX = 500
"""The number of SRV records that fit in the largest DNS message."""

Records = tuple[str, ...]
"""DNS records in zone file format, for example `5 A 10.0.0.1`."""
_Entries = Iterator[tuple[str, Records]]


@dataclass(frozen=True, slots=True)
class _ServiceNames:
    """The DNS names of one service. The `secondary` names can be overridden by the names of any other service."""

    service: MappedService
    names: Mapping[str, Records]
    secondary: Mapping[str, Records]


@dataclass(frozen=True, slots=True, kw_only=True)
class NameTable:
    """The DNS records and lookup rules of a node's name server.

    `address` is the address that tasks send queries to. `searches` maps each bridge to the domain that is searched
    first for its containers. A container can resolve a `private` name only if `members` lists one of that name's
    networks for the container's address. The next table reuses the `service_names` of unchanged services if its
    `cache_key` is the same.

    `scoped` is described in `scoped_names`, and `clients` is keyed by container address. `routes` maps the host name of
    each route to the domain of its namespace, and `proxies` contains the address records of the nearest proxies.
    """

    domain: str = ""
    address: str = ""
    names: Mapping[str, Records] = field(default_factory=dict)
    searches: Mapping[str, str] = field(default_factory=dict)
    private: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    members: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    scoped: Mapping[str, Records] = field(default_factory=dict)
    clients: Mapping[str, ClientRules] = field(default_factory=dict)
    routes: Mapping[str, str] = field(default_factory=dict)
    proxies: Records = ()
    service_names: Mapping[tuple[str, str], _ServiceNames] = field(default_factory=dict)
    cache_key: object = None


def build_table(
    services: ServiceMap,
    node_id: str,
    resolved: Mapping[str, str],
    last: NameTable | None = None,
    members: Sequence[Member] = (),
    containers: Mapping[str, TaskDesired] | None = None,
) -> NameTable:
    """Return the DNS table for a node.

    `resolved` maps host names to their addresses, where these are known. `containers` maps the IP addresses of the
    node's containers to their tasks.
    """
    node, domain = _NodeTopology(services, node_id, resolved), services.domain
    names: dict[str, Records] = {domain: (), f"{SERVICES}.{domain}": ()}
    secondary: dict[str, Records] = {
        build_name(domain, address): (_address_record(address),)
        for address in node.addresses.values()
        for build_name in (address_name, stream_address_name)
    }
    cache_key = (domain, node_id, services.nodes, node.addresses)
    cached = last.service_names if last and last.cache_key == cache_key else {}
    shares = {
        (service.namespace, service.name): _build_service_names(node, service, cached) for service in services.services
    }
    # If a name below `svc` is ambiguous, the service with the shorter namespace is applied last and wins.
    ranked = sorted(shares.values(), key=lambda share: -share.service.namespace.count("."))
    for share in ranked:
        names.update(share.names)
        secondary.update(share.secondary)
    namespaces = sorted({service.namespace for service in services.services})
    route_hosts = map_route_hosts(services)
    return NameTable(
        domain=domain,
        address=services.name_server,
        names=_with_parents({**secondary, **names}, f".{SERVICES}.{domain}"),
        searches={bridge_name(namespace): namespace_domain(domain, namespace) for namespace in namespaces},
        private=_map_private(ranked, domain),
        members={member.address: member.networks for member in members},
        scoped=build_scoped_names(services, names, route_hosts),
        clients=build_clients(services, containers or {}, members),
        routes={host: namespace_domain(domain, namespace) for host, namespace in route_hosts.items()},
        proxies=node.proxy_records(services.nodes),
        service_names=shares,
        cache_key=cache_key,
    )


def _map_private(ranked: Sequence[_ServiceNames], domain: str) -> dict[str, tuple[str, ...]]:
    """Map DNS names to the networks whose members may resolve them, for workloads that restrict access with `networks`.

    If two workloads have the same DNS name, the last workload wins.
    """
    if not any(is_private(share.service) for share in ranked):
        return {}
    owners = {name: share.service for share in ranked for name in share.secondary}
    owners |= {name: share.service for share in ranked for name in share.names}
    return {
        name: list_networks(service)
        for name, service in owners.items()
        if is_private(service) and name != namespace_domain(domain, service.namespace)
    }


class _NodeTopology:
    """The addresses and distances of the cluster's hosts, relative to one node."""

    def __init__(self, services: ServiceMap, node_id: str, resolved: Mapping[str, str]) -> None:
        self.domain = services.domain
        self._node_id = node_id
        here = next((node for node in services.nodes if node.id == node_id), None)
        self._distances = {node.id: _distance(here, node) for node in services.nodes}
        hosts = {task.host for service in services.services for task in (*service.tasks, *service.unready_tasks)}
        hosts.update(node.host for node in services.nodes)
        self.addresses = {host: address for host in sorted(hosts) if (address := _as_address(resolved.get(host, host)))}

    def priority(self, task: MappedTask) -> int:
        return PRIORITY_STEP * (self._distances.get(task.node_id, Distance.REST) + task.doubtful * len(Distance))

    def rank(self, tasks: Sequence[MappedTask]) -> list[MappedTask]:
        """Return the tasks that can receive traffic, sorted by their proximity to this node. Each node breaks ties in a
        different, stable order.
        """
        usable = [task for task in tasks if not task.doubtful] or tasks
        return sorted(usable, key=lambda task: (self.priority(task), zlib.crc32(f"{task.id}{self._node_id}".encode())))

    def host_records(self, tasks: Sequence[MappedTask]) -> Records:
        addresses = dict.fromkeys(self.addresses[task.host] for task in tasks if task.host in self.addresses)
        if tasks and not addresses:
            return (f"{TTL_S} CNAME {tasks[0].host}",)
        return tuple(map(_address_record, addresses))[:ADDRESSES_MAX]

    def proxy_records(self, nodes: Sequence[MappedNode]) -> Records:
        """Return the address of this node if it runs a proxy, and the addresses of the other proxy nodes otherwise."""
        proxies = [node for node in nodes if node.proxy and node.host in self.addresses]
        nearest = [node for node in proxies if node.id == self._node_id] or proxies
        return tuple(_address_record(self.addresses[node.host]) for node in nearest)[:ADDRESSES_MAX]

    def srv_record(self, task: MappedTask, port: int, target: str, ttl_s: int) -> str:
        target = target if task.host in self.addresses else task.host
        return f"{ttl_s} SRV {self.priority(task)} 1 {port} {target}"


def _build_service_names(
    node: _NodeTopology, service: MappedService, cached: Mapping[tuple[str, str], _ServiceNames]
) -> _ServiceNames:
    last = cached.get((service.namespace, service.name))
    if last is not None and last.service == service:
        return last
    tasks = node.rank(service.tasks)
    names = dict((*_workload_names(node, service, tasks), *_port_names(node, service, tasks)))
    workload_records = names[full_name(node.domain, service.namespace, service.name)]
    return _ServiceNames(service, names, dict(_secondary_names(node, service, workload_records)))


def _workload_names(node: _NodeTopology, service: MappedService, tasks: Sequence[MappedTask]) -> _Entries:
    name, hosts = full_name(node.domain, service.namespace, service.name), node.host_records(tasks)
    yield _svc_name(node, service), hosts
    yield namespace_domain(node.domain, service.namespace), ()
    # Do not return task hosts while the service address is pending, because nginx would cache them permanently.
    without_address = () if service.discovers_ports else node.host_records(node.rank(service.unready_tasks)) or hosts
    yield name, (_address_record(service.address),) if service.address else without_address
    if service.address:
        yield ip_address(service.address).reverse_pointer, (f"{TTL_S} PTR {name}",)


def _port_names(node: _NodeTopology, service: MappedService, tasks: Sequence[MappedTask]) -> _Entries:
    for port in (candidate for candidate in service.ports if not is_discovered(candidate.name)):
        serving = [task for task in tasks if task.ports.get(port.name)]
        by_task = (
            node.srv_record(task, task.ports[port.name], _task_name(node, service, task), TTL_S) for task in serving
        )
        yield f"_{port.name}._{port.protocol.value}.{_svc_name(node, service)}", tuple(by_task)[:SERVICES_MAX]
    routed = {name for task in tasks for name in task.route_ports}
    for name in sorted(routed.union(port.name for port in service.ports if not is_discovered(port.name))):
        serving = [task for task in tasks if task.find_route_port(name)]
        upstream = upstream_name(node.domain, service.namespace, service.name, name)
        yield upstream, _upstream_records(node, serving, name, address_name)
        if name in routed or any(route.port == name for route in service.routes):
            yield stream_upstream_name(upstream), _upstream_records(node, serving, name, stream_address_name)
    for number, name in map_tcp_ports(service).items():
        upstream = numbered_upstream_name(node.domain, service.namespace, service.name, number)
        yield upstream, _upstream_records(node, [task for task in tasks if task.ports.get(name)], name, address_name)


def _upstream_records(
    node: _NodeTopology, tasks: Sequence[MappedTask], port_name: str, build_name: Callable[[str, str], str]
) -> Records:
    return tuple(
        node.srv_record(
            task, task.find_route_port(port_name), build_name(node.domain, node.addresses.get(task.host, "")), 0
        )
        for task in tasks[:UPSTREAMS_MAX]
    )


def _secondary_names(node: _NodeTopology, service: MappedService, workload_records: Records) -> _Entries:
    """Yield the DNS entries for a service's aliases and tasks. A workload with the same DNS name takes precedence over
    these entries.
    """
    for alias in service.aliases:
        yield full_name(node.domain, service.namespace, alias), workload_records
    for task in service.tasks:
        yield _task_name(node, service, task), node.host_records([task])


def _with_parents(names: dict[str, Records], suffix: str) -> dict[str, Records]:
    """Add an empty DNS entry for each missing parent domain below `suffix`.

    Names in a namespace's domain get no such parents, because a NODATA response would end musl's search.
    """
    for name in list(names):
        parent = name.partition(".")[2]
        while parent not in names and parent.endswith(suffix):
            names[parent] = ()
            parent = parent.partition(".")[2]
    return names


def _svc_name(node: _NodeTopology, service: MappedService) -> str:
    return f"{service.name}.{service.namespace}.{SERVICES}.{node.domain}"


def _task_name(node: _NodeTopology, service: MappedService, task: MappedTask) -> str:
    return f"{task_label(service.name, task.id)}.{_svc_name(node, service)}"


def _address_record(address: str) -> str:
    return f"{TTL_S} {'AAAA' if ':' in address else 'A'} {address}"


def _as_address(host: str) -> str:
    try:
        return str(ip_address(host.strip("[]")))
    except ValueError:
        return ""


def _distance(local: MappedNode | None, remote: MappedNode) -> Distance:
    if local is None or local.region != remote.region:
        return Distance.REST
    if local.id == remote.id:
        return Distance.NODE
    return Distance.ZONE if local.zone and local.zone == remote.zone else Distance.REGION
