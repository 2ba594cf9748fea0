"""A task that must stop before its replacement starts keeps running until its node has the new image."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.artifacts.references import may_fetch
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.model import (
    ImagePullPolicy,
    RegistryLogin,
    Rollout,
    SecretVersion,
    TaskState,
    WorkloadMode,
)
from cloudless.core.registry_logins import find_logins_of_node
from tests.unit.core.orchestration.placement_groups_fixtures import STOP_FIRST
from tests.unit.core.orchestration.prefetch_fixtures import ERROR, NEW_IMAGE, RECREATE, Update
from tests.unit.core.orchestration.volumes_fixtures import DATA


@pytest.mark.parametrize(
    ("volumes", "spec"),
    [
        ((), {}),
        ((), {"replicas": 3}),
        ((), {"replicas": 2, "rollout": RECREATE}),
        ((DATA,), {"rollout": Rollout()}),
        ((), {"mode": WorkloadMode.PER_NODE}),
        ((), {"mode": WorkloadMode.PER_NODE, "rollout": RECREATE}),
    ],
)
def test_old_tasks_stop_after_the_fetch_and_are_replaced_on_the_same_nodes(volumes, spec):
    update = Update(*volumes, **spec)
    before = update.images()
    update.cluster.add_node("empty", labels={"is": "empty"}, executors=("docker",) * ("mode" not in spec))
    update.begin().go_on()
    assert update.task_ids() == {task.id for task in update.requested()} == update.old_ids
    assert f"has fetched image {NEW_IMAGE}" in update.plan()
    update.answer(done=True)
    update.go_on()
    assert update.images() == {slot: (node_id, NEW_IMAGE) for slot, (node_id, _) in before.items()}


def test_recreate_waits_for_all_nodes_but_a_rolling_update_continues_on_the_first_node():
    for rollout, stops in ((RECREATE, False), (STOP_FIRST, True)):
        update = Update(replicas=3, rollout=rollout).begin()
        last = max(update.requested(), key=lambda task: task.desired.slot)
        update.answer(last, done=True)
        assert update.old_ids - update.task_ids() == ({last.id} if stops else set())


def test_a_large_rolling_update_fetches_only_a_few_images_in_advance():
    assert len(Update(replicas=20).begin().requested()) == 11


def test_a_start_first_update_needs_no_prefetch():
    update = Update(rollout=Rollout()).begin()
    assert (len(update.active()), update.requested()) == (2, [])


@pytest.mark.parametrize(("policy", "waits"), [(ImagePullPolicy.IF_NOT_PRESENT, False), (ImagePullPolicy.ALWAYS, True)])
def test_an_unchanged_image_is_fetched_only_if_it_is_always_pulled(policy, waits):
    update = Update(image_pull_policy=policy)
    before = update.images()
    update.cluster.add_node("empty")
    update.begin("web:1", command=("run", "v2"), placement={"workload_anti_affinity": ()})
    assert bool(update.active()) is waits
    update.answer(done=True)
    update.go_on()
    assert update.images() == before
    assert update.task_ids() != update.old_ids


def test_a_restart_can_still_move_a_task_with_placement_preferences():
    update = Update()
    update.cluster.add_node("empty")
    update.begin("web:1", command=("run", "v2")).go_on()
    assert update.images() == {0: ("empty", "web:1")}


@pytest.mark.parametrize("cause", ["selector", "backoff"])
def test_the_old_task_stops_immediately_if_a_prefetch_is_impossible_or_useless(cause):
    update = Update(on="n0")
    if cause == "backoff":
        update.cluster.report(update.only().id, TaskState.BACKOFF)
    update.begin(placement={"node_selector": {"is": "n1" if cause == "selector" else "n0"}})
    assert not update.active()
    assert not any(task.desired.prefetch for task in update.tasks())


def test_progress_and_failure_are_explained_and_a_later_success_continues_the_rollout():
    update = Update(on="n1").begin()
    update.answer(message="pulling image: 1 of 9 MB")
    assert (update.explain().hindrances, update.explain().prefetch_error) == (("1 task: pulling image: 1 of 9 MB",), "")
    update.answer(failed=True, message=ERROR)
    assert (update.explain().prefetch_error, update.explain().summary.prefetch_failures) == (f"on node n1: {ERROR}", 1)
    assert update.task_ids() == update.old_ids
    update.answer(done=True)
    update.go_on()
    assert (update.images(), update.explain().prefetch_error) == ({0: ("n1", NEW_IMAGE)}, "")


def test_a_failed_fetch_is_a_cluster_problem_until_a_fetch_succeeds():
    update = Update(on="n1").begin()
    assert not update.list_problems()
    update.answer(failed=True, message=ERROR)
    (problem,) = update.list_problems()
    assert (problem.id, problem.severity) == ("workload-image-unavailable/default/web", "error")
    assert problem.message.endswith(f"the new image cannot be fetched on node n1: {ERROR}")
    update.answer(done=True)
    update.go_on()
    assert not update.list_problems()


@pytest.mark.parametrize(
    ("labels", "command"),
    [({}, "workload rollout undo web"), ({PROJECT_LABEL: "default"}, "compose rollback -p default")],
)
def test_the_problem_suggests_the_matching_rollback_command(labels, command):
    update = Update().begin()
    update.answer(failed=True, message=ERROR)
    record = update.cluster.machine.workloads["default", "web"].record
    update.cluster.add_workload(replace(record, labels=labels))
    assert f"`cloudless {command}`" in update.list_problems()[0].fix
    assert "`cloudless image push -n default IMAGE` and then deploy again" in update.list_problems()[0].fix


def test_the_problem_lists_only_the_blocking_tasks():
    update = Update(replicas=2).begin()
    blocking, replaced = update.requested()
    update.answer(failed=True, message=ERROR)
    update.cluster.report(replaced.id, TaskState.STARTING)
    update.cluster.set_node_spec(replaced.desired.node_id, draining=True)
    assert update.list_problems()[0].tasks == (blocking.id,)


def test_the_problem_mentions_the_old_version_only_while_it_runs():
    update = Update().begin()
    update.answer(failed=True, message=ERROR)
    assert "web still runs its old version, because" in update.list_problems()[0].message
    update.cluster.report(update.requested()[0].id, TaskState.STARTING)
    assert "web cannot be updated, because" in update.list_problems()[0].message


@pytest.mark.parametrize("rollout", [STOP_FIRST, RECREATE])
def test_a_failed_fetch_is_rolled_back_at_the_deadline_without_stopping_the_task(rollout):
    update = Update(rollout=rollout).begin()
    update.answer(failed=True, message=ERROR)
    update.pass_s(rollout.progress_deadline_s)
    update.go_on()
    assert (update.record.spec.image, update.task_ids(), update.requested()) == ("web:1", update.old_ids, [])
    assert ERROR in update.notes.cause
    assert not update.explain().prefetch_error


def test_the_answer_to_an_earlier_request_does_not_stop_the_task():
    update = Update().begin()
    first = update.only()
    update.begin("web:3")
    update.answer(first, done=True)
    assert (update.task_ids(), update.only().desired.prefetch.image) == (update.old_ids, "web:3")


def test_a_new_leader_keeps_the_request_and_a_pause_cancels_it():
    update = Update().begin()
    request = update.only().desired.prefetch
    update.term += 1
    update.plan()
    assert update.only().desired.prefetch == request
    update.pause()
    update.plan()
    assert (update.task_ids(), update.requested()) == (update.old_ids, [])


@pytest.mark.parametrize("state", ["cordoned", "draining"])
def test_a_task_leaves_an_unschedulable_node_only_if_the_image_can_be_fetched(state):
    update = Update()
    node_id = update.only().desired.node_id
    update.set_node(node_id, **{state: True})
    update.begin().answer(failed=True, message=ERROR)
    update.go_on()
    assert update.task_ids() == update.old_ids
    update.answer(done=True)
    update.go_on()
    assert (update.only().desired.spec.image, update.only().desired.node_id != node_id) == (NEW_IMAGE, True)


def test_a_new_login_reaches_the_node_and_renews_a_failed_request():
    update = Update(on="n0").begin()
    update.answer(failed=True, message=ERROR)
    login = RegistryLogin(
        namespace="", registry="ghcr.io", password=SecretVersion(number=1, id="x", sealed=b"x", sealed_with="k")
    )
    update.cluster.put(keys.registry_login("", "ghcr.io"), login)
    update.plan()
    assert not update.explain().prefetch_error
    machine = update.cluster.machine
    assert [list(find_logins_of_node(machine, node_id)) for node_id in ("n0", "n1")] == [[("default", "ghcr.io")], []]


def test_only_the_node_of_the_old_task_may_download_the_pushed_image_in_its_namespace():
    machine = Update(on="n0").begin(image_digest="d2").cluster.machine
    attempts = [("n0", "default", "d2"), ("n1", "default", "d2"), ("n0", "other", "d2"), ("n0", "default", "")]
    assert [may_fetch(machine, *attempt) for attempt in attempts] == [True, False, False, False]
