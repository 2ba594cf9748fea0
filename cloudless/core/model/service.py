"""Service settings that make a workload reachable from inside and outside the cluster.

Clients inside the cluster use names and service addresses. External clients use published ports and routes. These
settings are not part of the task template, so adding a route or an alias does not replace any tasks.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.network.encryption import NetworkEncryption, NodeTunnel
from cloudless.core.model.network.service_fault import ServiceFault
from cloudless.core.model.unknown_fields import Evolving, Record

DRAIN_TIMEOUT_S = 30.0
"""The default for `drainTimeout`."""
HOLD_TIMEOUT_S = 30.0
"""The default for `holdTimeout`."""
ALL_ADDRESSES = "0.0.0.0"
"""As a `published_address`, this works like no address, and states that the port is meant to be open to everyone."""


class RouteTls(Enum):
    """The source of a route's TLS certificate.

    AUTO      an uploaded certificate for the host if one exists, otherwise a certificate from the ACME CA, or from
              the internal CA if a public CA cannot validate the host
    INTERNAL  a certificate from the cluster's internal CA
    OWN       an uploaded certificate only
    NONE      no certificate, so the route uses plain HTTP
    """

    AUTO = "AUTO"
    INTERNAL = "INTERNAL"
    OWN = "OWN"
    NONE = "NONE"


class RouteProtocol(Enum):
    """The protocol that the proxy uses to connect to tasks.

    HTTP is HTTP/1.1 with WebSocket support. GRPC is HTTP/2 without TLS. HTTPS uses TLS and accepts any certificate.
    """

    HTTP = "HTTP"
    GRPC = "GRPC"
    HTTPS = "HTTPS"


class RequestLogMode(Enum):
    """OFF only counts a route's requests. ADDRESSES logs them with the addresses of their clients."""

    OFF = "OFF"
    ADDRESSES = "ADDRESSES"


@dataclass(frozen=True, slots=True, kw_only=True)
class ForwardAuth(Evolving):
    """A service that must approve each request. The `copy_headers` of its response are passed to the task."""

    url: str = ""
    copy_headers: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class Route(Evolving):
    """A rule that forwards or redirects the HTTP requests that match `hosts` and `paths`.

    Matching requests are forwarded to the port named `port` or redirected to `redirect`. A host can start with `*.`,
    which matches one DNS label. The host `*` matches every host that no other route matches. A path also matches its
    subpaths, and empty `paths` match every path. The longest matching path is used, and `strip_path` removes it from
    the request.

    `allow_http` serves plain HTTP instead of redirecting it to HTTPS. A header with an empty value is removed.
    `basic_auth` is the name of a secret in the namespace that contains one `user:password` per line. If
    `body_bytes_max` is 0, the body size is unlimited. If `sticky` is true, a cookie keeps each client on the same task.
    `sticky_cookie` overrides the name of that cookie. If `allow_from` is empty, clients may have any address.

    `hold_timeout_s` limits how long requests wait for a ready task. None selects the default, and 0 turns the hold off.
    `error_page` is the name of a config in the namespace that replaces the proxy's built-in error page. If
    `request_log` is None, requests are logged without the addresses of their clients. `concurrency_limit` bounds the
    requests inside the tasks during a flood. None lets the proxy find the limit, and 0 turns it off.
    """

    hosts: tuple[str, ...]
    paths: tuple[str, ...] = ()
    port: str = ""
    protocol: RouteProtocol = RouteProtocol.HTTP
    strip_path: bool = False
    redirect: str = ""
    tls: RouteTls = RouteTls.AUTO
    allow_http: bool = False
    request_headers: Mapping[str, str] = field(default_factory=dict)
    response_headers: Mapping[str, str] = field(default_factory=dict)
    basic_auth: str = ""
    body_bytes_max: int = 0
    sticky: bool = False
    sticky_cookie: str = ""
    allow_from: tuple[str, ...] = ()
    forward_auth: ForwardAuth | None = None
    compress: bool = False
    hold_timeout_s: float | None = None
    error_page: str = ""
    request_log: RequestLogMode | None = None
    concurrency_limit: int | None = None

    @property
    def home_page(self) -> str:
        """The first host and path, which identify the route even after hosts or paths are appended."""
        return "".join((*self.hosts[:1], *self.paths[:1]))

    @property
    def is_private(self) -> bool:
        return bool(self.basic_auth or self.allow_from or self.forward_auth)

    @property
    def prefixes(self) -> tuple[str, ...]:
        """The route's path prefixes in lowercase, or "/" if the route matches all paths."""
        return tuple(path.lower() for path in self.paths) or ("/",)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePort(Evolving):
    """Additional port numbers for the task port called `name`.

    `port` is the number at the service address, and `published` is the number on every node. 0 means that the number is
    not set. If `published_address` is set, the port is published only on that address, which is either the loopback
    address of every node or an address of one node. `ALL_ADDRESSES` also applies to the task port's host port.
    """

    name: str
    port: int = 0
    published: int = 0
    published_address: str = ""

    @property
    def bound_address(self) -> str:
        """The only address on which the port is published, or "" for all addresses."""
        return "" if self.published_address == ALL_ADDRESSES else self.published_address


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkAlias(Evolving):
    """A DNS name of a workload in the network `network`, or in all of its networks if `network` is empty."""

    name: str
    network: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkNames(Evolving):
    """The DNS names that only the containers in a workload's networks can resolve. The names need not be unique.

    The host name of a route takes precedence over `containers`, but not over `aliases`. `links` maps names that only
    the workload's own containers can resolve to other names.
    """

    aliases: tuple[NetworkAlias, ...] = ()
    containers: tuple[str, ...] = ()
    links: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec(Evolving):
    """The manifest settings that determine how clients reach a workload.

    `aliases` are additional names within the namespace. If `networks` is set, the workload is visible only to workloads
    in the same namespace that share one of these networks. `drain_timeout_s` limits how long a task's stop signal waits
    for proxied requests that are in flight. None selects the default.

    `shared_networks` extend the visibility to workloads in other namespaces. `static_addresses` maps a network to an
    additional address at which the network's members reach the workload.

    If `traffic_before_ready` is true, running tasks that are not ready receive connections while no task is ready. None
    selects the default, which is true only for a Compose service.
    """

    aliases: tuple[str, ...] = ()
    ports: tuple[ServicePort, ...] = ()
    routes: tuple[Route, ...] = ()
    networks: tuple[str, ...] = ()
    drain_timeout_s: float | None = None
    shared_networks: tuple[str, ...] = ()
    static_addresses: Mapping[str, str] = field(default_factory=dict)
    names: NetworkNames = NetworkNames()
    traffic_before_ready: bool | None = None


def resolve_drain_timeout_s(stored_s: float | None) -> float:
    return DRAIN_TIMEOUT_S if stored_s is None else stored_s


def resolve_hold_timeout_s(stored_s: float | None) -> float:
    return HOLD_TIMEOUT_S if stored_s is None else stored_s


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkRecord(Record):
    """The cluster's settings for service addresses, proxies and certificates.

    Service addresses are allocated from `service_range`. Hosts in `trusted_ranges` can reach private ports, just like
    nodes. If `proxy_labels` is set, a proxy runs only on the nodes to which an operator has given these labels.
    Otherwise, it runs on all nodes.

    An empty `acme_directory` selects Let's Encrypt. `acme_roots` contains PEM root certificates that are trusted for
    the ACME server in addition to the system's root certificates.

    Proxies accept forwarding headers from the ranges in `trusted_proxies`, and PROXY protocol headers from the ranges
    in `proxy_protocol_from`.
    """

    service_range: str = "10.218.0.0/16"
    trusted_ranges: tuple[str, ...] = ()
    proxy_labels: Mapping[str, str] = field(default_factory=dict)
    acme_directory: str = ""
    acme_email: str = ""
    acme_roots: str = ""
    trusted_proxies: tuple[str, ...] = ()
    proxy_protocol_from: tuple[str, ...] = ()
    encryption: NetworkEncryption | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNetwork(Evolving):
    """The status of the service network on a node, as reported by its agent.

    Each fault describes the cause of a problem and how to fix it. It is empty if the component works.

    - `kernel_fault` covers service addresses, private ports and published ports.
    - `names_fault` covers DNS for tasks.
    - `proxy_fault` covers the proxy, if the node should run one.
    - `http_port` and `https_port` are the ports on which the proxy listens, or 0 if it does not listen.
    - `port_faults` is keyed by published port, such as "5432/tcp".
    - `firewall_cures` lists commands that allow the traffic that the host's firewall blocks.
    - `addresses` lists the source addresses, other than the advertised address, that the node uses to reach other
      nodes.
    - `plain` means that the node has no packet filter rules at all.
    - `console_host` is the host name at which the proxy serves the console with a certificate.
    - `maintenance_digest` identifies the maintenance pages that the proxy serves, and is empty if there are none.
    - `loaded_digests` identifies the routes and certificates that the proxy has loaded or rejected, if known.
    """

    kernel_fault: str = ""
    names_fault: str = ""
    proxy_fault: str = ""
    http_port: int = 0
    https_port: int = 0
    port_faults: Mapping[str, str] = field(default_factory=dict)
    firewall_cures: tuple[str, ...] = ()
    addresses: tuple[str, ...] = ()
    plain: bool = False
    console_host: str = ""
    service_faults: tuple[ServiceFault, ...] = ()
    tunnel: NodeTunnel | None = None
    maintenance_digest: str = ""
    loaded_digests: str | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceAddress(Record):
    """The service address that the leader has allocated to a workload.

    `released_at_ms` is the time at which the workload stopped needing the address, or 0 if the address is in use.
    """

    namespace: str
    name: str
    address: str
    released_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimsMark(Record):
    """A marker record that is written whenever a workload claims a host name, a port or an alias.

    Only the revision of the record is used.
    """
