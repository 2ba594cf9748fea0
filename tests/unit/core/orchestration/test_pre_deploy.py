"""Pre-deploy steps run once per template, and their failure stops the rollout."""

from dataclasses import replace

import pytest

from cloudless.core.artifacts.image_references import list_registry_images
from cloudless.core.model import (
    ImagePullPolicy,
    PreDeployStep,
    PrefetchStatus,
    Rollout,
    RunSchedule,
    StartAfter,
    TaskState,
)
from cloudless.core.orchestration.dry_run import predict_actions
from cloudless.core.orchestration.revisions import renew_template
from cloudless.core.orchestration.task_reaper import plan_reap
from cloudless.core.orchestration.workload_planner import plan_workload
from tests.harness.builders import DOCKER, build_workload
from tests.unit.core.orchestration.rollouts import CAPACITY
from tests.unit.core.orchestration.runs import RunStage
from tests.unit.core.orchestration.volumes_fixtures import DATA

MIGRATE = PreDeployStep(args=("migrate",))
V2 = ("run", "v2")


def deploy(steps=(MIGRATE,), **spec):
    stage = RunStage(pre_deploy=steps, **spec)
    for _ in steps:
        assert not stage.replicas
        stage.finish()
    return stage


def test_the_steps_use_the_new_template_while_the_old_replicas_keep_running():
    stage = deploy((MIGRATE, PreDeployStep(command=("seed",), env={"B": "2"})), replicas=2, env={"A": "1"})
    stage.update(command=V2)
    assert (stage.run_task.desired.spec.command, stage.run_task.desired.spec.args) == (V2, ("migrate",))
    stage.finish()
    assert (stage.replicas, stage.run_task.desired.spec.env) == (["v1", "v1"], {"A": "1", "B": "2"})
    assert stage.explain().hindrances == ("new tasks are waiting for pre-deploy step 2 of 2",)
    stage.finish()
    assert (stage.replicas, stage.notes.phase.value) == (["v2", "v2"], "COMPLETED")


def test_scaling_restarts_rollbacks_and_new_leaders_do_not_repeat_the_steps():
    stage = deploy()
    stage.update(command=V2)
    stage.term += 1
    stage.advance()
    stage.finish()
    stage.update(replicas=2)
    for _ in range(3):
        stage.restart()
    stage.update(command=("run", "v1"))
    assert (stage.states, stage.replicas) == (["SUCCEEDED"] * 2, ["v1", "v1"])


def test_a_restart_that_may_pull_another_image_repeats_the_steps():
    stage = deploy(executor=DOCKER, image="app", image_pull_policy=ImagePullPolicy.ALWAYS)
    stage.restart()
    assert stage.states == ["SUCCEEDED", "RUNNING"]


@pytest.mark.parametrize("volumes", [(), (DATA,)])
def test_a_failure_rolls_back_at_once_and_the_next_apply_tries_again(volumes):
    stage = deploy(volumes=volumes)
    stage.update(command=V2)
    stage.finish(3)
    assert (stage.replicas, stage.notes.cause) == (["v1"], "pre-deploy step 1 failed: exit code 3")
    stage.restart()
    assert stage.problems == {"pre-deploy-failed": ()}
    stage.update(command=V2)
    assert stage.problems == {}
    stage.finish()
    assert (stage.states, stage.replicas) == (["SUCCEEDED", "FAILED", "SUCCEEDED"], ["v2"])


@pytest.mark.parametrize("volumes", [(), (DATA,)])
def test_without_a_rollback_the_old_version_runs_until_a_user_retries(volumes):
    stage = deploy(volumes=volumes, rollout=Rollout(auto_rollback=False))
    stage.update(command=V2)
    stage.advance(MIGRATE.timeout_s)
    stage.advance(3_600)
    assert (stage.replicas, stage.notes.phase.value, stage.problems) == (["v1"], "FAILED", {"pre-deploy-failed": ()})
    stage.restart()
    stage.finish()
    assert (stage.states, stage.replicas, stage.problems) == (["SUCCEEDED", "TIMED_OUT", "SUCCEEDED"], ["v2"], {})


def test_a_template_that_was_applied_while_stopped_never_starts_without_its_steps():
    stage = deploy()
    stage.update(command=V2, replicas=0)
    stage.update(replicas=1)
    stage.finish(1)
    stage.advance(3_600)
    assert (stage.explain().summary.state.value, stage.problems) == ("FAILED", {"pre-deploy-failed": ()})
    stage.update(command=("run", "v3"))
    assert stage.replicas == []


def test_a_newer_update_waits_for_the_running_step():
    stage = deploy()
    stage.update(command=V2)
    stage.update(command=("run", "v3"))
    assert stage.states[1:] == ["RUNNING", "PENDING"]
    stage.finish()
    assert stage.replicas == ["v1"]
    stage.finish()
    assert stage.replicas == ["v3"]


def test_the_steps_wait_for_the_dependencies():
    stage = RunStage(pre_deploy=(MIGRATE,), after=(StartAfter(workload="db"),))
    stage.advance(3_600)
    assert (stage.tasks(), stage.problems) == ([], {"workload-degraded": ()})


def test_an_exclusive_volume_requires_the_order_fetch_stop_migrate_start():
    stage = deploy((MIGRATE, MIGRATE), volumes=(DATA,), executor=DOCKER, image="app:1")
    stage.update(command=V2, image="app:2")
    (old,) = (task for task in stage.tasks() if task.active)
    stage.cluster.report(
        old.id, TaskState.RUNNING, prefetch=PrefetchStatus(revision=old.desired.prefetch.revision, done=True)
    )
    stage.plan()
    assert (stage.states[-1], stage.versions()) == ("PENDING", {})
    stage.advance()
    assert stage.run_task.desired.volume_ids == old.desired.volume_ids
    stage.finish()
    stage.finish()
    assert sorted(task.desired.spec.image for task in stage.tasks() if not task.desired.run) == ["app:1", "app:2"]


def test_with_overlapping_volumes_the_replica_stops_only_if_the_agent_finds_a_database():
    stage = deploy(volumes=(DATA,), rollout=Rollout(overlap_volumes=True))
    stage.update(command=V2)
    assert (stage.states[-1], stage.replicas) == ("RUNNING", ["v1"])
    code = f"waiting-for-writer/{stage.run_task.desired.overlapped_task_id}"
    stage.cluster.report(stage.run_task.id, TaskState.BACKOFF, message="waiting for the data", reason_code=code)
    stage.advance()
    assert stage.replicas == []
    stage.finish()
    assert stage.replicas == ["v2"]


def test_a_step_can_have_its_own_image_and_user():
    step = PreDeployStep(image="tools", command=("chown",), run_as_user=0)
    stage = deploy((step,), executor=DOCKER, image="app")
    spec = stage.run_task.desired.spec
    assert (spec.image, spec.security_context.run_as_user) == ("tools", 0)
    assert list_registry_images(stage.view) == ["app", "tools"]


def test_the_preview_of_an_update_shows_the_first_step():
    stage = deploy(executor=DOCKER, image="app", image_pull_policy=ImagePullPolicy.ALWAYS)
    (preview,) = predict_actions(stage.view, [renew_template(stage.view, stage.record, 0, "")], stage.now_ms)
    assert [task.spec.args for task in preview.starts] == [("migrate",)]


def settle(stage, seconds=0):
    """Plan all workloads, and return the running version of each."""
    stage.pass_s(seconds)
    for _ in range(20):
        for ref in sorted(stage.view.workloads):
            assert not stage.cluster.commit(plan_workload(stage.view, *ref, stage.now_ms, stage.term, {}).changes)
        stage.obey()
    return {task.desired.workload: task.desired.spec.command[-1] for task in stage.tasks() if task.active}


def add_dependent(stage, name, dependency, **spec):
    after = (StartAfter(workload=dependency),)
    stage.cluster.add_workload(build_workload(name=name, replicas=1, command=("run", "v1"), after=after, **spec))


@pytest.mark.parametrize("auto_rollback", [True, False])
def test_a_failure_blocks_the_new_versions_of_direct_and_indirect_dependents(auto_rollback):
    stage, names = deploy(), ("web", "worker", "mailer")
    add_dependent(stage, "worker", "web", rollout=Rollout(auto_rollback=auto_rollback))
    add_dependent(stage, "mailer", "worker", rollout=Rollout(auto_rollback=False))
    settle(stage)
    for exit_code, version in ((3, "v1"), (0, "v2")):
        for name in names:
            stage.cluster.update_workload(name, command=V2)
        settle(stage)
        stage.finish(exit_code)
        assert settle(stage) == settle(stage, 3_600) == dict.fromkeys(names, version)


def test_a_failure_blocks_a_new_dependent_but_not_the_restart_of_an_old_dependent():
    stage = RunStage()
    stage.cluster.add_workload(replace(build_workload(name="api", replicas=1), failed_pre_deploy_run=1))
    stage.update(after=(StartAfter(workload="api"),))
    add_dependent(stage, "worker", "api")
    assert "worker" not in settle(stage)
    stage.restart()
    assert stage.notes.phase.value == "COMPLETED"


def test_a_failure_blocks_only_the_new_version_of_a_dependent_job():
    stage = RunStage(schedule=RunSchedule(cron="0 * * * *"), after=(StartAfter(workload="api"),))
    api = stage.cluster.add_workload(build_workload(name="api", replicas=1))
    stage.update(command=V2)
    settle(stage)
    for failed_run in (0, 1):
        stage.cluster.add_workload(replace(api, failed_pre_deploy_run=failed_run))
        stage.advance(3_600)
        stage.finish()
    stage.update(command=("run", "v3"))
    stage.advance(3_600)
    assert stage.states == ["SUCCEEDED", "SUCCEEDED", "PENDING"]


@pytest.mark.parametrize("is_updated", [True, False])
def test_a_failed_task_of_a_blocked_dependent_is_replaced_with_the_old_version(is_updated):
    stage = deploy()
    add_dependent(stage, "worker", "web", rollout=Rollout(auto_rollback=False))
    settle(stage)
    stage.update(command=V2)
    stage.finish(3)
    if is_updated:
        stage.cluster.update_workload("worker", command=V2)
    settle(stage)
    for _ in ("before the progress deadline", "after the progress deadline"):
        (task,) = (task for task in stage.tasks() if task.active and task.desired.workload == "worker")
        stage.cluster.report(task.id, TaskState.FAILED, exit_code=1, finished_at_ms=stage.now_ms)
        assert settle(stage, 120) == settle(stage, 3_600) == {"web": "v1", "worker": "v1"}


def test_an_old_dependent_starts_again_after_its_node_was_removed():
    stage = deploy()
    add_dependent(stage, "worker", "web")
    settle(stage)
    stage.update(command=V2)
    stage.finish(3)
    for node_id in ("n0", "n1"):
        stage.cluster.remove_node(node_id)
    settle(stage, 600)
    assert not stage.cluster.commit(plan_reap(stage.view, stage.now_ms))
    stage.cluster.add_node("n2", capacity=CAPACITY, agent_id="n2")
    assert settle(stage, 600) == {"web": "v1", "worker": "v1"}
    assert not stage.cluster.commit(plan_reap(stage.view, stage.now_ms))
    assert {task.desired.node_id for task in stage.tasks()} == {"n2"}
