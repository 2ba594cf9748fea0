"""The leader measures the grace period of a runtime failure with its own clock, and records conditions as events."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager

from cloudless.coordinator.controllers.event_messages import describe_transition
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import NodeCondition, Placement, Severity, SpreadTopology
from cloudless.core.model.node_condition import DISK_PRESSURE, RUNTIME_DOWN, RUNTIME_GRACE_S, RUNTIME_HUNG
from cloudless.core.state import Transition
from tests.harness.builders import DOCKER, build_node, build_workload
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK, leading


@asynccontextmanager
async def one_task_per_node():
    async with leading() as cluster:
        for node_id in ("n1", "n2", "n3"):
            await cluster.add_node(node_id)
        placement = Placement(spread_topology=SpreadTopology.NODE)
        await cluster.add_workload(build_workload(replicas=3, executor=DOCKER, image="web", placement=placement))
        async with running(WorkloadScheduler(cluster.replica, CLOCK).run(1, cluster.committer)):
            await eventually(lambda: len(cluster.wanted()) == 3)
            yield cluster


async def report(cluster, node_id, *kinds):
    # The start time is far in the past, as on a node whose clock is wrong.
    conditions = tuple(NodeCondition(kind=kind, since_ms=1) for kind in kinds)
    await cluster.put(keys.node_info(node_id), build_node(node_id, conditions=conditions))


async def assert_replaced_after(cluster, seconds):
    await asyncio.sleep(seconds - 1)
    assert len(cluster.replica.machine.tasks) == 3
    await asyncio.sleep(2)
    assert len(cluster.replica.machine.tasks) == 4


@virtually
async def test_the_grace_period_continues_when_a_hung_runtime_goes_down():
    async with one_task_per_node() as cluster:
        await report(cluster, "n1", RUNTIME_HUNG)
        await asyncio.sleep(10)
        await report(cluster, "n1", RUNTIME_DOWN)
        await assert_replaced_after(cluster, RUNTIME_GRACE_S - 10)


@virtually
async def test_each_docker_restart_gets_a_full_grace_period():
    async with one_task_per_node() as cluster:
        await report(cluster, "n1", RUNTIME_DOWN)
        await asyncio.sleep(RUNTIME_GRACE_S - 1)
        await report(cluster, "n1")
        await asyncio.sleep(1)
        await report(cluster, "n1", RUNTIME_DOWN)
        await assert_replaced_after(cluster, RUNTIME_GRACE_S)


@virtually
async def test_the_last_node_to_recover_from_a_widespread_failure_gets_a_new_grace_period():
    async with one_task_per_node() as cluster:
        await report(cluster, "n1", RUNTIME_DOWN)
        await report(cluster, "n2", RUNTIME_DOWN)
        await asyncio.sleep(600)
        await report(cluster, "n2")
        await assert_replaced_after(cluster, RUNTIME_GRACE_S)


def list_events(before, after):
    infos = (build_node("n1", conditions=conditions) for conditions in (before, after))
    return list(describe_transition(Transition(keys.node_info("n1"), Kind.NODE_INFO, *infos, 2)))


def test_an_event_is_recorded_when_a_condition_appears_worsens_or_clears():
    down = NodeCondition(kind=RUNTIME_DOWN, message="Docker is not running")
    almost_full = NodeCondition(kind=DISK_PRESSURE, message="almost full", warning=True)
    full = NodeCondition(kind=DISK_PRESSURE, message="full")
    assert list_events((), (down, almost_full)) == [
        ("NodeConditionReported", "node/n1", "runtime-down: Docker is not running", Severity.ERROR),
        ("NodeConditionReported", "node/n1", "disk-pressure: almost full", Severity.WARNING),
    ]
    assert list_events((down, almost_full), (almost_full, down)) == []
    assert list_events((down, almost_full), (full,)) == [
        ("NodeConditionCleared", "node/n1", "the node no longer reports runtime-down", Severity.INFO),
        ("NodeConditionReported", "node/n1", "disk-pressure: full", Severity.ERROR),
    ]
