"""The leader times each outage of a node separately, and distinguishes a lost quorum from an election."""

import math

import pytest

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.standbys.outage_timer import OutageTimer
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.model import NodeStatus, Reachability
from cloudless.ports import Put
from cloudless.rpc.codec import encode_record
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.state.replica_fixtures import CLOCK, build_store, following, write


async def mark_unreachable(store, **fields):
    status = NodeStatus(reachability=Reachability.UNREACHABLE, **fields)
    await write(store, Put(keys.node_status("n1"), encode_record(status)))
    await CLOCK.sleep(1)


@virtually
async def test_the_timer_restarts_with_a_new_outage_but_not_with_a_new_reliability_score():
    memory, store = build_store()
    async with following(store) as replica:
        timer = OutageTimer(replica, HeartbeatTable(CLOCK), CLOCK)
        for since_ms, reliability, expected_s in ((1, 1.0, 1), (1, 0.5, 2), (2, 0.5, 1)):
            await mark_unreachable(memory, since_ms=since_ms, reliability=reliability)
            assert timer.observe("n1").unreachable_s == pytest.approx(expected_s, abs=0.01)


@pytest.mark.parametrize(("gap_s", "expected_s"), [(6, math.inf), (20, 5)])
@virtually
async def test_the_quorum_wait_applies_to_a_node_that_has_been_silent_since_a_start_or_a_long_gap(gap_s, expected_s):
    memory, store = build_store()
    replica, heartbeats = Replica(store, CLOCK), HeartbeatTable(CLOCK)
    timer = OutageTimer(replica, heartbeats, CLOCK)
    await mark_unreachable(memory)
    async with running(replica.run()):
        await CLOCK.sleep(30)
        assert timer.observe("n1").quorum_age_s == pytest.approx(30, abs=0.01)
        heartbeats.record_heartbeat("n1", own=True)
    await CLOCK.sleep(gap_s)
    async with running(replica.run()):
        await CLOCK.sleep(5)
        assert timer.observe("n1").quorum_age_s == pytest.approx(expected_s, abs=0.01)
