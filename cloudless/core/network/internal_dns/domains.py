"""Build the DNS domain of each namespace, which is the search domain of its tasks.

A namespace always maps to a single DNS label, so all names below its domain belong to it. Otherwise the workload
`example` in the namespace `com.shop` would match when a task in `shop` looks up `example.com`.

This module also builds the names that a proxy looks up to find the upstream tasks for a request.
"""

from __future__ import annotations

from cloudless.core.network.service_discovery.dns_zone import SERVICES

STREAM_HOSTS = "_stream"


def namespace_label(namespace: str) -> str:
    """Return the unique DNS label for a namespace.

    The label cannot collide with another name, because names never contain underscores.
    """
    return f"{namespace}_" if namespace == SERVICES else namespace.replace(".", "_")


def namespace_domain(domain: str, namespace: str) -> str:
    """Return the DNS domain that contains a namespace's workloads and aliases."""
    return f"{namespace_label(namespace)}.{domain}"


def full_name(domain: str, namespace: str, name: str) -> str:
    """Return the fully qualified DNS name of a workload or alias, which resolves from any namespace."""
    return f"{name}.{namespace_domain(domain, namespace)}"


def upstream_name(domain: str, namespace: str, workload: str, port_name: str) -> str:
    """Return the DNS name that the proxy resolves to find the backend tasks for a port. The name has an SRV record for
    each usable task, and no trailing dot.
    """
    return f"_{port_name}.{workload.replace('.', '_')}.{namespace_label(namespace)}._upstream.{domain}"


def numbered_upstream_name(domain: str, namespace: str, workload: str, number: int) -> str:
    """Return the upstream name for a TCP port number, whether the port is declared or discovered."""
    return upstream_name(domain, namespace, workload, f"_{number}")


def address_name(domain: str, address: str) -> str:
    """Return the DNS name that the proxy resolves to get a node's IP address.

    The name refers to the node instead of a task, because the task could be removed between the proxy's SRV and address
    queries.
    """
    return f"{address_label(address)}._host.{domain}"


def stream_upstream_name(upstream: str) -> str:
    """Return the DNS name that the proxy resolves instead of `upstream` to forward a long-lived stream."""
    return f"{STREAM_HOSTS}.{upstream}"


def stream_address_name(domain: str, address: str) -> str:
    """Return a second DNS name for a node's IP address, which the proxy uses for long-lived streams.

    Caddy counts requests by host name and port, so the second name separates streams from ordinary requests.
    """
    return f"{address_label(address)}.{STREAM_HOSTS}.{domain}"


def address_label(address: str) -> str:
    return address.replace(".", "-").replace(":", "_")
