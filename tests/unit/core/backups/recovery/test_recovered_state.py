"""Scheduling and backup selection in a cluster whose state was restored from a backup target."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from cloudless.core import keys, model
from cloudless.core.backups.recovery import outcomes
from cloudless.core.backups.recovery.state_rewrite import StateRewrite, rewrite_record
from cloudless.core.backups.recovery.volume_sources import (
    list_backup_warnings,
    map_backup_times,
    plan_volume_recovery,
    select_backup,
)
from cloudless.core.model import RestoreSource
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.core.plan import Change, PutRecord
from cloudless.core.volumes.displacement_events import add_displacement_events
from cloudless.errors import Conflict
from tests.harness.builders import build_workload
from tests.unit.core.backups.recovery.recovered_state_fixtures import (
    add_backups,
    build_snapshot,
    count_new_tasks,
    recover,
    set_flags,
)
from tests.unit.core.orchestration import drives_fixtures
from tests.unit.core.orchestration.image_volumes_fixtures import deploy_with_data
from tests.unit.core.orchestration.runs import RunStage
from tests.unit.core.orchestration.volumes_fixtures import DataStage, text_of


def list_problems(stage):
    return [problem.kind for problem in find_recovery_problems(stage.cluster.machine, stage.now_ms, restricted=False)]


@pytest.mark.parametrize("node_id", ["n0", "another-name"])
def test_tasks_start_only_after_the_recovery(node_id):
    stage = recover(DataStage.of(3), node_id)
    assert list(stage.cluster.machine.nodes) == [node_id]
    assert (count_new_tasks(stage, node_id), list_problems(stage)) == (0, ["recovery-unfinished"])
    set_flags(stage, recovering=False)
    assert outcomes.list_starting_workloads(stage.cluster.machine, stage.now_ms) == ["web"]
    assert (count_new_tasks(stage, node_id), list_problems(stage)) == (3, ["automation-paused"])


def test_the_recovery_waits_while_a_task_is_replaced_for_a_volume_conversion():
    stage = DataStage.holding()
    view, task, volume = stage.cluster.machine, stage.only(), stage.volume()
    switch = model.VolumeSwitch(order="o", phase=model.SwitchPhase.STOPPING)
    stage.cluster.put(keys.volume("default", volume.name), replace(volume, switch=switch))
    stage.plan()
    assert not view.tasks[task.id].wanted
    assert outcomes.list_starting_workloads(view, stage.now_ms) == ["web"]
    stage.cluster.report(task.id, model.TaskState.STOPPED)
    assert outcomes.list_starting_workloads(view, stage.now_ms) == ["web"]


def test_the_recovery_waits_while_the_previous_task_of_a_slot_stops():
    stage = DataStage.holding()
    task = stage.only().desired
    stage.cluster.put(keys.task_desired(task.id), replace(task, desired=model.Desired.STOPPED))
    assert outcomes.list_starting_workloads(stage.cluster.machine, stage.now_ms) == ["web"]


def test_a_completed_job_does_not_run_again():
    stage = DataStage()
    stage.cluster.add_node("n0")
    policy = model.RestartPolicy(condition=model.RestartCondition.NEVER)
    stage.cluster.add_workload(build_workload(restart_policy=policy))
    stage.go_on()
    stage.cluster.report(stage.only().id, model.TaskState.COMPLETED)
    assert count_new_tasks(recover(stage, recovering=False)) == 0


@pytest.mark.parametrize("deploy", [DataStage.holding, lambda: deploy_with_data()[0]], ids=["declared", "image"])
def test_a_volume_without_a_backup_is_reported_and_not_replaced(deploy):
    stage = recover(deploy(), recovering=False)
    view = stage.cluster.machine
    assert count_new_tasks(stage) == 0
    assert outcomes.list_starting_workloads(view, stage.now_ms) == []
    (volume,), (workload,) = outcomes.list_volume_outcomes(view, {}), outcomes.list_workload_outcomes(view, 0)
    assert (volume.recovered, workload.recovered) == (False, False)
    stage.release(volume.name)
    assert count_new_tasks(stage) == 1


def test_a_drill_does_not_write_to_a_network_drive():
    stage = recover(drives_fixtures.build_stage(), recovering=False)
    stage.hold("n0", capabilities=("mounts", "mount:/nas"))
    assert count_new_tasks(stage) == 0
    assert "cluster resume" in text_of(stage.plan())
    set_flags(stage, automation_paused=False)
    assert (count_new_tasks(stage), list_problems(stage)) == (1, [])


def test_a_host_with_an_old_name_inherits_only_the_labels():
    stage = DataStage.of(1)
    for node_id in ("n0", "n1"):
        stage.cluster.set_node_spec(node_id, labels={"disk": "ssd"}, cordoned=True)
    (node,) = recover(stage).cluster.machine.nodes.values()
    assert node.spec == model.NodeSpec(labels={"disk": "ssd"})


def test_the_newest_intact_backup_is_requested_once():
    stage = recover(DataStage.holding())
    view = stage.cluster.machine
    add_backups(stage, build_snapshot(1), build_snapshot(2), build_snapshot(3, damage="corrupted"))
    add_backups(stage, build_snapshot(4), id="r2", target="node:n0", storage_agent_id="a0")
    stage.cluster.commit([plan_volume_recovery(view, "default", "web.data.0", "first", 9)])
    assert stage.volume().restore.source.snapshot_id == "s2"
    assert plan_volume_recovery(view, "default", "web.data.0", "second", 9) is None
    (warning,) = list_backup_warnings(view, [stage.volume()])
    assert "a newer backup of volume web.data.0 is damaged" in warning


def test_the_backup_of_an_earlier_volume_is_used_only_if_the_volume_was_restored_from_it():
    stage = recover(DataStage.holding())
    add_backups(stage, build_snapshot(1), build_snapshot(2), volume_id="earlier")
    with pytest.raises(Conflict, match=r"no backup.*another backup of a volume with this name"):
        select_backup(stage.cluster.machine, stage.volume())
    source = model.RestoreSource(repository_id="r1", snapshot_id="s1", volume="web.data.0")
    restore = model.VolumeRestore(order="o", id="x", source=source, phase=model.RestorePhase.COMPLETED)
    assert select_backup(stage.cluster.machine, replace(stage.volume(), restore=restore)).snapshot.id == "s1"


def test_a_dump_needs_a_restore_command():
    stage = recover(DataStage.holding())
    add_backups(stage, build_snapshot(1, method="dump"))
    with pytest.raises(Conflict, match="no restore command"):
        select_backup(stage.cluster.machine, stage.volume())


def request_restore(stage):
    stage.cluster.commit([plan_volume_recovery(stage.cluster.machine, "default", "web.data.0", "order", 9)])
    return stage.volume().restore.source.snapshot_id


@pytest.mark.parametrize(("all_failed", "selected", "text"), [(False, "s1", "was skipped"), (True, "s2", "its last")])
def test_a_backup_that_failed_its_verification_is_the_last_choice(all_failed, selected, text):
    stage = recover(DataStage.holding())
    add_backups(stage, build_snapshot(1, check_failed=all_failed), build_snapshot(2, check_failed=True))
    assert request_restore(stage) == selected
    (warning,) = list_backup_warnings(stage.cluster.machine, [stage.volume()])
    assert text in warning


@pytest.mark.parametrize(("log_runs", "selected"), [("a", "s1"), ("ab", "s2")])
def test_a_backup_whose_log_was_not_uploaded_is_skipped(log_runs, selected):
    stage = recover(DataStage.holding())
    runs = {"a": build_snapshot(1, run_id="a"), "b": build_snapshot(2, run_id="b", adopted=True)}
    add_backups(stage, *runs.values())
    add_backups(stage, *(runs[run] for run in log_runs), id="r2", volume="web.log.0", volume_id="log")
    assert request_restore(stage) == selected
    warnings = list(list_backup_warnings(stage.cluster.machine, [stage.volume()]))
    assert ["interrupted before volume web.log.0" in warning for warning in warnings] == [True] * (selected == "s1")


def test_runs_that_the_original_cluster_may_have_started_do_not_start():
    stage = RunStage(schedule=model.RunSchedule(cron="@hourly", overlap=model.OverlapPolicy.QUEUE))
    for node_id in ("n0", "n1"):
        stage.cluster.set_node_spec(node_id, cordoned=True)
    stage.advance(3600)
    stage.request()
    assert stage.states == ["PENDING", "PENDING"]
    recover(stage, recovering=False).advance(2 * 3600)
    set_flags(stage, automation_paused=False)
    stage.advance(60)
    assert (stage.states, stage.tasks()) == (["STOPPED", "STOPPED", "SKIPPED"], [])
    assert not stage.problems
    stage.advance(3600)
    assert stage.states[3:] == ["RUNNING"]


@pytest.mark.parametrize(
    ("fields", "count"),
    [
        ({}, 1),
        ({"finished_at_ms": 4}, 0),
        ({"step": 0}, 0),
        ({"created_at_ms": 8}, 0),
        ({"state": model.RunState.FAILED}, 0),
    ],
)
def test_a_backup_from_before_a_migration_causes_a_warning(fields, count):
    stage = recover(DataStage.holding(), restored_state_at_ms=7)
    run = model.Run(**{"step": 1, "state": model.RunState.SUCCEEDED, "finished_at_ms": 6} | fields)
    history = model.RunHistory(namespace="default", workload="web", workload_uid=stage.record.uid, runs=(run,))
    stage.cluster.put(keys.runs("default", "web"), history)
    add_backups(stage, build_snapshot(5))
    request_restore(stage)
    assert len(list(outcomes.list_pre_deploy_warnings(stage.cluster.machine))) == count


@pytest.mark.parametrize("destination", ["n0", ""])
def test_the_restore_of_a_volume_without_data_is_repeated_and_reported(destination):
    stage = DataStage.holding()
    add_backups(stage, build_snapshot(1), build_snapshot(2))
    source = model.RestoreSource(repository_id="r1", snapshot_id="s1", volume="web.data.0")
    restore = model.VolumeRestore(order="o", id="x", source=source, node_id=destination)
    stage.cluster.put(keys.volume("default", "web.data.0"), replace(stage.volume(), node_id="", restore=restore))
    view = recover(stage, recovering=False).cluster.machine
    assert count_new_tasks(stage) == 0
    assert [outcome.recovered for outcome in outcomes.list_volume_outcomes(view, {})] == [False]
    assert (request_restore(stage), stage.volume().restore.node_id) == ("s1", "")
    assert "1 remaining" in outcomes.describe_active_restores(view)


def test_failovers_of_the_original_cluster_are_not_reported_again():
    rewrite = StateRewrite(target="offsite", saved_at_ms=1, node_ids=(), free_ports=False)
    key = keys.parse(keys.event("e"))
    event = model.EventRecord(id="e", at_ms=1, kind="VolumeFailedOver", subject="", message="")
    assert rewrite_record(rewrite, key, event) is None
    assert not rewrite_record(rewrite, key, model.NotificationStatus(pending_events=("failed over",))).pending_events
    assert not rewrite_record(rewrite, key, replace(DataStage.holding().volume(), failovers=(Mock(),))).failovers


def test_the_restore_event_does_not_offer_data_on_a_lost_host():
    stage = recover(DataStage.holding())
    source = RestoreSource(repository_id="r1", volume=stage.volume().name, snapshot_id="s1")
    volume = replace(stage.volume(), id="new", node_id="n0", restore=Mock(id="new", source=source))
    change = Change(puts=(PutRecord(keys.volume("default", volume.name), volume),))
    event = add_displacement_events(stage.cluster.machine, change, 1).puts[-1].record
    assert event.message == "restored from backup s1 on node n0"


def test_backup_times_exclude_the_backups_on_nodes():
    stage = DataStage.holding()
    add_backups(stage, build_snapshot(9), id="r2", target="node:n0")
    assert list(map_backup_times(stage.cluster.machine).values()) == [0]
    add_backups(stage, build_snapshot(1), build_snapshot(2))
    assert list(map_backup_times(stage.cluster.machine).values()) == [2]


@pytest.mark.parametrize(("state", "expected"), [(model.TaskState.STARTING, True), (model.TaskState.FAILED, False)])
def test_a_slow_start_counts_as_progress(state, expected):
    stage = DataStage.holding()
    stage.cluster.report(stage.only().id, state)
    assert outcomes.is_making_progress(stage.cluster.machine) is expected
