"""Reset this node's TCP connections to tasks that were replaced on a dead node.

`core.network.kernel.connection_resets` selects the connections, and `adapters.nftables.tcp_reset` resets them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from loguru import logger

from cloudless.adapters.nftables import tcp_reset
from cloudless.adapters.nftables.conntrack import delete_flows, list_connections
from cloudless.core.network.kernel.connection_resets import (
    Connection,
    UnreachableTargets,
    find_unreachable_targets,
    plan_resets,
)
from cloudless.core.network.kernel.forwarding_rules import Target
from cloudless.core.network.kernel.host_network import Host
from cloudless.core.network.service_map import ServiceMap

PROBES_PER_CONNECTION = 3
PROBE_PERIOD_S = 0.6
"""Linux responds to at most one probe per connection every 0.5 seconds."""
RETRY_S = 3.0
SUPERSEDED_GRACE_S = 5.0
"""How long connections stay open after a replacement has become ready. It equals the default `rollout.minReady`, during
which the leader keeps the original task if its node reconnects."""


class ConnectionResetter:
    """Resets or probes connections whenever the set of unreachable tasks changes.

    `run_in_thread` runs a blocking call on the thread that modifies the kernel's rules.
    """

    def __init__(self, run_in_thread: Callable[[Callable[[], Any]], Awaitable[Any]]) -> None:
        self._run_in_thread = run_in_thread
        self._unreachable = UnreachableTargets()
        self._to_reset: set[Target] = set()
        self._to_probe: set[Target] = set()
        self._grace_timers: dict[Target, asyncio.TimerHandle] = {}
        self._pending = asyncio.Event()

    def update(self, services: ServiceMap, host: Host) -> None:
        """Schedule the resets and probes that a service map requires.

        Call this method after the map's rules are installed, so that a client that reconnects reaches the replacement.
        """
        before, self._unreachable = self._unreachable, find_unreachable_targets(services, host)
        self._schedule(*plan_resets(before, self._unreachable))
        for target in before.superseded - self._unreachable.superseded:
            self._grace_timers.pop(target).cancel()
        for target in self._unreachable.superseded - before.superseded:
            reset = partial(self._schedule, frozenset({target}), frozenset())
            self._grace_timers[target] = asyncio.get_running_loop().call_later(SUPERSEDED_GRACE_S, reset)

    async def run(self) -> None:
        while await self._pending.wait():
            self._pending.clear()
            to_reset, to_probe = frozenset(self._to_reset), frozenset(self._to_probe)
            self._to_reset, self._to_probe = set(), set()
            try:
                await self._reset(to_reset, to_probe)
            except OSError as error:
                logger.warning("cannot reset the connections to tasks on an unreachable node: {}", error)
                await asyncio.sleep(RETRY_S)
                self._schedule(to_reset & (self._unreachable.stopped | self._unreachable.superseded), frozenset())

    def _schedule(self, to_reset: frozenset[Target], to_probe: frozenset[Target]) -> None:
        self._to_reset |= to_reset
        self._to_probe |= to_probe
        if to_reset or to_probe:
            self._pending.set()

    async def _reset(self, to_reset: frozenset[Target], to_probe: frozenset[Target]) -> None:
        connections: list[Connection] = await self._run_in_thread(partial(list_connections, to_reset | to_probe))
        if not connections:
            return
        doomed = [connection for connection in connections if connection.target in to_reset]
        await self._run_in_thread(partial(tcp_reset.install_reset_table, connections, doomed))
        try:
            # If a client misses all probes, its next packet then reaches another task, which responds with a reset.
            await self._run_in_thread(partial(delete_flows, doomed))
            if doomed:
                logger.info("resetting {} connections to replaced tasks on unreachable nodes", len(doomed))
            for _ in range(PROBES_PER_CONNECTION):
                await self._run_in_thread(partial(tcp_reset.send_probes, connections))
                await asyncio.sleep(PROBE_PERIOD_S)
        finally:
            await self._run_in_thread(tcp_reset.remove_reset_table)
