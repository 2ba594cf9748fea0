"""The pool's monitor reports a disk that can be read but not written."""

import errno
import threading
from types import SimpleNamespace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.agent.standbys.pool import pool_monitor
from cloudless.agent.state import write_probe
from tests.harness.virtual_time import running
from tests.waiting import NEVER_S, until


@pytest.fixture
def write():
    return Mock()


@pytest.fixture
def monitor(write, monkeypatch):
    monkeypatch.setattr(write_probe, "PERIOD_S", 0.01)
    monkeypatch.setattr(write_probe, "CONFIRMATION_DELAY_S", 0.01)
    monkeypatch.setattr(pool_monitor, "RETRY_PERIOD_S", 0.01)
    space = SimpleNamespace(available_bytes=1, headroom_bytes=0)
    pool = SimpleNamespace(write_test_block=write, grow=AsyncMock(return_value=space))
    return pool_monitor.PoolMonitor(pool, SystemClock(), lambda: None)


async def test_an_io_error_breaks_the_pool_but_a_full_disk_does_not(monitor, write):
    write.side_effect = OSError(errno.EIO, "Input/output error")
    async with running(monitor.run()):
        await until(lambda: monitor.has_condition("pool-broken"))
        assert monitor.condition.message == "the volume pool rejects writes: Input/output error"
        write.side_effect = OSError(errno.ENOSPC, "No space left on device")
        await until(lambda: monitor.condition is None)


async def test_a_write_that_hangs_breaks_the_pool_until_it_completes(monitor, write, monkeypatch):
    resumed = threading.Event()
    write.side_effect = resumed.wait
    monkeypatch.setattr(write_probe, "TIMEOUT_S", 0)
    async with running(monitor.run()):
        try:
            await until(lambda: monitor.has_condition("pool-broken"))
            assert "has not completed a write" in monitor.condition.message
        finally:
            monkeypatch.setattr(write_probe, "TIMEOUT_S", int(NEVER_S))
            resumed.set()
        await until(lambda: monitor.condition is None)


async def test_a_write_that_hangs_and_then_fails_does_not_clear_the_fault(monkeypatch):
    def fail_late():
        resumed.wait()
        raise OSError(errno.EIO, "Input/output error")

    resumed = threading.Event()
    monkeypatch.setattr(write_probe, "PERIOD_S", 0.001)
    monkeypatch.setattr(write_probe, "TIMEOUT_S", 0)
    probe = write_probe.WriteProbe(fail_late, SystemClock(), lambda: None)
    async with running(probe.run()):
        try:
            await until(lambda: probe.failure)
        finally:
            monkeypatch.setattr(write_probe, "CONFIRMATION_DELAY_S", NEVER_S)
            resumed.set()
        await until(lambda: "has not completed" not in probe.failure.symptom)
        assert probe.failure.symptom.endswith("Input/output error")
