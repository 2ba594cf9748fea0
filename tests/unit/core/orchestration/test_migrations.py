"""A workload's progress deadline and the default timeout of a step spare a migration that is making progress."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import PreDeployStep, Rollout, TaskProgress, TaskState
from cloudless.core.monitoring.problems.migration_problems import find_migration_problems
from cloudless.core.orchestration.rollout_operations import undo
from cloudless.core.plan import Change, PutRecord
from cloudless.core.tasks.task_template import same_task_template
from tests.unit.core.manifest.samples import read
from tests.unit.core.orchestration.rollouts import REF
from tests.unit.core.orchestration.runs import RunStage

MIGRATE = PreDeployStep(args=("migrate",))


def start_update(progress, step=None, **spec):
    stage = RunStage(**spec)
    stage.broken.add("v2")
    stage.update(command=("run", "v2"), pre_deploy=(step,) if step else ())
    report(stage, progress)
    return stage


def report(stage, progress, **fields):
    (task,) = (task for task in stage.tasks() if task.active and "v2" in task.desired.spec.command)
    stage.cluster.report(task.id, TaskState.RUNNING, progress=progress, **fields)


def wait(stage, seconds):
    for _ in range(seconds // 25):
        stage.advance(25)


def list_problems(stage):
    return list(find_migration_problems(stage.view, stage.now_ms, lambda _: True))


@pytest.mark.parametrize("progress", [TaskProgress.VOLUME, TaskProgress.MEASURING, TaskProgress.GRANTED])
def test_the_deadline_expires_only_once_the_task_has_no_time_left(progress):
    stage = start_update(progress)
    wait(stage, 1500)
    assert stage.replicas == ["v1", "v2"]
    assert stage.decide().next_deadline_s > 0
    report(stage, TaskProgress.NONE)
    wait(stage, 425)
    assert len(stage.replicas) == (2 if progress.is_working else 1)
    wait(stage, 200)
    assert stage.replicas == ["v1"]


def test_a_task_that_has_migrated_gets_its_time_to_stay_ready():
    stage = start_update(TaskProgress.DATABASE, rollout=Rollout(progress_deadline_s=20, min_ready_s=60))
    wait(stage, 100)
    report(stage, TaskProgress.FINISHED, ready=True, ready_since_ms=stage.now_ms)
    wait(stage, 75)
    assert stage.replicas == ["v2"]


@pytest.mark.parametrize(("step", "deadline_s"), [(None, 600), (MIGRATE, 300)])
def test_a_problem_appears_at_the_deadline_and_a_rollback_ends_the_migration(step, deadline_s):
    stage = start_update(TaskProgress.DATABASE, step)
    wait(stage, deadline_s - 25)
    assert not list_problems(stage)
    wait(stage, 25)
    (problem,) = list_problems(stage)
    assert "is still running" in problem.message
    assert "rollout undo" in problem.fix

    changed = undo(stage.view, stage.record, 0, stage.now_ms)
    puts = (PutRecord(keys.workload(*REF), changed.record), *changed.puts)
    stage.cluster.commit([Change(puts=puts, deletes=changed.deletes)])
    stage.advance()
    assert [task.desired.spec.command[-1] for task in stage.tasks() if not task.ended] == ["v1"]
    assert not list_problems(stage)


@pytest.mark.parametrize("progress", [TaskProgress.DATABASE, TaskProgress.MEASURING])
def test_a_step_times_out_only_without_progress(progress):
    stage = start_update(progress, MIGRATE)
    wait(stage, 900)
    stage.term += 1
    wait(stage, 900)
    assert stage.states == ["RUNNING"]
    report(stage, TaskProgress.NONE)
    wait(stage, 300)
    assert (stage.states, stage.replicas) == (["TIMED_OUT"], ["v1"])


@pytest.mark.parametrize("step", [replace(MIGRATE, timeout_s=200), replace(MIGRATE, has_explicit_timeout=True)])
def test_an_explicit_timeout_stops_a_step_that_makes_progress(step):
    stage = start_update(TaskProgress.DATABASE, step)
    wait(stage, 300)
    assert stage.states == ["TIMED_OUT"]


def test_a_longer_progress_deadline_also_applies_to_a_step():
    stage = start_update(TaskProgress.NONE, MIGRATE, rollout=Rollout(progress_deadline_s=1000))
    wait(stage, 975)
    assert stage.states == ["RUNNING"]
    wait(stage, 25)
    assert stage.states == ["TIMED_OUT"]


def test_the_step_of_a_later_update_waits_for_a_step_that_makes_progress():
    stage = start_update(TaskProgress.DATABASE, MIGRATE)
    stage.update(command=("run", "v3"))
    wait(stage, 1500)
    assert stage.states == ["RUNNING", "PENDING"]


def test_stating_the_default_timeout_is_recorded_but_replaces_no_task():
    omitted, _ = read({"command": ["a"], "preDeploy": [{"args": ["migrate"]}]})
    stated, _ = read({"command": ["a"], "preDeploy": [{"args": ["migrate"], "timeout": "5m"}]})
    assert (omitted.pre_deploy[0].has_default_timeout, stated.pre_deploy[0].has_default_timeout) == (True, False)
    assert same_task_template(omitted, stated)
