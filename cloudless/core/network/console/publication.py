"""Look up where the console is published and which nodes may serve it."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.model import ConsoleNode, IdentityRecord, PublishedConsole
from cloudless.core.network.settings import network_of
from cloudless.core.text.urls import wildcard_of

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import Node, View

CONSOLE_NAMESPACE = "(console)"
"""The owner of the console's certificate. No real namespace can have this name."""
HTTPS_PORT = 443


def find_published_console(view: View) -> PublishedConsole | None:
    entry = view.entries_of(PublishedConsole).get(())
    return entry.record if entry is not None else None


def find_console_origin(view: View) -> str:
    """Return the console's URL as `https://HOST[:PORT]`, or "" if the console is private."""
    console = find_published_console(view)
    if console is None:
        return ""
    port = console.port or _find_proxy_port(view)
    return f"https://{console.host}" + ("" if port == HTTPS_PORT else f":{port}")


def list_reserved_hosts(view: View) -> tuple[str, ...]:
    """Return the host names that no route or custom certificate may use, because they match the console's host."""
    console = find_published_console(view)
    return (console.host, wildcard_of(console.host)) if console else ()


def list_console_nodes(view: View) -> list[Node]:
    """Return the nodes that serve the console. Only these nodes receive its private key."""
    console = find_published_console(view)
    return [view.nodes[node.id] for node in console.nodes if _is_still_valid(view, node)] if console else []


def list_proxy_hosts(view: View) -> list[str]:
    """Return the addresses of the hosts whose proxies forward the console's requests to the coordinators."""
    console = find_published_console(view)
    return [node.host for node in console.nodes] if console else []


def find_active_identity(view: View, kind: IdentityKind, name: str) -> IdentityRecord | None:
    entry = view.identities.get((kind.value, name))
    return entry.record if entry is not None and not entry.record.revoked_at_ms else None


def _is_still_valid(view: View, node: ConsoleNode) -> bool:
    agent = find_active_identity(view, IdentityKind.AGENT, node.id)
    return (
        node.id in view.nodes
        and agent is not None
        and agent.enrolled_at_ms == node.enrolled_at_ms
        and find_active_identity(view, IdentityKind.COORDINATOR, node.coordinator_id) is not None
    )


def _find_proxy_port(view: View) -> int:
    settings = network_of(view)
    if settings.trusted_proxies or settings.proxy_protocol_from:  # browsers connect to the load balancer
        return HTTPS_PORT
    ports = (node.info.network.https_port for node in list_console_nodes(view) if node.info and node.info.network)
    return min(filter(None, ports), default=HTTPS_PORT)
