"""The leader's controllers over a store in memory: they bring about what is wanted, and survive what goes wrong."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import product
from typing import Any

import pytest
from loguru import logger

from cloudless.coordinator.agents.heartbeats import HeartbeatTable
from cloudless.coordinator.controllers.cluster_initializer import ClusterRecordController
from cloudless.coordinator.controllers.garbage_collector import GarbageCollector
from cloudless.coordinator.controllers.node_liveness import LivenessController
from cloudless.coordinator.controllers.node_reliability import ReliabilityController
from cloudless.coordinator.controllers.workload_scheduler import (
    WorkloadScheduler,
    WorkloadSchedulerSettings,
    log_changes,
)
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.model import NodeSpec, Placement, Resources, SchedulerRecord, TaskState, WorkloadTerm
from cloudless.core.orchestration import OrchestrationPlan, plan_workloads
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.errors import CloudlessError, Fenced, InvariantBroken, LeaseLost, NoSpace, TooLarge, Unavailable
from tests.harness.builders import build_node, build_workload
from tests.harness.faulty_store import ANSWER_LOST, REQUEST_LOST, Fault, script
from tests.harness.virtual_time import eventually, freeze, running, virtually
from tests.unit.coordinator.controllers.controllers_fixtures import Numbered
from tests.unit.coordinator.leading import CLOCK, Cluster, leading, report

TERM = 1
NODE_TIMEOUT_S = 3.0
NEVER_HEARD_S = NODE_TIMEOUT_S + LivenessController.RECONNECT_GRACE_S


# --- orchestrator ---


async def three_nodes(cluster: Cluster) -> None:
    for node_id in ("n1", "n2", "n3"):
        await cluster.add_node(node_id)


async def placed_on(cluster: Cluster) -> str:
    """Wait until three tasks are wanted; return a node that has one."""
    await eventually(lambda: len(cluster.wanted()) == 3)
    return sorted(cluster.wanted().values())[0]


@virtually
async def test_replicas_are_placed_when_asked_for_and_when_room_appears() -> None:
    async with leading() as cluster:
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer)):
            await cluster.add_workload(build_workload(replicas=3))
            await asyncio.sleep(1)
            assert not cluster.wanted()
            await three_nodes(cluster)
            assert await eventually(lambda: len(cluster.wanted()) == 3) < 1
            assert {task.desired.term for task in cluster.replica.machine.tasks.values()} == {TERM}


@virtually
async def test_what_waits_is_planned_again_only_when_something_can_unblock_it() -> None:
    async with leading() as cluster:
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK, WorkloadSchedulerSettings(resync_period_s=1_000))
        near = Placement(workload_affinity=(WorkloadTerm(workload="db"),))
        async with running(orchestrator.run(TERM, cluster.committer)):
            await cluster.add_node("n1")
            await cluster.add_workload(build_workload("vast", uid="v", requests=Resources(cpu_millicores=64_000)))
            await cluster.add_workload(build_workload("shop", uid="s", placement=near))
            await asyncio.sleep(1)
            blocked, vast = orchestrator._blocked, ("default", "vast")
            since = blocked[vast]
            await cluster.add_workload(build_workload("db", uid="d"))
            await eventually(lambda: len(cluster.wanted()) == 2, within_s=1)
            assert blocked[vast] is since, "neither a workload nor a task gives it room: it was not looked at again"
            await cluster.set_reachable("n1", False)
            await eventually(lambda: vast in blocked and blocked[vast] is not since, within_s=1)


@pytest.mark.parametrize("settings", [{"round_size_max": 2}, {"round_tasks_max": 5}])
@virtually
async def test_a_new_leader_plans_a_change_before_it_has_looked_at_all_and_higher_priorities_first(settings):
    async def slowly(view, tasks, actor, plan):
        await asyncio.sleep(0.1)
        made = plan(view)
        planned.extend(workload.name for workload in made.workloads)
        return made

    planned: list[str] = []
    async with leading() as cluster:
        for number in range(40):
            await cluster.add_workload(
                build_workload(f"w{number}", uid=f"u{number}", replicas=3, priority=int(number > 35))
            )
        await eventually(lambda: len(cluster.replica.machine.workloads) == 40)
        scheduler = WorkloadScheduler(cluster.replica, CLOCK, WorkloadSchedulerSettings(**settings), make_plan=slowly)
        async with running(scheduler.run(TERM, cluster.committer)):
            await asyncio.sleep(0.01)
            await cluster.add_workload(build_workload("new", uid="new"))
            await eventually(lambda: len(set(planned)) == 41, within_s=10)
    assert planned[:4] == ["w36", "w37", "w38", "w39"]
    assert "new" in planned[4:7]


@virtually
async def test_a_higher_priority_displaces_a_lower_one_once_the_settings_allow_it() -> None:
    async with leading() as cluster:
        await cluster.add_node("n1")
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        large = Resources(cpu_millicores=4_000, memory_mb=64)
        async with running(orchestrator.run(TERM, cluster.committer)):
            await cluster.add_workload(build_workload("low", uid="l", requests=large))
            await eventually(lambda: len(cluster.wanted()) == 1, within_s=1)
            (low,) = cluster.wanted()
            await cluster.add_workload(build_workload("high", uid="h", requests=large, priority=1))
            await asyncio.sleep(1)
            assert list(cluster.wanted()) == [low]
            await cluster.put(keys.SCHEDULER, SchedulerRecord(preemption=True))
            await eventually(lambda: not cluster.wanted(), within_s=1)
            await cluster.put(keys.task_observed(low), report(low, 1, TaskState.STOPPED))
            await eventually(lambda: [name.partition("-")[0] for name in cluster.wanted()] == ["high"], within_s=1)
            await asyncio.sleep(1)
            assert len(cluster.wanted()) == 1


@virtually
async def test_tasks_of_a_lost_node_are_replaced_after_the_time_the_workload_gives_it() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer)):
            await cluster.add_workload(build_workload(replicas=3, lost_after_s=10.0))
            lost = await placed_on(cluster)
            await cluster.set_reachable(lost, False)
            await asyncio.sleep(9)
            assert lost in cluster.wanted().values()
            assert await eventually(lambda: lost not in cluster.wanted().values()) < 2
            assert len(cluster.wanted()) == 3


@virtually
async def test_absence_is_not_counted_from_an_earlier_term_of_the_same_coordinator() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        await cluster.add_workload(build_workload(replicas=3, lost_after_s=10.0))
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer)):
            lost = await placed_on(cluster)
            await cluster.set_reachable(lost, False)
            await asyncio.sleep(1)
        await cluster.set_reachable(lost, True)
        await asyncio.sleep(60)
        await cluster.set_reachable(lost, False)
        await asyncio.sleep(1)
        async with running(orchestrator.run(TERM + 1, cluster.committer)):
            await asyncio.sleep(9)
            assert lost in cluster.wanted().values()
            await eventually(lambda: lost not in cluster.wanted().values(), within_s=2)


@virtually
async def test_plans_made_from_an_old_view_are_refused_and_made_again() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        rivals = [WorkloadScheduler(cluster.replica, CLOCK) for _ in range(2)]
        async with running(*(rival.run(TERM, cluster.committer) for rival in rivals)):
            for replicas in (3, 9, 1, 6):
                await cluster.add_workload(build_workload(replicas=replicas))
                cluster.store.choose = script(Fault(request_delay_s=0.3), ANSWER_LOST, REQUEST_LOST)
                for _ in range(40):
                    for task in list(cluster.replica.machine.tasks.values()):
                        if not task.wanted and not task.ended:
                            await cluster.put(
                                keys.task_observed(task.id),
                                replace(report(task.id, 1, TaskState.STOPPED), node_id=task.desired.node_id),
                            )
                    await asyncio.sleep(0.5)
                assert len(cluster.wanted()) == replicas


@virtually
async def test_many_reports_of_a_workload_that_takes_long_to_plan_cost_few_rounds(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    rounds: list[float] = []

    def slowly(*arguments: Any) -> OrchestrationPlan:
        rounds.append(CLOCK.monotonic_s())
        freeze(0.05)
        return plan_workloads(*arguments)

    monkeypatch.setattr("cloudless.coordinator.controllers.workload_scheduler.plan_workloads", slowly)
    async with leading() as cluster:
        await three_nodes(cluster)
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer)):
            await cluster.add_workload(build_workload(replicas=30))
            await eventually(lambda: len(cluster.wanted()) == 30)
            await asyncio.sleep(2)
            before = len(rounds)
            for task_id, node_id in cluster.wanted().items():
                await cluster.put(keys.task_observed(task_id), report(task_id, 1, node_id=node_id))
                await asyncio.sleep(0.01)
            await asyncio.sleep(1)
            assert 1 <= len(rounds) - before <= 5, "thirty reports within 0.3 s"
            ended = sorted(cluster.wanted())[0]
            gone = replace(report(ended, 2, TaskState.FAILED), node_id=cluster.wanted()[ended])
            await cluster.put(keys.task_observed(ended), gone)
            before, ended_s = len(rounds), CLOCK.monotonic_s()
            await eventually(lambda: len(rounds) > before)
            assert rounds[before] - ended_s < 0.05, "an end is acted on at once"


@virtually
async def test_an_event_missed_is_made_good_by_planning_everything_again() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer)):
            await asyncio.sleep(1)
            listeners = cluster.replica._listeners
            cluster.replica._listeners = []
            await cluster.add_workload(build_workload(replicas=2))
            await eventually(lambda: len(cluster.wanted()) == 2, within_s=31)
            cluster.replica._listeners = listeners


# --- committing ---


class Scripted(Committer):
    """A committer whose answers are given."""

    def __init__(self, cluster: Cluster, *answers: CloudlessError) -> None:
        super().__init__(cluster.store, CLOCK)
        self.answers = list(answers)

    async def commit_all(self, changes, **kwargs):
        return [self.answers.pop(0) for _ in changes]


CHANGE = Change(puts=(PutRecord("k", NodeSpec()),), preconditions=(Precondition("k", 0),))


@virtually
async def test_a_refused_change_costs_itself_an_ended_term_everything() -> None:
    async with leading() as cluster:
        refusals = (NoSpace("full"), TooLarge("large"), Unavailable("away"), InvariantBroken("twice"))
        assert await commit_changes(Scripted(cluster, *refusals), cluster.replica, [CHANGE] * 4) == 4
        for error in (Fenced("over"), LeaseLost("gone")):
            with pytest.raises(type(error)):
                await commit_changes(Scripted(cluster, NoSpace("full"), error), cluster.replica, [CHANGE] * 2)


@virtually
async def test_the_cluster_is_named_once_by_the_first_writer() -> None:
    async with leading() as cluster:
        cluster.store.choose = script(ANSWER_LOST)
        namers = [ClusterRecordController(f"c{i}", cluster.replica, CLOCK, Numbered()) for i in range(2)]
        await asyncio.gather(*(namer.run(TERM, cluster.committer) for namer in namers))
        written = [event for event in cluster.memory._log if event.kv.key == keys.CLUSTER]
        assert len(written) == 1
        assert cluster.replica.machine.cluster is not None


@virtually
async def test_terminated_tasks_of_deleted_workloads_are_removed() -> None:
    async with leading() as cluster:
        await cluster.add_task("t1", "n1")
        await cluster.put(keys.task_observed("t1"), report("t1", 1, TaskState.COMPLETED))
        async with running(GarbageCollector(cluster.replica, CLOCK).run(TERM, cluster.committer)):
            await eventually(lambda: not cluster.replica.machine.tasks, within_s=3600)


@virtually
async def test_what_is_over_is_forgotten_soon_after_it_was_looked_at_and_what_runs_never() -> None:
    async with leading() as cluster:
        await cluster.put(keys.workload("default", "web"), build_workload("web", uid="web", replicas=1))
        async with running(GarbageCollector(cluster.replica, CLOCK).run(TERM, cluster.committer)):
            await CLOCK.sleep(GarbageCollector.PERIOD_S + 1)  # the look at everything is over
            for number in range(3):
                await cluster.add_task(f"gone-{number}", "n1")
            await CLOCK.sleep(2 * GarbageCollector.PERIOD_S)
            assert len(cluster.replica.machine.tasks) == 3
            for number in range(2):
                await cluster.put(
                    keys.task_observed(f"gone-{number}"), report(f"gone-{number}", 1, TaskState.COMPLETED)
                )
            await eventually(lambda: len(cluster.replica.machine.tasks) == 1, within_s=2 * GarbageCollector.PERIOD_S)


# --- liveness ---


async def beat(heard: HeartbeatTable, *node_ids: str) -> None:
    while True:
        for node_id in node_ids:
            heard.record_heartbeat(node_id, own=True)
        await CLOCK.sleep(0.5)


@virtually
async def test_only_a_node_without_heartbeats_is_unreachable_and_a_heartbeat_makes_it_reachable_again() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        heard = HeartbeatTable(CLOCK)
        controller = LivenessController(cluster.replica, heard, CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer), beat(heard, "n1", "n2")):
            async with running(beat(heard, "n3")):
                await asyncio.sleep(10)
                assert not cluster.unreachable()
            assert await eventually(lambda: cluster.unreachable() == {"n3"}) < NODE_TIMEOUT_S + 0.6
            writes = await cluster.memory.current_revision(timeout_s=1)
            await asyncio.sleep(20)
            assert await cluster.memory.current_revision(timeout_s=1) == writes, "only changes are written"
            heard.record_heartbeat("n3", own=False)
            await eventually(lambda: not cluster.unreachable(), within_s=1)


@virtually
async def test_a_new_leader_gives_everybody_a_whole_timeout() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        controller = LivenessController(cluster.replica, HeartbeatTable(CLOCK), CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer)):
            await asyncio.sleep(NEVER_HEARD_S - 0.3)
            assert not cluster.unreachable()
            await eventually(lambda: len(cluster.unreachable()) == 3, within_s=1)


@pytest.mark.parametrize(
    ("peers", "interruption_s", "unreachable"), [("ab", 0, {"n3"}), ("ab", 5, set()), ("a", 0, set())]
)
@virtually
async def test_a_new_leader_uses_the_silence_that_it_observed_without_interruption(peers, interruption_s, unreachable):
    async with leading() as cluster:
        await three_nodes(cluster)
        heard = HeartbeatTable(CLOCK)

        async def forward(seconds, *node_ids):
            for _ in range(seconds):
                for node_id, peer_id in product(node_ids, peers):
                    heard.record_peer_contact()
                    heard.record_heartbeat(node_id, own=False, peer_id=peer_id)
                await asyncio.sleep(1)

        await forward(20, "n1", "n2", "n3")
        await forward(interruption_s)
        await forward(int(NODE_TIMEOUT_S) - 2, "n1", "n2")
        controller = LivenessController(cluster.replica, heard, CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer)):
            await forward(2, "n1", "n2")
            assert cluster.unreachable() == unreachable


@virtually
async def test_a_node_that_joins_a_leader_of_long_standing_has_time_for_its_first_heartbeat() -> None:
    async with leading() as cluster:
        heard = HeartbeatTable(CLOCK)
        controller = LivenessController(cluster.replica, heard, CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer)):
            await asyncio.sleep(200)
            await cluster.put(keys.node_info("n1"), build_node("n1"))
            await asyncio.sleep(NEVER_HEARD_S - 0.3)
            assert not cluster.unreachable()
            await eventually(lambda: cluster.unreachable() == {"n1"}, within_s=1)


@pytest.mark.parametrize("during_a_commit", [False, True])
@virtually
async def test_a_leader_that_was_frozen_does_not_take_its_own_sleep_for_everybodys_death(during_a_commit: bool) -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        heard = HeartbeatTable(CLOCK)
        controller = LivenessController(cluster.replica, heard, CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer)):
            async with running(beat(heard, "n1", "n2", "n3")):
                await asyncio.sleep(5)
                if during_a_commit:
                    await cluster.add_node("n4")
                    heard.record_heartbeat("n4", own=True)
                    cluster.store.choose = script(Fault(answer_delay_s=0.3))
                    await cluster.set_reachable("n4", False)
                    await asyncio.sleep(0.25)
            freeze(60)
            await asyncio.sleep(1)
            assert cluster.unreachable() <= {"n4"}
            async with running(beat(heard, "n1", "n2")):
                await eventually(lambda: {"n3"} <= cluster.unreachable(), within_s=NEVER_HEARD_S + 1)
                assert not cluster.unreachable() & {"n1", "n2"}


@virtually
async def test_nodes_that_cannot_connect_while_etcd_hangs_are_not_marked_unreachable():
    async with leading() as cluster:
        await three_nodes(cluster)
        heard = HeartbeatTable(CLOCK)
        controller = LivenessController(cluster.replica, heard, CLOCK, NODE_TIMEOUT_S)
        async with running(controller.run(TERM, cluster.committer)):
            async with running(beat(heard, "n1", "n2", "n3")):
                await asyncio.sleep(20)
                cluster.store.cut = True
                await asyncio.sleep(5)
            writes = []
            cluster.committer.commit_all = lambda *arguments, **_: writes.append(arguments) or asyncio.Future()
            await asyncio.sleep(20)
            assert writes == []


@virtually
async def test_the_leader_writes_how_far_a_node_can_be_relied_on_and_seldom() -> None:
    async with leading() as cluster:
        await three_nodes(cluster)
        for node_id in ("n1", "n2", "n3"):
            await cluster.set_reachable(node_id, True)

        def reliability() -> list[float]:
            return [node.status.reliability for node in cluster.replica.machine.nodes.values() if node.status]

        async with running(ReliabilityController(cluster.replica, CLOCK).run(TERM, cluster.committer)):
            await asyncio.sleep(1)
            await cluster.set_reachable("n2", False)
            await eventually(lambda: reliability() == [1.0, 0.7, 1.0], within_s=6)
            writes = await cluster.memory.current_revision(timeout_s=1)
            await asyncio.sleep(600)
            assert await cluster.memory.current_revision(timeout_s=1) - writes <= 2


def test_what_is_routine_is_not_logged() -> None:
    lines: list[str] = []
    sink = logger.add(lambda message: lines.append(str(message)), format="{message}")
    log_changes([Change(reason="a task is placed"), Change(reason="the same as before", routine=True)])
    logger.remove(sink)
    assert lines == ["a task is placed\n"]
