"""List the ports that cloudless itself listens on. Workloads cannot publish these ports.

For `hostPort`, see `host_port_conflicts`.
"""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.cluster.seeds.common_ports import UNCOMMON_PORTS
from cloudless.core.state.cluster_view import View
from cloudless.core.text.setting_parsers import ENROL_PORT

PROXY_PORTS = ("80/tcp", "443/tcp")
"""The proxy runs only while a route exists. Until then, workloads may publish these ports (see
`endpoint_reservations`)."""
_FIXED = {ENROL_PORT: "the enrollment port", 2379: "the etcd client port"}
"""Ports that are not in any record, or are not recorded before they are needed."""


def map_reserved_ports(view: View) -> dict[str, str]:
    """Map each reserved port, such as "8080/tcp", to a description of its purpose."""
    return {f"{port}/tcp": purpose for port, purpose in (*_list_reported(view), *_FIXED.items())}


def _list_reported(view: View) -> Iterator[tuple[int | str, str]]:
    if view.cluster is not None and view.cluster.common_ports_freed:
        yield from ((port, "a port of the coordinators") for port in UNCOMMON_PORTS.values())
    for name, node in sorted(view.nodes.items()):
        if node.info is None:
            continue
        yield _port_of(node.info.metrics_address), f"the metrics port of the agent on {name}"
        yield _port_of(node.info.address), f"the port of the agent on {name}"
        if network := node.info.network:
            unusual = (port for port in (network.http_port, network.https_port) if f"{port}/tcp" not in PROXY_PORTS)
            yield from ((port, f"a port of the proxy on {name}") for port in unusual)
    for name, coordinator in sorted(view.coordinators.items()):
        yield _port_of(coordinator.metrics_address), f"the metrics port of coordinator {name}"
        yield _port_of(coordinator.http_address), f"the HTTP port of coordinator {name}"
        yield _port_of(coordinator.api_address), f"the API port of coordinator {name}"
        yield _port_of(coordinator.raft_address), f"the etcd peer port of coordinator {name}"


def _port_of(address: str) -> str:
    return address.rpartition(":")[2]
