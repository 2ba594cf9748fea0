"""The ports that cloudless itself listens on, which no workload may publish. For `hostPort`, see `host_ports`."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.state.view import View
from cloudless.core.text.settings import ENROL_PORT

PROXY_PORTS = ("80/tcp", "443/tcp")
"""The proxy runs only while there is a route. Until then these may be published: see `claims`."""
_FIXED = {ENROL_PORT: "the port at which nodes enrol", 2379: "the port of etcd"}
"""No record tells these, or not before they are needed."""


def map_reserved_ports(view: View) -> dict[str, str]:
    """Return for each port, as in "8080/tcp", what it is."""
    return {f"{port}/tcp": what for port, what in (*_list_told(view), *_FIXED.items())}


def _list_told(view: View) -> Iterator[tuple[int | str, str]]:
    for name, node in sorted(view.nodes.items()):
        if node.info is None:
            continue
        yield _port_of(node.info.metrics_address), f"the metrics port of the agent on {name}"
        yield _port_of(node.info.address), f"the port of the agent on {name}"
        if network := node.info.network:
            unusual = (port for port in (network.http_port, network.https_port) if f"{port}/tcp" not in PROXY_PORTS)
            yield from ((port, f"a port of the proxy on {name}") for port in unusual)
    for name, one in sorted(view.coordinators.items()):
        yield _port_of(one.metrics_address), f"the metrics port of coordinator {name}"
        yield _port_of(one.http_address), f"the HTTP port of coordinator {name}"
        yield _port_of(one.api_address), f"the API port of coordinator {name}"
        yield _port_of(one.raft_address), f"the port of etcd on coordinator {name}"


def _port_of(address: str) -> str:
    return address.rpartition(":")[2]
