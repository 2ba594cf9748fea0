"""Background tasks are restarted after unexpected errors, and stop the coordinator only when that is intended."""

from __future__ import annotations

import asyncio
import itertools
from functools import partial
from types import SimpleNamespace
from typing import Any

import pytest

from cloudless.coordinator.cluster.etcd_maintenance.leaderless_compaction import maintain_without_leader
from cloudless.coordinator.state.failure_backoff import FailureBackoff
from cloudless.coordinator.watchdog.process_restart import RestartHistory, RestartRequired
from cloudless.coordinator.watchdog.task_supervision import supervise_task
from cloudless.errors import CloudlessError, DataLost, InvariantBroken, MemberRemoved
from tests.harness.virtual_time import VirtualClock, eventually, running, virtually

CLOCK = VirtualClock()


async def wait_for_what_is_cancelled() -> None:
    waiting = asyncio.get_running_loop().create_future()
    waiting.cancel()
    await waiting


@virtually
async def test_a_task_that_fails_is_restarted_with_exponential_backoff() -> None:
    errors = [KeyError("x"), OSError("no space"), ExceptionGroup("", [ValueError()]), InvariantBroken("odd")]
    began_s: list[float] = []

    async def run() -> None:
        began_s.append(CLOCK.monotonic_s())
        if errors:
            raise errors.pop(0)
        if len(began_s) == 5:
            await wait_for_what_is_cancelled()
        await asyncio.Event().wait()

    set_aside = FailureBackoff(CLOCK)
    async with running(supervise_task(run, "peers", set_aside.add, CLOCK)):
        await eventually(lambda: len(began_s) == 6, within_s=300)
        assert [round(later - earlier) for earlier, later in itertools.pairwise(began_s)] == [5, 10, 20, 40, 80]
        assert "task peers" in set_aside.describe()


@pytest.mark.parametrize(
    "error",
    [MemberRemoved("gone"), RestartRequired(RestartHistory()), ExceptionGroup("", [KeyError(), DataLost("damaged")])],
)
@virtually
async def test_an_end_that_is_meant_is_one(error: Exception) -> None:
    async def run() -> None:
        raise error

    with pytest.raises(type(error)):
        await supervise_task(run, "members", FailureBackoff(CLOCK).add, CLOCK)


@virtually
async def test_a_record_at_which_care_for_a_full_store_fails_ends_no_coordinator() -> None:
    steps: list[Exception] = [KeyError("a record that nobody foresaw"), CloudlessError("no answer")]
    done = asyncio.Event()

    async def take_step() -> None:
        if steps:
            raise steps.pop(0)
        done.set()

    maintenance: Any = SimpleNamespace(take_step=take_step)
    quota: Any = SimpleNamespace(nospace=True)
    members: Any = SimpleNamespace(status=SimpleNamespace(leader_id=1, member_id=1))
    care = partial(maintain_without_leader, maintenance, quota, members, lambda: False, CLOCK)
    async with running(supervise_task(care, "maintenance-without-leader", FailureBackoff(CLOCK).add, CLOCK)):
        await eventually(done.is_set, within_s=60)
