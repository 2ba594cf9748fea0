"""Inject the outages that last long enough for a failover. `Faults` adds short faults at the same time."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from random import Random
from typing import Any

from cloudless.agent.host_shutdown import STANDBY_WAIT_S
from cloudless.agent.state.write_probe import CONFIRMATION_DELAY_S, TIMEOUT_S
from cloudless.core.model.node_condition import DISK_FAILED, POOL_BROKEN, RUNTIME_DOWN, NodeCondition
from cloudless.errors import CloudlessError
from tests.harness.sim.standbys.data import Period
from tests.harness.sim.standbys.users import StandbyUsers
from tests.harness.sim.standbys.world import StandbyWorld

POLL_PERIOD_S = 0.05
OUTAGE_MAX_S = 32.0


class Outages:
    """Each outage affects the node that stores the database when the outage starts."""

    def __init__(self, world: StandbyWorld, users: StandbyUsers, random: Random) -> None:
        self._world = world
        self._users = users
        self._random = random

    async def run(self, kind: str) -> None:
        await asyncio.sleep(self._random.uniform(0, self._random.choice((1.5, 4))))
        await self._inject(kind)
        if self._random.random() < 0.15:  # The next outage may precede the first copy to a new standby.
            await asyncio.sleep(self._random.uniform(0, 2))
            await self._inject(self._random.choice(("power-cut", "partition")))

    async def _inject(self, kind: str) -> None:
        node_id = self._users.get_database_volume().node_id
        self._world.trace.note(node_id, f"outage {kind} starts")
        await getattr(self, "_" + kind.replace("-", "_"))(node_id)
        self._world.trace.note(node_id, f"outage {kind} ends")

    async def _none(self, node_id: str) -> None:
        await asyncio.sleep(self._world.options.safety_s)

    async def _power_cut(self, node_id: str) -> None:
        world, names = self._world, self._world.list_colocated(node_id)
        world.power_off(names)
        if self._users.automatic:
            await self._wait_for_return(node_id)
        else:
            await self._users.confirm_failover(node_id)
        world.power_on(names)
        if self._random.random() < 0.3:  # The host boots before its network is up.
            await self._cut(world.list_links(names), asyncio.sleep(3))

    async def _partition(self, node_id: str) -> None:
        links = self._world.list_links(self._random.choice(([node_id], self._world.list_colocated(node_id))))
        await self._cut(self._random.choice((links, links, links[::2], links[1::2])), self._wait_for_return(node_id))

    async def _freeze_agent(self, node_id: str) -> None:
        if self._random.random() < 0.7:
            self._world.freeze(node_id)
        else:
            self._world.kill(node_id, told=True)
        await self._wait_for_return(node_id)
        self._world.thaw(node_id)
        self._world.start(node_id)

    async def _freeze_runtime(self, node_id: str) -> None:
        self._world.runtimes[node_id].is_frozen = True
        await self._random.choice((self._freeze_agent, self._partition))(node_id)
        self._world.runtimes[node_id].is_frozen = False

    async def _disk_errors(self, node_id: str, detection_s: float = CONFIRMATION_DELAY_S) -> None:
        host, runtime = self._world.hosts[node_id], self._world.runtimes[node_id]
        host.disk.failed_since_s, runtime.is_frozen = self._world.loop.now_s, True
        self._world.pools[node_id].unwritable = Period(host.disk.failed_since_s)
        await asyncio.sleep(detection_s + self._random.uniform(0, 1))
        pool = NodeCondition(kind=POOL_BROKEN, since_ms=host.clock.wall_ms(), unwritable_ms=int(detection_s * 1000))
        disk = [NodeCondition(kind=DISK_FAILED)] * self._random.randint(0, 1)
        await self._report_fault(node_id, (pool, *disk))
        self._world.pools[node_id].unwritable = Period(host.disk.failed_since_s, self._world.loop.now_s)
        host.disk.failed_since_s, host.disk.is_hung = None, False

    async def _disk_hang(self, node_id: str) -> None:
        self._world.hosts[node_id].disk.is_hung = True
        await self._disk_errors(node_id, TIMEOUT_S)

    async def _docker_down(self, node_id: str) -> None:
        """The containers no longer respond, but they keep writing until they are killed."""
        self._world.runtimes[node_id].is_frozen = True
        await self._report_fault(node_id, (NodeCondition(kind=RUNTIME_DOWN),), duration_min_s=16)

    async def _report_fault(
        self, node_id: str, conditions: tuple[NodeCondition, ...], duration_min_s: float = 0
    ) -> None:
        """The agent may be unable to kill its tasks, or may hang too."""
        runtime, random = self._world.runtimes[node_id], self._random
        runtime.conditions, runtime.has_cgroups = conditions, random.random() < 0.8
        await asyncio.sleep(duration_min_s)
        if random.random() < 0.3:
            await asyncio.sleep(random.uniform(0, 18))
            await self._freeze_agent(node_id)
        else:
            await self._wait_for_return(node_id)
        runtime.conditions, runtime.has_cgroups, runtime.is_frozen = (), True, False

    async def _lag_then_partition(self, node_id: str) -> None:
        for pool in self._world.pools.values():
            pool.is_full = True
        await asyncio.sleep(self._random.uniform(2, 15))
        for pool in self._world.pools.values():
            pool.is_full = False
        await self._partition(node_id)

    async def _site_power_cut(self, node_id: str) -> None:
        world, primary = self._world, self._world.list_colocated(node_id)
        world.power_off(list(world.clocks))
        await asyncio.sleep(self._random.uniform(0.5, 20))
        world.power_on([name for name in world.clocks if name not in primary])
        await self._wait_for_return(node_id)
        world.power_on(primary)

    async def _shutdown(self, node_id: str) -> None:
        """Shut down the primary's host or all hosts. If the pools are full, the final replication fails."""
        world, random = self._world, self._random
        node_ids, is_full = world.node_ids if random.random() < 0.25 else [node_id], random.random() < 0.3
        for pool in world.pools.values():
            pool.is_full = is_full
        await asyncio.gather(*map(self._shut_down_host, node_ids))
        await self._wait_for_return(node_id)
        world.power_on([name for id in node_ids for name in world.list_colocated(id)])
        if is_full:  # The writers resume, so the lag at their stop must no longer permit a failover.
            await self._lag_then_partition(node_id)

    async def _shut_down_host(self, node_id: str) -> None:
        world, random = self._world, self._random
        await asyncio.sleep(random.uniform(0, 1))
        agent: Any = world.agents[node_id]
        if agent.process.running:
            stopping = agent.process.spawn(agent.shut_down())
            ends_s = world.loop.now_s + random.choice((random.uniform(0, 2), STANDBY_WAIT_S, STANDBY_WAIT_S))
            while not stopping.done() and world.loop.now_s < ends_s:
                await asyncio.sleep(POLL_PERIOD_S)
        world.power_off(world.list_colocated(node_id))

    async def _short_terms(self, node_id: str) -> None:
        """Make transfers outlast the terms of the leaders, before and during another outage."""
        for pool in self._world.pools.values():
            pool.send_delay_s = self._random.uniform(0.5, 4)
        changing = asyncio.create_task(self._keep_changing_leader())
        await asyncio.sleep(self._random.uniform(4, 12))
        await self._inject(self._random.choice(("power-cut", "partition", "shutdown")))
        changing.cancel()
        for pool in self._world.pools.values():
            pool.send_delay_s = 0.0

    async def _keep_changing_leader(self) -> None:
        async def transfer(coordinator: Any) -> None:
            with suppress(CloudlessError):
                await coordinator.leadership.transfer("", timeout_s=2.0)

        while True:
            await asyncio.sleep(self._random.uniform(0.5, 3))
            for coordinator in self._world.coordinators.values():
                if coordinator.process.running:
                    coordinator.process.spawn(transfer(coordinator))

    async def _cut(self, links: list[tuple[str, str]], duration: Awaitable[None]) -> None:
        for link in links:
            self._world.network.cut(*link)
        await duration
        for link in links:
            self._world.network.heal(*link)

    async def _wait_for_return(self, node_id: str) -> None:
        """Wait for the end of an outage. Most outages end close to the failover, where races are most likely."""
        loop, random = self._world.loop, self._random
        ends_s = loop.now_s + random.choice((random.uniform(2, 16), random.uniform(16, 20), OUTAGE_MAX_S, OUTAGE_MAX_S))
        while loop.now_s < ends_s and self._users.get_database_volume().node_id == node_id:
            await asyncio.sleep(POLL_PERIOD_S)
        await asyncio.sleep(random.choice((0, 0, 1.5)))
