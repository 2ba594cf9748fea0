"""The names by which a proxy asks its node's name server where to send a request."""

from __future__ import annotations

from cloudless.core.network.names.domains import namespace_label


def upstream_name(domain: str, namespace: str, workload: str, port_name: str) -> str:
    """Return the name whose SRV records are the usable tasks of a port, without the last dot."""
    return f"_{port_name}.{workload.replace('.', '_')}.{namespace_label(namespace)}._upstream.{domain}"


def address_name(domain: str, address: str) -> str:
    """Return the name of a node's address. Not of a task: that may have left between the proxy's two questions."""
    return f"{address.replace('.', '-').replace(':', '_')}._host.{domain}"
