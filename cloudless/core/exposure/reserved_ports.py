"""The ports that cloudless itself listens on, which no workload may publish."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.state.view import View
from cloudless.core.text.settings import ENROL_PORT

_PROXY = "the proxy's port (use spec.ingress, or hostPort for a proxy of your own)"
_FIXED = {80: _PROXY, 443: _PROXY, ENROL_PORT: "the port at which nodes enrol", 2379: "the port of etcd"}
"""No record tells these, or not before they are needed."""


def map_reserved_ports(view: View) -> dict[str, str]:
    """Return for each port, as in "8080/tcp", what it is."""
    return {f"{port}/tcp": what for port, what in (*_list_told(view), *_FIXED.items())}


def _list_told(view: View) -> Iterator[tuple[int | str, str]]:
    for name, node in sorted(view.nodes.items()):
        if node.info is None:
            continue
        for address in (node.info.address, node.info.metrics_address):
            yield address.rpartition(":")[2], f"a port of the agent on {name}"
        if network := node.info.network:
            yield from ((port, f"a port of the proxy on {name}") for port in (network.http_port, network.https_port))
    for name, one in sorted(view.coordinators.items()):
        for address in (one.api_address, one.http_address, one.metrics_address, one.raft_address):
            yield address.rpartition(":")[2], f"a port of coordinator {name}"
