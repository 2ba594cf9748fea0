"""What the nodes say of their parts of the service network, put together for people."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from cloudless.core.model import NodeNetwork
from cloudless.core.network.settings import LEVEL, is_proxy_node, network_of
from cloudless.core.state.view import View
from cloudless.core.tasks.node_features import SERVICE_MAP

NAMED_MAX = 3
_TOO_OLD = f"the agent is older than {LEVEL}; upgrade it"
_OLD_AGENT = NodeNetwork(plain=True, kernel_fault=_TOO_OLD, names_fault=_TOO_OLD, proxy_fault=_TOO_OLD)


@dataclass(frozen=True, slots=True)
class NetworkNode:
    """A node at `host`. `proxy`: it is chosen for one."""

    id: str
    host: str
    reachable: bool
    proxy: bool
    network: NodeNetwork

    @property
    def listens(self) -> bool:
        """Whether its proxy takes requests."""
        return self.proxy and self.reachable and bool(self.network.http_port or self.network.https_port)

    @property
    def starts_proxy(self) -> bool:
        """Whether its proxy may be expected, once there is a route."""
        return self.proxy and self.reachable and not self.listens and not self.network.proxy_fault


def list_nodes(view: View) -> list[NetworkNode]:
    """Return the nodes that have an agent, by name. One that has yet to say something has no fault."""
    settings, found = network_of(view), []
    for name, node in sorted(view.nodes.items()):
        if info := node.info:
            is_old = info.network is None and SERVICE_MAP not in info.capabilities
            network = _OLD_AGENT if is_old else info.network or NodeNetwork()
            host = info.address.rpartition(":")[0].strip("[]")
            found.append(NetworkNode(name, host, node.reachable, is_proxy_node(node, settings), network))
    return found


def tell_by_fault(what: str, faults: Iterable[tuple[NetworkNode, str]]) -> Iterator[str]:
    """Yield "`what` on nodes: fault" once for each fault that reachable nodes have."""
    alike: dict[str, list[str]] = {}
    for node, fault in faults:
        if fault and node.reachable:
            alike.setdefault(fault, []).append(node.id)
    groups = list(alike.items())
    yield from (f"{what} on {name_few(names)}: {fault}" for fault, names in groups[:NAMED_MAX])
    if rest := [name for _, names in groups[NAMED_MAX:] for name in names]:
        yield f"{what} on {name_few(rest)}: see `cloudless node describe`"


def tell_firewalls(nodes: Iterable[NetworkNode]) -> Iterator[str]:
    """Yield the commands that open what the nodes' firewalls block."""
    cures = ((node, "; ".join(node.network.firewall_cures)) for node in nodes)
    return tell_by_fault("a firewall blocks ports; to open them, run", cures)


def name_few(names: Sequence[str]) -> str:
    """Return the first names, and how many more there are."""
    more = f" and {len(names) - NAMED_MAX} more" if len(names) > NAMED_MAX else ""
    return ", ".join(names[:NAMED_MAX]) + more
