"""What every agent is told of the cluster's services: all that its node needs to go on without a coordinator."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model import PortProtocol, Route
from cloudless.core.model.evolving import Evolving


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedTask(Evolving):
    """A ready task: `ports` are its numbers by name at `host`, an address or a name. `doubtful`: its node is silent."""

    id: str
    node_id: str
    host: str
    ports: Mapping[str, int] = field(default_factory=dict)
    doubtful: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedPort(Evolving):
    """A port of a service: `numbers` answer at its address, `published` on every node (0: none).

    With a `published_address` it is published only there.
    """

    name: str
    protocol: PortProtocol = PortProtocol.TCP
    numbers: tuple[int, ...] = ()
    published: int = 0
    published_address: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedService(Evolving):
    """A workload as others reach it. `address` "": it has none. `open_ports`: anybody may connect to its tasks.

    With `discovers_ports` its `ports` include those that its tasks were seen to listen on. For `networks` see
    `membership`.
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


@dataclass(frozen=True, slots=True, kw_only=True)
class MappedNode(Evolving):
    """A node. `host` is what its agent is reached at; `proxy`: it is chosen for a proxy."""

    id: str
    host: str
    region: str = ""
    zone: str = ""
    proxy: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceMap(Evolving):
    """All services and nodes as of `revision`, sorted by name. What did not change stays the same object.

    `name_server` is the address within `service_range` at which tasks ask their own node for names. `trusted` are
    ranges, addresses and host names that reach closed ports, beside the nodes.
    """

    revision: int = 0
    domain: str = "cloudless"
    service_range: str = ""
    name_server: str = ""
    trusted: tuple[str, ...] = ()
    nodes: tuple[MappedNode, ...] = ()
    services: tuple[MappedService, ...] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxyCertificate(Evolving):
    """What a proxy shows for `hosts`, which are written as routes have them. `chain` and `key` are PEM."""

    hosts: tuple[str, ...]
    chain: str
    key: str = field(repr=False)


@dataclass(frozen=True, slots=True, kw_only=True)
class ProxySecrets(Evolving):
    """What only nodes with a proxy are told.

    `challenges`: the answer to each token of ACME's HTTP-01. `logins`: for each "namespace/secret" that a route names,
    lines of `user:hash`, by bcrypt. A route whose secret is missing lets nobody in.
    """

    certificates: tuple[ProxyCertificate, ...] = ()
    challenges: Mapping[str, str] = field(default_factory=dict)
    logins: Mapping[str, str] = field(default_factory=dict, repr=False)
