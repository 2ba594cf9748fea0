"""How a workload is reached: by name and address inside the cluster, by published ports and routes from outside.

None of it is part of the template: a new route or alias replaces no task.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from cloudless.core.model.evolving import Evolving


class RouteTls(Enum):
    """Where a route's certificate comes from.

    AUTO      one that a person has stored for the host; else the ACME authority, or the internal one for a host that no
              public authority can know
    INTERNAL  the cluster's own authority
    OWN       only one that a person has stored
    NONE      there is none: the route is plain HTTP
    """

    AUTO = "AUTO"
    INTERNAL = "INTERNAL"
    OWN = "OWN"
    NONE = "NONE"


class RouteProtocol(Enum):
    """What the proxy speaks to tasks: HTTP/1.1, with WebSocket; HTTP/2 without TLS; or TLS, with any certificate."""

    HTTP = "HTTP"
    GRPC = "GRPC"
    HTTPS = "HTTPS"


@dataclass(frozen=True, slots=True, kw_only=True)
class Route(Evolving):
    """Requests for `hosts` below `paths` (none: all) go to the port called `port`, or are redirected to `redirect`.

    A host may begin with `*.`, which stands for one label. A path matches itself and what is below it; the longest one
    wins, and `strip_path` takes it off. `allow_http`: plain HTTP is served too, instead of being redirected. A header
    with the value "" is removed. `basic_auth` names a secret of the namespace with a `user:password` on each line.
    `body_bytes_max` 0 is no limit.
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

    @property
    def prefixes(self) -> tuple[str, ...]:
        """Its paths as they are compared: in lower case, and "/" for all."""
        return tuple(path.lower() for path in self.paths) or ("/",)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServicePort(Evolving):
    """More numbers of the port called `name`: `port` at the service's address, `published` on every node (0: none).

    With a `published_address` it is published only there: at the loopback of every node, or on the node that has it.
    """

    name: str
    port: int = 0
    published: int = 0
    published_address: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceSpec(Evolving):
    """What a manifest says of how its workload is reached. `aliases` are more names within the namespace.

    With `networks` it is found only by the workloads of its namespace that share one of them.
    """

    aliases: tuple[str, ...] = ()
    ports: tuple[ServicePort, ...] = ()
    routes: tuple[Route, ...] = ()
    networks: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class NetworkRecord(Evolving):
    """The cluster's settings for service addresses, proxies and certificates.

    `service_range`: what service addresses are taken from. `trusted_ranges` reach closed ports as nodes do.
    `proxy_labels`: only nodes to which a person gave these labels run a proxy (none: all nodes do).
    `acme_directory` "" is that of Let's Encrypt; `acme_roots` (PEM) are what its server is trusted by, beside the
    system's.
    """

    service_range: str = "10.218.0.0/16"
    trusted_ranges: tuple[str, ...] = ()
    proxy_labels: Mapping[str, str] = field(default_factory=dict)
    acme_directory: str = ""
    acme_email: str = ""
    acme_roots: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeNetwork(Evolving):
    """What an agent says of its node's part in the service network. A fault says why and what to do; "": it works.

    `kernel_fault`: of service addresses, closed and published ports. `names_fault`: of DNS for tasks. `proxy_fault`: of
    a proxy that should run; `http_port` and `https_port` are where it listens (0: nowhere). `port_faults`: by published
    port, as in "5432/tcp". `firewall_cures` are commands that open what the host's firewall blocks.
    `addresses`: what the node calls other nodes from, beside its advertised address. `plain`: it has no rules at all.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceAddress(Evolving):
    """The address that the leader has given a workload. `released_at_ms`: since when it needs none (0: it does)."""

    namespace: str
    name: str
    address: str
    released_at_ms: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class ClaimsMark(Evolving):
    """Written whenever a workload claims a host, a port or an alias. Only its revision counts."""
