"""Connect to the proxies periodically, and report the ports that this coordinator can no longer reach."""

from __future__ import annotations

import asyncio
import secrets
import socket
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

from cloudless.adapters.http.probes import probe_tcp
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.routes.access_problems import map_open_ports, report_blocked_ports
from cloudless.core.network.encryption.tunnel_plan import is_tunnel_address
from cloudless.core.network.port_ranges import TRANSFER_PORTS
from cloudless.core.state.cluster_view import Node, View
from cloudless.ports import Clock

CHECK_PERIOD_S = 8.0
CONNECT_TIMEOUT_S = 2.0
FAILURES_MIN = 5
NODES_MAX = 32
RETENTION_S = 86_400.0
"""A port that has been unreachable for this long counts as deliberately closed."""


async def can_connect(host: str, port: int) -> bool:
    try:
        async with asyncio.timeout(CONNECT_TIMEOUT_S):
            if not is_tunnel_address(host):
                return not await probe_tcp(host, port)
            await _connect_outside_tunnel(host, port)
            return True
    except (OSError, ValueError, OverflowError):  # an agent can report an invalid address
        return False


async def _connect_outside_tunnel(host: str, port: int) -> None:
    """Use a source port that bypasses the encryption, so that the provider's firewall applies as for a visitor."""
    with socket.socket() as probe:
        probe.setblocking(False)
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        with suppress(OSError):  # A volume copy may use this port.
            probe.bind(("", secrets.choice(TRANSFER_PORTS)))
        await asyncio.get_running_loop().sock_connect(probe, (host, port))


@dataclass(slots=True, kw_only=True)
class ProxyPortCheck:
    """`is_linked` returns whether the coordinator on a node exchanges heartbeats with this one."""

    own_id: str
    clock: Clock
    get_view: Callable[[], View]
    is_linked: Callable[[str], bool]
    connect: Callable[[str, int], Awaitable[bool]] = can_connect
    problems: list[ClusterProblem] = field(default_factory=list)
    _reached_at_s: dict[tuple[str, str, int], float] = field(default_factory=dict)
    _failures: dict[str, dict[str, int]] = field(default_factory=dict)

    async def run(self) -> None:
        while True:
            await self.clock.sleep(CHECK_PERIOD_S)
            await self.check()

    async def check(self) -> None:
        nodes = [node for _, node in sorted(self.get_view().nodes.items()) if map_open_ports(node)][:NODES_MAX]
        oldest_s = self.clock.monotonic_s() - RETENTION_S
        self._reached_at_s = {key: at_s for key, at_s in self._reached_at_s.items() if at_s > oldest_s}
        results = await asyncio.gather(*map(self._find_lost_ports, nodes))
        previous, self._failures, self.problems = self._failures, {}, []
        for node, lost in zip(nodes, results, strict=True):
            counts = self._failures[node.id] = {scheme: previous.get(node.id, {}).get(scheme, 0) + 1 for scheme in lost}
            if blocked := {scheme: port for scheme, port in lost.items() if counts[scheme] >= FAILURES_MIN}:
                self.problems.append(report_blocked_ports(node.id, blocked, self.own_id))

    async def _find_lost_ports(self, node: Node) -> dict[str, int]:
        """Return nothing if the whole host is unreachable, as after a power loss or in a network partition."""
        host, _, agent_port = (node.info.address if node.info else "").rpartition(":")
        if not host or not agent_port.isdecimal():
            return {}
        host, ports, lost = host.strip("[]"), map_open_ports(node), {}
        results = await asyncio.gather(*(self.connect(host, port) for port in ports.values()))
        for (scheme, port), is_open in zip(ports.items(), results, strict=True):
            if is_open:
                self._reached_at_s[node.id, host, port] = self.clock.monotonic_s()
            elif (node.id, host, port) in self._reached_at_s:
                lost[scheme] = port
        return lost if lost and (self.is_linked(node.id) or await self.connect(host, int(agent_port))) else {}
