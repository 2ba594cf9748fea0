"""Scheduled and manual runs."""

import pytest

from cloudless.core.model import (
    ContainerSettings,
    OverlapPolicy,
    Placement,
    Port,
    RunHistory,
    RunSchedule,
    SidecarOf,
    StartAfter,
)
from cloudless.core.model.node import NODE_LABEL
from cloudless.core.network.map.task_entries import build_task_entry
from cloudless.core.orchestration import plan_workload
from cloudless.core.orchestration.runs.history import HISTORY_MAX
from cloudless.core.orchestration.task_reaper import plan_reap
from cloudless.core.orchestration.task_restart_and_stop import stop
from cloudless.core.orchestration.task_statistics import count_cluster
from cloudless.errors import Conflict
from tests.harness.builders import build_workload
from tests.unit.core.orchestration.runs import RunStage
from tests.unit.core.orchestration.volumes_fixtures import DATA

HOUR_S = 3_600
HOURLY = RunSchedule(cron="@hourly", timeout_s=0)


def start_first_run(timeout_s=0, overlap=OverlapPolicy.SKIP, **spec):
    stage = RunStage(schedule=RunSchedule(cron="@hourly", timeout_s=timeout_s, overlap=overlap), **spec)
    stage.advance(HOUR_S)
    return stage


def test_a_workload_is_healthy_and_has_no_tasks_before_its_due_time():
    stage = RunStage(schedule=HOURLY)
    stage.advance(HOUR_S - 60)
    assert (stage.tasks(), stage.problems, count_cluster(stage.view).wanted) == ([], {}, 0)
    assert stage.explain().lines == ('SCHEDULED: "@hourly" (UTC), next run in 1m00s',)


def test_a_failure_is_a_problem_until_a_run_succeeds():
    stage = start_first_run()
    stage.finish(3)
    assert (stage.states, stage.runs[0].exit_code) == (["FAILED"], 3)
    stage.request("--help")
    stage.finish()
    stage.advance(HOUR_S)
    assert stage.problems == {"run-failed": ()}
    stage.finish()
    assert not stage.problems


@pytest.mark.parametrize(
    ("overlap", "states"),
    [
        ("SKIP", ["RUNNING", "SKIPPED"]),
        ("QUEUE", ["RUNNING", "PENDING", "SKIPPED"]),
        ("REPLACE", ["STOPPED", "STOPPED", "RUNNING"]),
        ("ALLOW", ["RUNNING"] * 3),
    ],
)
def test_overlap_policies(overlap, states):
    stage = start_first_run(overlap=OverlapPolicy(overlap))
    stage.advance(HOUR_S)
    stage.advance(HOUR_S)
    assert stage.states == states
    assert sum(not task.ended for task in stage.tasks()) == states.count("RUNNING")


@pytest.mark.parametrize("overlap", OverlapPolicy)
def test_runs_that_never_finish_stall_the_schedule_until_it_is_suspended(overlap):
    stage = start_first_run(overlap=overlap)
    stage.advance(HOUR_S - 1)
    assert stage.problems == {}
    for _ in range(HISTORY_MAX + 2):
        stage.advance(HOUR_S)
        assert stage.problems == {"schedule-stalled": ()}
    assert stage.runs[0].number == 1
    stage.update(replicas=0)
    stage.update(replicas=1)
    assert stage.problems == {}


def test_a_job_that_usually_outlasts_its_period_is_not_stalled():
    stage = start_first_run()
    stage.cluster.report(stage.run_task.id, stage.run_task.state, started_at_ms=stage.now_ms)
    stage.advance(HOUR_S)
    stage.finish()
    for expected in ({}, {}, {"schedule-stalled": ()}):
        stage.advance(HOUR_S)
        assert stage.problems == expected


def test_a_due_time_that_the_leader_does_not_handle_stalls_the_schedule():
    stage = RunStage(schedule=HOURLY)
    stage.pass_s(HOUR_S + 300)
    assert stage.problems == {"schedule-stalled": ()}
    stage.advance()
    assert stage.problems == {}


def test_runs_take_turns_on_an_exclusive_volume():
    stage = start_first_run(overlap=OverlapPolicy.ALLOW, volumes=(DATA,))
    first = stage.run_task.desired
    stage.advance(HOUR_S)
    assert stage.states == ["RUNNING", "PENDING"]
    stage.finish()
    assert (stage.run_task.desired.run, stage.run_task.desired.volume_ids) == (2, first.volume_ids)


def test_an_outage_makes_up_one_run_and_a_suspension_makes_up_none():
    stage = RunStage(schedule=HOURLY)
    stage.advance(500 * HOUR_S)
    assert stage.states == ["SKIPPED", "RUNNING"]
    stage.update(replicas=0)
    stage.advance(5 * HOUR_S)
    stage.update(replicas=1)
    assert (stage.states, stage.run_task.ended, stage.problems) == (["SKIPPED", "STOPPED"], True, {})


def test_a_wrong_clock_is_reported_and_a_suspension_resets_the_schedule():
    stage = RunStage(schedule=HOURLY)
    stage.advance(9_000 * HOUR_S)
    stage.finish()
    stage.advance(-9_000 * HOUR_S)
    assert stage.problems == {"schedule-blocked": ()}
    stage.update(replicas=0)
    stage.update(replicas=1)
    stage.advance(HOUR_S)
    assert (stage.states[-1], stage.problems) == ("RUNNING", {})


def test_a_stored_schedule_that_the_leader_cannot_evaluate_is_a_problem():
    assert RunStage(schedule=RunSchedule(cron="@daily", time_zone="Mars")).problems == {"schedule-blocked": ()}


def test_the_timeout_continues_under_a_leader_with_another_clock():
    stage = start_first_run(timeout_s=100)
    stage.advance(50)
    stage.term += 1
    stage.advance(1_000)
    stage.advance(49)
    assert (stage.states, stage.plan().next_deadline_s) == (["RUNNING"], 1)
    stage.advance(1)
    assert (stage.states, stage.run_task.ended) == (["TIMED_OUT"], True)


def test_a_run_on_an_unreachable_node_blocks_the_schedule_until_the_node_is_removed():
    stage = start_first_run()
    node_id = stage.runs[0].node_id
    stage.cluster.set_reachable(node_id, False)
    stage.advance(HOUR_S, agents=False)
    assert stage.problems == {"schedule-blocked": (f"node-offline/{node_id}",)}
    stage.cluster.remove_node(node_id)
    stage.advance(HOUR_S, agents=False)
    assert stage.states == ["FAILED", "SKIPPED", "RUNNING"]


def test_an_update_and_a_drain_let_a_run_continue_until_the_drain_deadline():
    stage = start_first_run()
    stage.cluster.set_node_spec(stage.runs[0].node_id, draining=True, drain_until_ms=stage.now_ms + 60_000)
    stage.update(command=("run", "v2"))
    assert (stage.states, stage.notes.phase.value) == (["RUNNING"], "COMPLETED")
    stage.advance(60)
    assert (stage.states, stage.versions()) == (["FAILED"], {})
    stage.advance(HOUR_S)
    assert stage.versions() == {"v2": 1}


def test_a_run_that_a_user_stops_is_not_a_problem():
    stage = start_first_run()
    stage.cluster.commit([stop(stage.run_task, stage.now_ms)])
    stage.advance()
    assert (stage.states, stage.versions(), stage.problems) == (["STOPPED"], {}, {})


@pytest.mark.parametrize(
    "spec",
    [
        {"after": (StartAfter(workload="db"),)},
        {"container": ContainerSettings(sidecar_of=SidecarOf(workload="db", pid=True, privileged_owner=True))},
    ],
)
def test_a_run_waits_for_its_dependency_or_owner(spec):
    stage = start_first_run(**spec)
    stage.advance(600)
    assert (stage.states, stage.problems) == (["PENDING"], {"schedule-blocked": ()})
    assert "workload db" in stage.runs[0].message
    stage.cluster.add_workload(build_workload("db", uid="db", replicas=1))
    stage.cluster.commit(plan_workload(stage.view, "default", "db", stage.now_ms, 1, {}).changes)
    stage.advance()
    assert stage.states == ["RUNNING"]
    assert stage.run_task.desired.owner_task_id.startswith("db-") == ("container" in spec)


def test_the_history_is_bounded_and_deleted_with_the_workload():
    stage = RunStage(schedule=HOURLY)
    for _ in range(HISTORY_MAX + 3):
        stage.advance(HOUR_S)
        stage.finish()
    stage.cluster.commit(plan_reap(stage.view, stage.now_ms))
    assert len(stage.runs) == HISTORY_MAX
    assert set(stage.view.tasks) == {run.task_id for run in stage.runs}
    stage.cluster.mark_deleted()
    stage.go_on()
    assert not any((stage.view.workloads, stage.view.tasks, stage.view.entries_of(RunHistory)))


def test_adding_and_removing_a_schedule_stops_and_starts_the_replica():
    stage = RunStage()
    stage.update(schedule=HOURLY)
    assert stage.replicas == []
    stage.update(schedule=None)
    stage.advance(HOUR_S)
    assert (stage.replicas, stage.states) == (["v1"], [])


def test_a_manual_run_of_a_server_takes_neither_its_ports_nor_its_traffic():
    stage = RunStage(replicas=2, ports=(Port(name="http", host_port=81),), env={"PORT": "$(CLOUDLESS_PORT_HTTP)"})
    stage.request("report")
    task = stage.run_task.desired
    assert (task.spec.args, task.spec.ports, task.spec.env["PORT"]) == (("report",), (), "81")
    assert build_task_entry(task, "192.0.2.1", {}).task is None
    stage.finish(1)
    assert (stage.explain().lines, stage.problems) == (("RUNNING: 2 of 2 running",), {})


def test_a_manual_run_and_a_replica_never_share_an_exclusive_volume():
    stage = RunStage(volumes=(DATA,))
    with pytest.raises(Conflict, match="only one task at a time"):
        stage.request()
    stage.update(replicas=0)
    stage.request()
    stage.update(replicas=1)
    assert (stage.states, stage.replicas) == (["RUNNING"], [])
    stage.finish()
    assert stage.replicas == ["v1"]


def test_the_offline_node_of_a_pinned_job_is_the_cause_of_its_problem():
    stage = RunStage(schedule=HOURLY, placement=Placement(node_selector={NODE_LABEL: "n1"}))
    stage.cluster.set_reachable("n1", False)
    stage.advance(HOUR_S)
    stage.advance(600)
    assert stage.problems == {"schedule-blocked": ("node-offline/n1",)}


def test_a_run_that_is_stopped_on_an_unreachable_node_still_prevents_an_overlap():
    stage = start_first_run()
    stage.cluster.set_reachable(stage.runs[0].node_id, False)
    stage.cluster.commit([stop(stage.run_task, stage.now_ms)])
    stage.advance(agents=False)
    stage.advance(HOUR_S, agents=False)
    assert stage.states == ["STOPPED", "SKIPPED"]
