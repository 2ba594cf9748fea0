"""A coordinator restarts itself only when its state replica is stalled although its etcd responds."""

from __future__ import annotations

import asyncio

import pytest

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.watchdog.process_restart import RestartHistory, RestartRequired
from cloudless.coordinator.watchdog.replica_watchdog import ReplicaWatchdog
from cloudless.core.identity.etcd_restart_schedule import START_WITHIN_S, WINDOW_S
from tests.harness.faulty_store import FaultyStore
from tests.harness.memory_store import MemoryStore
from tests.harness.virtual_time import VirtualClock, running, virtually

CLOCK = VirtualClock()
VOTERS = frozenset({"c1", "c2", "c3"})
ROUND_S = len(VOTERS) * WINDOW_S


class Stage:
    """A copy whose own connection to the store can be cut, and so can that of who looks at it."""

    def __init__(self, restarts: RestartHistory | None = None, own_id: str = "c1") -> None:
        memory = MemoryStore(CLOCK.monotonic_s)
        self.own, self.anew = FaultyStore(memory), FaultyStore(memory)
        self.replica = Replica(self.own, CLOCK)
        self.told: list[RestartHistory] = []
        self.connect = lambda: self.anew
        self.stuck = ReplicaWatchdog(
            own_id, self.replica, CLOCK, lambda: self.connect(), lambda: VOTERS, self.told.append, restarts=restarts
        )

    async def lasts_s(self, within_s: float) -> float | None:
        """Return the number of seconds until the coordinator restarts, or None if it does not restart."""
        began_s = CLOCK.monotonic_s()
        try:
            async with asyncio.timeout(within_s):
                await self.stuck.run()
        except RestartRequired:
            return CLOCK.monotonic_s() - began_s
        except TimeoutError:
            return None


@virtually
async def test_a_copy_that_stands_still_for_a_minute_ends_the_process() -> None:
    stage = Stage()
    async with running(stage.replica.run()):
        await stage.replica.loaded.wait()
        assert await stage.lasts_s(600) is None, "it is well"
        stage.own.cut = True
        lasted_s = await stage.lasts_s(600)
        assert lasted_s is not None
        assert 60 <= lasted_s < 70 + ROUND_S
        assert stage.told[0].total == 1


@pytest.mark.parametrize("in_a_row", [1, 3])
@virtually
async def test_each_restart_in_a_row_takes_twice_the_patience(in_a_row: int) -> None:
    stage = Stage(RestartHistory(total=7, in_a_row=in_a_row))
    async with running(stage.replica.run()):
        await stage.replica.loaded.wait()
        stage.own.cut = True
        lasted_s = await stage.lasts_s(6000)
        assert lasted_s is not None
        assert 60 * 2**in_a_row <= lasted_s < 60 * 2**in_a_row + 10 + ROUND_S
        assert stage.told == [RestartHistory(8, in_a_row + 1, stage.told[0].reason)]


@pytest.mark.extended
@virtually
async def test_a_coordinator_disconnected_from_the_majority_keeps_running() -> None:
    stage = Stage()
    async with running(stage.replica.run()):
        await stage.replica.loaded.wait()
        stage.own.cut = stage.anew.cut = True
        assert await stage.lasts_s(3600) is None


@virtually
async def test_a_coordinator_that_cannot_open_a_connection_for_the_check_keeps_running() -> None:
    def refuse() -> FaultyStore:
        raise OSError("Too many open files")

    stage = Stage()
    async with running(stage.replica.run()):
        await stage.replica.loaded.wait()
        stage.own.cut, stage.connect = True, refuse
        assert await stage.lasts_s(600) is None


@virtually
async def test_coordinators_take_turns() -> None:
    for own_id, turn in (("c1", 0), ("c2", 1), ("c3", 2)):
        stage = Stage(own_id=own_id)
        async with running(stage.replica.run()):
            await stage.replica.loaded.wait()
            stage.own.cut = True
            assert await stage.lasts_s(600) is not None
            assert 0 <= CLOCK.wall_ms() / 1000 % ROUND_S - turn * WINDOW_S <= START_WITHIN_S + 0.1
