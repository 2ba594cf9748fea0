"""The service map, which describes the cluster's services to every agent.

It contains everything that a node needs to keep routing traffic without a coordinator.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model import NetworkNames, PortProtocol, Route
from cloudless.core.model.network.encryption import NetworkEncryption, NodeTunnel
from cloudless.core.model.unknown_fields import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedTask(Evolving):
    """A running task in the service map.

    `host` is an IP address or a host name. `ports` maps port names to port numbers on that host. `doubtful` is true if
    the task's node is unresponsive or isolated. `route_ports` overrides `ports` for the routes whose port has changed
    since the task's template was replaced.
    """

    id: str
    node_id: str
    host: str
    ports: Mapping[str, int] = field(default_factory=dict)
    doubtful: bool = False
    route_ports: Mapping[str, int] = field(default_factory=dict)

    def find_route_port(self, name: str) -> int:
        """Return the port number that receives the requests of the routes to the port `name`, or 0."""
        return self.route_ports.get(name) or self.ports.get(name, 0)


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedPort(Evolving):
    """A port of a service.

    `numbers` are the port numbers at the service address. `published` is the port number on every node, or 0 if the
    port is not published. If `published_address` is set, the port is published only on that address.
    """

    name: str
    protocol: PortProtocol = PortProtocol.TCP
    numbers: tuple[int, ...] = ()
    published: int = 0
    published_address: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedMaintenance(Evolving):
    """The maintenance mode of a service's routes. Clients in the ranges `allow_from` still reach the tasks."""

    message: str = ""
    allow_from: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedService(Evolving):
    """A workload's service in the service map.

    `address` is empty if the service has no address. If `open_ports` is true, any host may connect to its tasks. If
    `discovers_ports` is true, `ports` includes the ports on which its tasks were found to be listening. For `networks`,
    see `network_membership`. For `drain_timeout_s`, see `ServiceSpec`.

    `tasks` are ready. If `traffic_before_ready` is true and no ready task is on a reachable node, `unready_tasks` lists
    the other running tasks on reachable nodes. At the start of a planned gap, it lists the tasks that are stopping.
    `compose_project` is empty unless the workload belongs to a project.

    `should_run` is false if the workload is stopped or only has scheduled runs. `dependencies` are the workloads of the
    same namespace that it starts after. For `awaits_dependency`, see `map.planned_gaps`.
    """

    namespace: str
    name: str
    address: str = ""
    aliases: tuple[str, ...] = ()
    ports: tuple[MappedPort, ...] = ()
    tasks: tuple[MappedTask, ...] = ()
    routes: tuple[Route, ...] = ()
    open_ports: bool = False
    discovers_ports: bool = False
    networks: tuple[str, ...] = ()
    drain_timeout_s: float | None = None
    shared_networks: tuple[str, ...] = ()
    static_addresses: Mapping[str, str] = field(default_factory=dict)
    names: NetworkNames = field(default_factory=NetworkNames)
    compose_project: str = ""
    traffic_before_ready: bool = False
    unready_tasks: tuple[MappedTask, ...] = ()
    should_run: bool = False
    dependencies: tuple[str, ...] = ()
    awaits_dependency: bool = False
    maintenance: MappedMaintenance | None = None

    @property
    def backends(self) -> tuple[MappedTask, ...]:
        """The tasks that receive connections to the service address and to published ports."""
        return self.unready_tasks or self.tasks


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedNode(Evolving):
    """A node in the service map.

    `host` is the address of its agent. `proxy` is true if the node is selected to run a proxy. `draining` is true
    from the start of a drain until the node accepts tasks again. `offline` means that its agent is not expected to
    send probes, and is set only while encryption is in use. `isolated` means that all its tunnels are down.
    """

    id: str
    host: str
    region: str = ""
    zone: str = ""
    proxy: bool = False
    draining: bool = False
    tunnel: NodeTunnel | None = None
    offline: bool = False
    isolated: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceMap(Evolving):
    """All services and nodes as of `revision`, sorted by name.

    Unchanged parts are the same objects as in the previous map. `name_server` is the address within `service_range` at
    which tasks query their own node's name server. `trusted` lists the ranges, addresses and host names that may
    connect to private ports, in addition to the nodes. `replaced_tasks` lists the tasks on dead nodes whose connections
    must be reset (`map.replaced_tasks`). For `trusted_proxies` and `proxy_protocol_from`, see `NetworkRecord`.
    """

    revision: int = 0
    domain: str = "cloudless"
    service_range: str = ""
    name_server: str = ""
    trusted: tuple[str, ...] = ()
    nodes: tuple[MappedNode, ...] = ()
    services: tuple[MappedService, ...] = ()
    replaced_tasks: tuple[MappedTask, ...] = ()
    trusted_proxies: tuple[str, ...] = ()
    proxy_protocol_from: tuple[str, ...] = ()
    encryption: NetworkEncryption | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyCertificate(Evolving):
    """A certificate that a proxy serves for `hosts`.

    The hosts are spelled as in the routes. `chain` and `key` are PEM-encoded.
    """

    hosts: tuple[str, ...]
    chain: str
    key: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyConsole(Evolving):
    """The route of the published console. A node that is not a coordinator host receives only `host`.

    `upstreams` are the HTTP addresses of the coordinators, and `roots` the PEM certificates of their CAs.
    """

    host: str
    upstreams: tuple[str, ...] = ()
    roots: tuple[str, ...] = ()
    certificate: ProxyCertificate | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxySecrets(Evolving):
    """Secret data that is sent only to nodes that run a proxy.

    `challenges` maps each ACME HTTP-01 token to its response. `logins` maps each "namespace/secret" that a route
    references to `user:hash` lines with bcrypt hashes. A route whose secret is missing denies all requests.
    `error_pages` maps each "namespace/config" that a route references to its HTML.
    """

    certificates: tuple[ProxyCertificate, ...] = ()
    challenges: Mapping[str, str] = field(default_factory=dict)
    logins: Mapping[str, str] = field(default_factory=dict, repr=False)
    console: ProxyConsole | None = None
    error_pages: Mapping[str, str] = field(default_factory=dict, repr=False)
