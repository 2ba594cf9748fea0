"""The preview of a drain matches what the scheduler and the standby controller then do."""

import pytest

from cloudless.core import keys
from cloudless.core.model import NodeSpec, Rollout, RolloutStrategy, TaskState, Volume, WorkloadMode
from cloudless.core.monitoring.what_if.drain import predict_drain
from cloudless.core.orchestration import plan_workloads
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.standbys.protected_cluster import protected_cluster
from tests.unit.core.monitoring.what_if.scenario import DATA, NOW_MS, Scenario, with_database

RECREATE = Rollout(strategy=RolloutStrategy.RECREATE)
WEB = ("default/web",)


def drain(scenario, has_deadline):
    """Drain h1 while the time passes, and return the node of each remaining replica."""
    scenario.set_node_spec("h1", cordoned=True, draining=True, drain_until_ms=(NOW_MS + 600_000) * has_deadline)
    view = scenario.machine
    for minute in range(1, 15):
        scenario.commit(plan_workloads(view, view.workloads, NOW_MS + minute * 60_000, 1, {}).plan.changes)
        for task in list(view.tasks.values()):
            scenario.report(task.id, TaskState.RUNNING if task.wanted else TaskState.STOPPED)
    return {task.desired.slot: task.desired.node_id for task in view.tasks.values() if task.active}


@pytest.mark.parametrize("has_deadline", [False, True])
@pytest.mark.parametrize("has_capacity", [False, True])
@pytest.mark.parametrize("replicas", [1, 4])
@pytest.mark.parametrize(
    "spec", [{}, {"rollout": RECREATE}, {"rollout": Rollout(min_ready_s=30)}, {"volumes": (DATA,)}]
)
def test_the_preview_matches_the_drain(spec, replicas, has_capacity, has_deadline):
    scenario = Scenario()
    scenario.deploy("web", on=["h1"], replicas=replicas, **spec)
    for host in ("h2", "h3"):
        scenario.set_node_spec(host, cordoned=not has_capacity)
    report = predict_drain(scenario.machine, "h1", NOW_MS + 60_000, has_deadline=has_deadline)
    assert len(report.tasks) == replicas
    assert not scenario.machine.nodes["h1"].spec.draining
    predicted = {task.slot: task.to_node_id or "h1" for task in report.tasks if task.outcome != "stranded"}
    assert predicted == drain(scenario, has_deadline)
    assert report.unavailable_workloads == (() if predicted else WEB)


@pytest.mark.parametrize(("rollout", "interrupted"), [(Rollout(), ()), (RECREATE, WEB)])
def test_a_workload_that_stops_first_is_interrupted(rollout, interrupted):
    scenario = Scenario()
    scenario.deploy("web", on=["h1"], rollout=rollout)
    assert predict_drain(scenario.machine, "h1", NOW_MS).interrupted_workloads == interrupted


def test_an_unprotected_volume_keeps_its_task_on_the_node():
    report = predict_drain(with_database().machine, "h1", NOW_MS)
    assert [(task.outcome, task.reason) for task in report.tasks] == [("stays", "volume data stays on node h1")]
    assert [(volume.outcome, volume.loss_s) for volume in report.volumes] == [("stays", 0)]


def test_a_per_node_task_ends_and_a_host_path_stays_behind():
    scenario = Scenario()
    scenario.deploy("agent", mode=WorkloadMode.PER_NODE)
    scenario.deploy("web", on=["h1"], volumes=(Volume(name="files", mount_path="/files", host_path="/srv"),))
    report = predict_drain(scenario.machine, "h1", NOW_MS)
    assert [task.outcome for task in report.tasks] == ["ends", "moves"]
    assert not report.unavailable_workloads
    (warning,) = report.data_warnings
    assert "default/web leaves the data in its host paths on node h1" in warning


@virtually
async def test_a_protected_volume_moves_with_its_task():
    async with protected_cluster() as cluster:
        report = predict_drain(cluster.view, "n1", CLOCK.wall_ms())
        assert [(entry.outcome, entry.to_node_id) for entry in (*report.tasks, *report.volumes)] == [
            ("moves", "n3")
        ] * 2
        assert (report.interrupted_workloads, report.data_warnings) == (WEB, ())
        await cluster.cluster.put(keys.node_spec("n1"), NodeSpec(cordoned=True, draining=True))
        await cluster.wait_for_task("n3")


@virtually
async def test_a_protected_volume_stays_if_no_node_can_store_it():
    async with protected_cluster() as cluster:
        for node_id in ("n2", "n3"):
            await cluster.set_online(node_id, False)
        report = predict_drain(cluster.view, "n1", CLOCK.wall_ms())
        assert [entry.outcome for entry in (*report.tasks, *report.volumes)] == ["stays", "stays"]
