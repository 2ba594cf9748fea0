"""Workloads that come after others: who waits, for what, and who never does."""

from __future__ import annotations

from typing import Any

import pytest

from cloudless.core import keys
from cloudless.core.model import (
    Probe,
    ProbeKind,
    RestartCondition,
    RestartPolicy,
    Rollout,
    RolloutStrategy,
    StartAfter,
    StartCondition,
    TaskState,
    WorkloadMode,
)
from cloudless.core.orchestration import WorkloadPlan, explain_workload, find_rollout, plan_workload
from cloudless.core.orchestration.revisions import find_revision, restore_revision
from cloudless.core.orchestration.start_order.conditions import describe_missing_dependencies
from cloudless.core.orchestration.start_order.cycles import guard_against_cycles
from cloudless.core.plan import Change, PutRecord
from cloudless.core.state import Task
from cloudless.errors import InvalidSpec
from tests.harness.builders import TestCluster, build_workload

NOW_MS = 1_000_000
PROBE = Probe(kind=ProbeKind.EXEC, command=("true",))
ONCE = RestartPolicy(condition=RestartCondition.NEVER)


def after(name: str, condition: StartCondition = StartCondition.READY) -> tuple[StartAfter, ...]:
    return (StartAfter(workload=name, condition=condition),)


def cluster_of(**spec: Any) -> TestCluster:
    """Return a cluster with two nodes and the workload `web`, which comes after `db`."""
    cluster = TestCluster()
    cluster.add_node("n0")
    cluster.add_node("n1")
    cluster.add_workload(build_workload("web", uid="uid-web", **{"after": after("db"), **spec}))
    return cluster


def plan(cluster: TestCluster, name: str = "web", now_ms: int = NOW_MS) -> WorkloadPlan:
    """Plan and commit until there is nothing to do."""
    for _ in range(10):
        decided = plan_workload(cluster.machine, "default", name, now_ms, 1, {})
        if not decided.changes:
            return decided
        assert not cluster.commit(decided.changes)
    raise AssertionError("does not come to rest")


def active(cluster: TestCluster, name: str = "web") -> list[Task]:
    tasks = (cluster.machine.tasks[task_id] for task_id in sorted(cluster.machine.tasks_of("default", name)))
    return [task for task in tasks if task.active]


def run(cluster: TestCluster, name: str, state: TaskState = TaskState.RUNNING, **report: Any) -> None:
    """Let a workload's tasks start and be in `state`, those that are to stop stopped."""
    plan(cluster, name)
    for task_id in sorted(cluster.machine.tasks_of("default", name)):
        task = cluster.machine.tasks[task_id]
        if not task.ended:
            cluster.report(task_id, state if task.wanted else TaskState.STOPPED, started_at_ms=NOW_MS, **report)


def add(cluster: TestCluster, name: str, **spec: Any) -> None:
    cluster.add_workload(build_workload(name, uid=f"uid-{name}", **spec))


def started(**spec: Any) -> TestCluster:
    """Return the cluster with both running, and `db` down since."""
    cluster = cluster_of(**spec)
    add(cluster, "db")
    run(cluster, "db")
    run(cluster, "web")
    assert active(cluster)
    cluster.delete(keys.workload("default", "db"))
    return cluster


def find_reason(cluster: TestCluster) -> str:
    """Return what the leader notes of the rollout of `web`."""
    noted = find_rollout(cluster.machine, cluster.machine.workloads["default", "web"].record)
    assert noted is not None
    return noted.record.reason


# --- who is waited for ---


def test_the_first_tasks_wait_for_a_workload_that_is_not_there_yet() -> None:
    cluster = cluster_of(replicas=2)
    assert plan(cluster).waiting == (
        "new tasks are waiting until workload db is ready: the workload does not exist yet",
    )
    add(cluster, "db")
    run(cluster, "db", ready=False)
    assert plan(cluster).waiting == ("new tasks are waiting until workload db is ready: no task is ready",)
    run(cluster, "db", ready=True)
    assert not plan(cluster).waiting
    assert len(active(cluster)) == 2


def test_with_a_probe_a_task_counts_when_it_passes_and_without_one_when_it_has_run_for_a_while() -> None:
    for probe, waits_s in ((PROBE, None), (None, 5.0)):
        cluster = cluster_of()
        add(cluster, "db", readiness_probe=probe, rollout=Rollout(min_ready_s=5.0))
        run(cluster, "db", ready_since_ms=NOW_MS)
        assert plan(cluster).next_deadline_s == waits_s
        assert bool(active(cluster)) is (probe is not None)
        plan(cluster, now_ms=NOW_MS + 5_000)
        assert active(cluster)


def test_a_job_has_to_have_completed_with_all_its_tasks() -> None:
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED))
    add(cluster, "migrate", replicas=2, restart_policy=ONCE)
    run(cluster, "migrate")
    first, second = active(cluster, "migrate")
    cluster.report(first.id, TaskState.COMPLETED)
    assert plan(cluster).waiting == (
        "new tasks are waiting until workload migrate has completed: 1 of 2 tasks have completed",
    )
    cluster.report(second.id, TaskState.COMPLETED)
    plan(cluster)
    assert active(cluster)


def test_a_job_that_failed_or_never_completes_is_reported_with_a_hint() -> None:
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED))
    add(cluster, "migrate")
    assert "a workload that always restarts (`restartPolicy`) never completes" in plan(cluster).waiting[0]
    add(cluster, "migrate", restart_policy=ONCE)
    run(cluster, "migrate", TaskState.FAILED)
    assert "`cloudless workload restart migrate` to try again" in plan(cluster).waiting[0]
    assert explain_workload(cluster.machine, "default", "web", NOW_MS).blocked_by == "migrate"


def test_a_job_that_failed_blocks_those_behind_the_next_one_too() -> None:
    cluster = cluster_of(after=after("second", StartCondition.COMPLETED))
    add(cluster, "second", restart_policy=ONCE, after=after("first", StartCondition.COMPLETED))
    add(cluster, "first", restart_policy=ONCE)
    assert explain_workload(cluster.machine, "default", "web", NOW_MS).blocked_by == ""
    run(cluster, "first", TaskState.FAILED)
    explained = explain_workload(cluster.machine, "default", "web", NOW_MS)
    assert explained.blocked_by == "first"
    assert explained.hindrances[1].startswith(
        "second: new tasks are waiting until workload first has completed: it has failed"
    )


def test_a_job_that_is_tried_again_blocks_nobody() -> None:
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED))
    add(cluster, "migrate", restart_policy=RestartPolicy(condition=RestartCondition.ON_FAILURE))
    run(cluster, "migrate", TaskState.FAILED)
    assert explain_workload(cluster.machine, "default", "web", NOW_MS).blocked_by == ""


def test_started_is_enough_where_that_is_asked() -> None:
    cluster = cluster_of(after=after("db", StartCondition.STARTED))
    add(cluster, "db")
    plan(cluster, "db")
    assert plan(cluster).waiting == ("new tasks are waiting until workload db has started: no task has started",)
    run(cluster, "db", ready=False)
    plan(cluster)
    assert active(cluster)


def test_what_is_deleted_or_scaled_to_0_is_waited_for() -> None:
    cluster = cluster_of()
    add(cluster, "db", replicas=0)
    assert plan(cluster).waiting[0].endswith("it is scaled to 0")
    cluster.mark_deleted("db")
    assert plan(cluster).waiting[0].endswith("it is being deleted")


def test_one_task_on_each_node_waits_too() -> None:
    cluster = cluster_of(mode=WorkloadMode.PER_NODE)
    assert plan(cluster).waiting
    assert not active(cluster)
    add(cluster, "db")
    run(cluster, "db")
    plan(cluster)
    assert len(active(cluster)) == 2


def test_explain_names_what_is_waited_for_and_counts_it_as_a_hindrance() -> None:
    explained = explain_workload(cluster_of().machine, "default", "web", NOW_MS)
    assert explained.lines[1].startswith("new tasks are waiting until workload db is ready")
    assert explained.hindrances == explained.waiting


# --- who never waits ---


def test_a_task_that_takes_the_place_of_another_does_not_wait() -> None:
    cluster = started()
    (task,) = active(cluster)
    cluster.set_reachable(task.desired.node_id, False)
    plan(cluster)
    (successor,) = [one for one in active(cluster) if one.id != task.id]
    assert successor.desired.node_id != task.desired.node_id


def test_neither_does_one_after_the_only_task_was_stopped_nor_one_more() -> None:
    cluster = started(restart_policy=RestartPolicy(condition=RestartCondition.ALWAYS))
    (task,) = active(cluster)
    cluster.report(task.id, TaskState.FAILED)
    plan(cluster, now_ms=NOW_MS + 100_000)
    assert active(cluster)
    cluster.update_workload(replicas=3)
    plan(cluster, now_ms=NOW_MS + 100_000)
    assert len(active(cluster)) == 3


# --- rollouts ---


@pytest.mark.parametrize("strategy", RolloutStrategy)
def test_the_new_tasks_of_a_rollout_wait_and_the_old_tasks_keep_running(strategy: RolloutStrategy) -> None:
    cluster = started(replicas=2, rollout=Rollout(strategy=strategy, canary=1))
    old = {task.id for task in active(cluster)}
    cluster.update_workload(command=("v2",))
    assert plan(cluster).waiting[0].startswith("new tasks are waiting until workload db is ready")
    assert {task.id for task in active(cluster)} == old
    assert find_reason(cluster) == "waits for other workloads"
    cluster.report(min(old), TaskState.FAILED)
    plan(cluster, now_ms=NOW_MS + 100_000)
    assert [task.desired.spec.command for task in active(cluster)] == [("sleep", "60")] * 2  # the old template

    add(cluster, "db")
    run(cluster, "db")
    for _ in range(8):
        run(cluster, "web")
    assert ("v2",) in {task.desired.spec.command for task in active(cluster)}
    assert find_reason(cluster) != "waits for other workloads"


def test_a_rollout_continues_when_its_dependency_is_down_again() -> None:
    cluster = started(replicas=2)
    add(cluster, "db")
    run(cluster, "db")
    cluster.update_workload(command=("v2",))
    plan(cluster)
    cluster.delete(keys.workload("default", "db"))
    for _ in range(8):
        run(cluster, "web")
    assert {task.desired.spec.command for task in active(cluster)} == {("v2",)}


def test_two_templates_never_run_side_by_side_with_recreate() -> None:
    cluster = started(replicas=2, rollout=Rollout(strategy=RolloutStrategy.RECREATE))
    add(cluster, "db")
    run(cluster, "db")
    cluster.update_workload(command=("v2",))
    for _ in range(2):
        run(cluster, "web", ready=False)
    cluster.delete(keys.workload("default", "db"))
    cluster.update_workload(command=("v3",))
    cluster.report(active(cluster)[0].id, TaskState.FAILED)
    plan(cluster, now_ms=NOW_MS + 100_000)
    assert [task.desired.spec.command for task in active(cluster)] == [("v2",)] * 2


def test_a_rollback_does_not_wait_for_dependencies() -> None:
    cluster = started()
    add(cluster, "db")
    run(cluster, "db")
    cluster.update_workload(command=("v2",))
    for _ in range(5):
        run(cluster, "web")
    cluster.delete(keys.workload("default", "db"))
    held = cluster.machine.workloads["default", "web"].record
    kept = find_revision(cluster.machine, held, 1)
    assert kept is not None
    changed = restore_revision(cluster.machine, held, kept, NOW_MS, "undo")
    cluster.commit([Change(puts=(PutRecord(keys.workload("default", "web"), changed.record), *changed.puts))])
    for _ in range(5):
        run(cluster, "web")
    assert [task.desired.spec.command for task in active(cluster)] == [("sleep", "60")]


def test_a_release_waits_for_the_migration_of_the_same_release() -> None:
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED))
    add(cluster, "migrate", restart_policy=ONCE)
    run(cluster, "migrate", TaskState.COMPLETED)
    run(cluster, "web")
    for name in ("migrate", "web"):
        cluster.update_workload(name, command=("v2",))
    assert plan(cluster).waiting == (
        "new tasks are waiting until workload migrate has completed: 0 of 1 tasks have completed",
    )
    run(cluster, "migrate", TaskState.COMPLETED)
    plan(cluster)
    assert active(cluster)[-1].desired.spec.command == ("v2",)


def test_the_deadline_of_a_rollout_runs_only_if_what_it_waits_for_has_failed() -> None:
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED), rollout=Rollout(progress_deadline_s=60.0))
    add(cluster, "migrate", restart_policy=ONCE)
    run(cluster, "migrate", TaskState.COMPLETED)
    run(cluster, "web")
    for name in ("migrate", "web"):
        cluster.update_workload(name, command=("v2",))
    run(cluster, "migrate")
    plan(cluster)
    plan(cluster, now_ms=NOW_MS + 3_600_000)
    assert cluster.machine.workloads["default", "web"].record.spec.command == ("v2",)

    cluster.report(active(cluster, "migrate")[0].id, TaskState.FAILED)
    assert plan(cluster, now_ms=NOW_MS + 3_600_000).next_deadline_s == 60
    assert cluster.machine.workloads["default", "web"].record.spec.command == ("v2",)
    plan(cluster, now_ms=NOW_MS + 3_660_000)
    record = cluster.machine.workloads["default", "web"].record
    noted = find_rollout(cluster.machine, record)
    assert record.spec.command == ("sleep", "60")
    assert noted is not None
    assert "migrate has completed: it has failed" in noted.record.cause


def test_a_rollout_that_failed_because_of_a_dependency_continues_after_the_dependency_recovers() -> None:
    rollout = Rollout(progress_deadline_s=60.0, auto_rollback=False)
    cluster = cluster_of(after=after("migrate", StartCondition.COMPLETED), rollout=rollout)
    add(cluster, "migrate", restart_policy=ONCE)
    run(cluster, "migrate", TaskState.COMPLETED)
    run(cluster, "web")
    for name in ("migrate", "web"):
        cluster.update_workload(name, command=("v2",))
    run(cluster, "migrate", TaskState.FAILED)
    for late_ms in (0, 100_000):
        plan(cluster, now_ms=NOW_MS + late_ms)
    assert "migrate has completed: it has failed" in find_reason(cluster)
    cluster.update_workload("migrate", command=("v3",))
    run(cluster, "migrate", TaskState.COMPLETED)
    plan(cluster, now_ms=NOW_MS + 100_000)
    assert find_reason(cluster) == "replicas are being replaced"
    assert active(cluster)[-1].desired.spec.command == ("v2",)


# --- what cannot be ---


def order(cluster: TestCluster, **orders: str) -> Change:
    """Apply workloads, each after the one that is named, as one change."""
    made = [build_workload(name, after=after(before)) for name, before in orders.items()]
    change = guard_against_cycles(cluster.machine, Change(reason="apply"), [(None, record) for record in made])
    for record in made:
        cluster.add_workload(record)
    return change


def test_a_cycle_is_rejected_with_its_path_in_one_apply_and_across_two_applies() -> None:
    with pytest.raises(InvalidSpec, match=r"spec.after: this field creates a dependency cycle \(a -> a\), so none"):
        order(TestCluster(), a="a")
    with pytest.raises(InvalidSpec, match=r"creates a dependency cycle \(a -> b -> c -> a\)"):
        order(TestCluster(), a="b", b="c", c="a")
    cluster = TestCluster()
    order(cluster, a="b", b="c")
    with pytest.raises(InvalidSpec, match=r"creates a dependency cycle \(c -> a -> b -> c\)"):
        order(cluster, c="a")


def test_two_people_cannot_close_a_circle_at_the_same_time() -> None:
    cluster = TestCluster()
    assert [(one.key, one.mod_revision) for one in order(cluster, a="b").preconditions] == [
        (keys.workload("default", "b"), 0)
    ]


def test_a_missing_dependency_is_reported() -> None:
    cluster = cluster_of()
    text = "spec.after: workload db does not exist yet; new tasks will wait until that workload is ready"
    assert describe_missing_dependencies(cluster.machine, "default", after("db")) == (text,)
    assert not describe_missing_dependencies(cluster.machine, "default", after("db"), {("default", "db")})
    assert not describe_missing_dependencies(cluster.machine, "default", after("web"))
