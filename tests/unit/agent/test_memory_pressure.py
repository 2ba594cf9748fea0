"""Memory pressure is reported within seconds, does not flap, and clears when memory is available again."""

import asyncio
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest

from cloudless.adapters.host.memory_stats import HostMemory
from cloudless.agent.state.memory_pressure import MemoryMonitor
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually


@asynccontextmanager
async def monitoring(available_mb, total_mb=1024, stalled_percent=0.0):
    host = SimpleNamespace(available_mb=available_mb, changes=[], counters={})
    monitor = MemoryMonitor(
        VirtualClock(),
        lambda: host.changes.append(monitor.list_conditions()),
        lambda: HostMemory(total_mb << 20, host.available_mb << 20, stalled_percent, **host.counters),
    )
    monitor.check()
    async with running(monitor.run()):
        yield host


@virtually
async def test_pressure_starts_within_seconds_and_clears_only_well_above_the_threshold():
    async with monitoring(500) as host:
        await asyncio.sleep(61)
        host.available_mb = 101
        assert await eventually(lambda: host.changes) < 5
        ((condition,),) = host.changes
        assert (condition.kind, condition.warning) == ("memory-pressure", False)
        assert condition.message == "memory is exhausted: available memory fell below 107.0 MB"
        for host.available_mb in (10, 120, 90, 125):
            await asyncio.sleep(60)
        assert len(host.changes) == 1
        host.available_mb = 130
        assert 10 <= await eventually(lambda: len(host.changes) == 2) < 13
        assert host.changes[1] == ()


@virtually
async def test_brief_changes_neither_start_nor_clear_the_condition():
    async with monitoring(500) as host:
        await asyncio.sleep(1)
        for host.available_mb in (0, 500) * 10:
            await asyncio.sleep(2)
        assert host.changes == []
        for host.available_mb in (0, 500) * 10:
            await asyncio.sleep(6)
        assert len(host.changes) == 1


@pytest.mark.parametrize(
    ("available_mb", "total_mb", "stalled_percent", "is_pressure"),
    [
        (200, 1024, 30.0, True),
        (200, 1024, 2.0, False),
        (600, 1024, 90.0, False),  # a task is stalled at its own limit
        (300, 65_536, 0.0, False),
        (250, 65_536, 0.0, True),
    ],
)
@virtually
async def test_stalls_count_only_while_the_host_is_low_on_memory(available_mb, total_mb, stalled_percent, is_pressure):
    async with monitoring(available_mb, total_mb, stalled_percent) as host:
        await asyncio.sleep(60)
        assert len(host.changes) == is_pressure


@virtually
async def test_the_first_report_after_an_agent_restart_contains_the_condition():
    async with monitoring(10) as host:
        assert [condition.kind for condition in host.changes[0]] == ["memory-pressure"]


@virtually
async def test_a_fast_leak_is_detected_by_its_oom_kills_and_does_not_flap():
    async with monitoring(800) as host:
        for count in range(1, 6):
            host.counters = {"oom_kills": count, "limit_hits": count}
            assert await eventually(lambda: host.changes) < 5
            await asyncio.sleep(15)
        ((condition,),) = host.changes
        assert "the kernel has killed a process because the host ran out of memory" in condition.message
        assert await eventually(lambda: host.changes[-1] == ()) < 20


@pytest.mark.parametrize(
    "counters",
    [{"oom_kills": 1}, {"limit_hits": 1}, {"oom_kills": 1, "limit_hits": 1, "cache_bytes": 600 << 20}],
    ids=["limit of one task", "reclaim without a kill", "limit of one task while the page cache fills the host"],
)
@virtually
async def test_other_oom_kills_and_ordinary_reclaim_are_not_pressure(counters):
    async with monitoring(800) as host:
        host.counters = counters
        await asyncio.sleep(60)
        assert host.changes == []
