"""Crashes become events of their workload, with a rate limit for crash loops."""

from dataclasses import replace

import pytest

from cloudless.adapters.clock_and_ids import RandomIds
from cloudless.coordinator.controllers.crash_events import Crash, find_crash
from cloudless.coordinator.controllers.event_recorder import EventRecorder
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.core import keys
from cloudless.core.model import TaskObserved, TaskState
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import encode_record
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK, leading

RUNNING = TaskObserved(task_id="t1", node_id="n1", sequence=1, state=TaskState.RUNNING, attempt=1, started_at_ms=1)
EXITED = replace(
    RUNNING, state=TaskState.BACKOFF, retries=1, exit_code=1, message="exited with code 1", reason_code="exited"
)
OOM = "the task was killed because it ran out of memory (limit 64 MB)"
UNHEALTHY = "the liveness probe failed: connection refused"


@pytest.mark.parametrize(
    ("fields", "crash"),
    [
        ({}, Crash(1, "exited with code 1")),
        ({"state": TaskState.FAILED, "retries": 0}, Crash(1, "exited with code 1")),
        ({"exit_code": -1, "signal": 11, "message": "ended by signal 11"}, Crash(1, "ended by signal 11")),
        ({"exit_code": -1, "signal": 9, "message": OOM, "reason_code": "out-of-memory"}, Crash(1, f"signal 9: {OOM}")),
        (
            {"exit_code": 0, "probe_failures": 1, "message": UNHEALTHY, "reason_code": ""},
            Crash(1, f"exit code 0: {UNHEALTHY}"),
        ),
        ({"attempt": 3}, Crash(3, "exited with code 1", 3)),
        ({"state": TaskState.RUNNING, "attempt": 2, "message": ""}, Crash(1, "exited with code 1")),
        ({"exit_code": 0, "message": "exited with code 0; the task restarts in 1 s"}, None),
        ({"exit_code": -1, "signal": 15, "retries": 0, "message": "restarted by a user"}, None),
        ({"exit_code": -1, "message": "stopped because the host is shutting down"}, None),
        ({"exit_code": 143, "state": TaskState.STOPPED}, None),
        ({"started_at_ms": 0, "message": "cannot pull the image"}, None),
    ],
)
def test_the_cause_of_a_crash(fields, crash):
    assert find_crash(RUNNING, replace(EXITED, **fields)) == crash


@pytest.mark.parametrize(
    "fields",
    [{"sequence": 9}, {"state": TaskState.RUNNING, "attempt": 2}, {"attempt": 3, "started_at_ms": 0}],
    ids=["repeated", "restarted", "failed-starts"],
)
def test_a_crash_is_reported_only_once(fields):
    assert find_crash(EXITED, replace(EXITED, **fields)) is None


@virtually
async def test_a_crash_loop_is_rate_limited_and_its_last_crash_is_reported():
    async with leading() as cluster:
        await cluster.add_task("t1", "n1")

        def list_crashes():
            return [event for _, event in sorted(cluster.replica.machine.events.items()) if event.kind == "TaskCrashed"]

        async def crash(attempt):
            record = encode_record(replace(EXITED, attempt=attempt, sequence=attempt))
            await cluster.store.txn(Txn(then=(Put(keys.task_observed("t1"), record),)), timeout_s=1)
            await CLOCK.sleep(1.0)

        leases = RollingLease(cluster.store, CLOCK)
        async with running(EventRecorder("c1", cluster.replica, leases, CLOCK, RandomIds()).run(1, cluster.committer)):
            await eventually(lambda: len(cluster.replica.machine.events) > 0, within_s=10)
            for attempt in range(1, 21):
                await crash(attempt)
            assert len(list_crashes()) == 3
            await eventually(lambda: len(list_crashes()) == 4, within_s=60)
        first, *_, last = list_crashes()
        assert (first.subject, first.message) == (
            "workload/default/web",
            "attempt 1 of task t1 on node n1 crashed: exited with code 1; to see its output, run "
            "`cloudless task logs t1 --attempt 1`",
        )
        assert last.message.startswith("17 crashes since the last event; most recently, attempt 20 of task t1 ")
        (stored,) = (await cluster.store.read_page(keys.event(last.id))).kvs
        assert await cluster.store.keep_alive(stored.lease_id, timeout_s=1) >= 7 * 86_400
