"""Determine whether the published console is being served, based on what the agents report about their proxies."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, replace
from enum import Enum

from cloudless.core.model import NodeNetwork, PublishedConsole
from cloudless.core.network.certificates.certificate_catalog import find_issued
from cloudless.core.network.certificates.status import CertificateState, CertificateStatus, describe_certificate
from cloudless.core.network.certificates.tls_hosts import build_console_tls_host
from cloudless.core.network.console.coordinator_hosts import list_candidates
from cloudless.core.network.console.publication import find_published_console, list_console_nodes
from cloudless.core.state.cluster_view import Node, View

START_TIMEOUT_MS = 180_000
"""A console that is not served this long after it was published is reported as a problem."""
_HEALTHY_STATES = (CertificateState.VALID, CertificateState.RENEWING, CertificateState.PENDING)
_NODE_HINT = "check the agent and the proxy on that node"


class ConsoleState(Enum):
    PRIVATE = "PRIVATE"
    STARTING = "STARTING"
    READY = "READY"
    DEGRADED = "DEGRADED"
    UNAVAILABLE = "UNAVAILABLE"


@dataclass(frozen=True, slots=True)
class ServerStatus:
    """A node on a coordinator host. `problem` is empty if it serves the console. A `failed` node needs a fix."""

    node_id: str
    host: str
    https_port: int = 0
    problem: str = ""
    failed: bool = False


@dataclass(frozen=True, slots=True)
class ConsoleStatus:
    state: ConsoleState = ConsoleState.PRIVATE
    servers: tuple[ServerStatus, ...] = ()
    certificate: CertificateStatus | None = None
    problem: str = ""
    hint: str = ""


def describe_console(view: View, now_ms: int) -> ConsoleStatus:
    console = find_published_console(view)
    if console is None:
        return ConsoleStatus()
    certificate = _describe_certificate(view, console, now_ms)
    servers = _list_servers(view, console, certificate)
    problem, hint = next(_list_problems(servers, certificate), ("", ""))
    is_new = now_ms - console.published_at_ms < START_TIMEOUT_MS
    is_served = any(not server.problem for server in servers)
    is_waiting = any(server.problem and not server.failed for server in servers)
    if is_new and is_waiting and certificate.state in _HEALTHY_STATES:
        state = ConsoleState.STARTING
    elif is_served:
        state = ConsoleState.DEGRADED if problem else ConsoleState.READY
    else:
        state = ConsoleState.UNAVAILABLE
    return ConsoleStatus(state, servers, certificate, problem, hint)


def _describe_certificate(view: View, console: PublishedConsole, now_ms: int) -> CertificateStatus:
    status = describe_certificate(view, build_console_tls_host(view, console), now_ms)
    issued = find_issued(view, console.host)
    if issued and issued.order and status.problem and status.problem == issued.order.error:
        hint = (
            f"check that port 80 of {console.host} leads to the coordinator hosts; the order is retried automatically"
        )
        return replace(status, hint=hint)
    return status


def _list_servers(view: View, console: PublishedConsole, certificate: CertificateStatus) -> tuple[ServerStatus, ...]:
    servers = {}
    for candidate, address in list_candidates(view):
        is_online = view.nodes[candidate.id].reachable
        problem = f"its agent has not been verified at {address} yet" if is_online else "the node is offline"
        servers[candidate.id] = ServerStatus(candidate.id, candidate.host, problem=problem, failed=not is_online)
    hosts = {node.id: node.host for node in console.nodes}
    for node in list_console_nodes(view):
        servers[node.id] = _describe_server(node, hosts[node.id], certificate)
    return tuple(servers[node_id] for node_id in sorted(servers))


def _describe_server(node: Node, host: str, certificate: CertificateStatus) -> ServerStatus:
    if not node.reachable or node.info is None:
        return ServerStatus(node.id, host, problem="the node is offline", failed=True)
    network = node.info.network or NodeNetwork()
    server = ServerStatus(node.id, host, network.https_port)
    if certificate.usable and network.console_host == certificate.host:
        return server
    if network.proxy_fault and (certificate.usable or not network.https_port):
        return replace(server, problem=network.proxy_fault, failed=True)
    lacks_certificate = network.https_port and not certificate.usable
    return replace(
        server, problem="there is no valid certificate yet" if lacks_certificate else "its proxy is starting"
    )


def _list_problems(servers: tuple[ServerStatus, ...], certificate: CertificateStatus) -> Iterator[tuple[str, str]]:
    """Yield each problem and its fix, starting with the most likely root cause."""
    if not servers:
        yield (
            "no coordinator host runs an agent, so no proxy can serve the console",
            "run `cloudless agent install` on a coordinator host, and give the agent the coordinator's name",
        )
    if certificate.state not in _HEALTHY_STATES:
        yield certificate.problem, certificate.hint or "wait for the renewal of the certificate"
    for server in sorted(servers, key=lambda server: not server.failed):
        if server.problem:
            yield f"node {server.node_id} does not serve the console: {server.problem}", _NODE_HINT
