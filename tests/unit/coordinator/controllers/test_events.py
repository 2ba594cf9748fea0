"""The events that the leader emits for task probes and moves."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

import pytest

from cloudless.adapters.clock_and_ids import RandomIds
from cloudless.coordinator.controllers.event_messages import adapt_nouns, describe_transition
from cloudless.coordinator.controllers.event_recorder import BATCH_MAX, EVENTS_PER_CHANGE, EventRecorder
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.core import keys
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.core.keys import Kind
from cloudless.core.model import CoordinatorRecord, Desired, Severity, TaskDesired, TaskObserved, TaskState
from cloudless.core.state import Transition
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import encode_record
from tests.harness.builders import build_task_template
from tests.harness.faulty_store import ANSWER_LOST, script
from tests.harness.virtual_time import eventually, running, virtually
from tests.unit.coordinator.leading import CLOCK, leading, report
from tests.unit.core.monitoring.problems.shop import Shop

SEEN = TaskObserved(task_id="t1", node_id="n1", sequence=1, state=TaskState.RUNNING, attempt=1, ready=False)


def told(before: TaskObserved | None, **fields: Any) -> list[tuple[str, str]]:
    after = replace(before or SEEN, sequence=2, **fields)
    transition = Transition(keys.task_observed("t1"), Kind.TASK_OBSERVED, before, after, 2)
    return [(kind, message) for kind, _, message, _ in describe_transition(transition)]


def test_readiness_is_reported_when_it_changes() -> None:
    assert told(SEEN, ready=True, ready_since_ms=5) == [("TaskReady", "on n1, attempt 1")]
    ready = replace(SEEN, ready=True, ready_since_ms=5)
    assert told(ready, message="other") == []
    assert told(ready, ready=False, ready_since_ms=9, message="not ready: no") == [("TaskNotReady", "not ready: no")]
    assert told(SEEN, message="not ready: no") == [], "it never was ready"


def test_a_liveness_failure_is_reported_once() -> None:
    ailing = replace(SEEN, probe_failures=1, message="the liveness probe failed: no")
    assert told(SEEN, probe_failures=1, message=ailing.message) == [("TaskUnhealthy", ailing.message)]
    assert told(ailing) == []


def test_an_exit_observed_with_its_liveness_failure_reports_both() -> None:
    after = told(SEEN, probe_failures=1, state=TaskState.BACKOFF, message="the liveness probe failed: no; restart 1")
    assert [kind for kind, _ in after] == ["TaskUnhealthy", "TaskRestarting"]


@pytest.mark.parametrize(
    ("seen", "severity"),
    [
        ({"state": TaskState.BACKOFF, "retries": 0, "started_at_ms": 5}, Severity.INFO),
        ({"state": TaskState.STARTING, "retries": 0, "attempt": 2}, Severity.INFO),
        ({"state": TaskState.BACKOFF, "retries": 1, "started_at_ms": 5}, Severity.WARNING),
        ({"state": TaskState.BACKOFF, "retries": 0}, Severity.WARNING),
        ({"state": TaskState.BACKOFF, "started_at_ms": 5}, Severity.WARNING),
    ],
)
def test_a_restart_by_a_user_is_not_a_warning(seen: dict[str, Any], severity: Severity) -> None:
    after = replace(SEEN, sequence=2, **seen)
    transition = Transition(keys.task_observed("t1"), Kind.TASK_OBSERVED, SEEN, after, 2)
    assert [(kind, said) for kind, *_, said in describe_transition(transition)] == [("TaskRestarting", severity)]


def test_a_replacement_that_waits_for_the_memory_of_its_old_task_is_not_restarting() -> None:
    waiting = {"state": TaskState.BACKOFF, "message": "waiting", "reason_code": "waiting-for-memory/t0"}
    assert told(SEEN, **waiting) == [("TaskWaiting", "waiting")]


def test_an_exit_produces_an_event_though_only_the_following_state_was_reported() -> None:
    again = "exited (last signal 9) and was restarted"
    assert told(SEEN, state=TaskState.STARTING, attempt=2, signal=9) == [("TaskRestarting", again)]
    waits = replace(SEEN, state=TaskState.BACKOFF, signal=9, message="ended by signal 9; restart 1 in 1 s")
    assert told(waits, state=TaskState.STARTING, attempt=2, message="") == [], "it was told when it ended"
    assert told(waits, state=TaskState.RUNNING, attempt=4, signal=0, exit_code=3, message="") == [
        ("TaskRestarting", "exited 2 times (last exit code 3) and was restarted"),
        ("TaskRunning", "on n1, attempt 4"),
    ]
    assert told(SEEN, state=TaskState.FAILED, attempt=2, exit_code=1, message="gave up") == [
        ("TaskRestarting", "exited (last exit code 1) and was restarted"),
        ("TaskFailed", "gave up"),
    ]
    fresh = TaskObserved(task_id="t1", node_id="n1", sequence=4, state=TaskState.RUNNING, attempt=2, signal=9)
    transition = Transition(keys.task_observed("t1"), Kind.TASK_OBSERVED, None, fresh, 2)
    assert [kind for kind, *_ in describe_transition(transition)] == ["TaskRestarting", "TaskRunning"]


def test_a_coordinator_that_is_lost_or_back_is_reported_once_by_name() -> None:
    first = CoordinatorRecord(id="c2", api_address="10.0.0.2:8080", started_at_ms=1)
    again, renewed = replace(first, started_at_ms=9), replace(first, pid=7)
    changes = ((None, first), (first, renewed), (first, None), (first, again))
    key = keys.coordinator("c2")
    found = [list(describe_transition(Transition(key, Kind.COORDINATOR, *change, 2))) for change in changes]
    started = [("CoordinatorReady", "coordinator/c2", "at 10.0.0.2:8080", Severity.INFO)]
    lost = [("CoordinatorLost", "coordinator/c2", "stopped, crashed or unreachable", Severity.WARNING)]
    assert found == [started, [], lost, started]


def test_a_move_is_reported_on_the_task_that_is_replaced() -> None:
    task = TaskDesired(
        id="web-1", namespace="default", workload="web", workload_uid="u", task_generation=1, slot=0, node_id="n1",
        spec=build_task_template(),
    )  # fmt: skip
    marked = replace(task, successor_id="web-2")

    def kinds(before: TaskDesired, after: TaskDesired) -> list[tuple[str, str, str]]:
        transition = Transition(keys.task_desired("web-1"), Kind.TASK_DESIRED, before, after, 2)
        return [(kind, subject, message) for kind, subject, message, _ in describe_transition(transition)]

    told_once = [
        (
            "TaskMoving",
            "task/web-1",
            "this task is moving off node n1; it will be replaced as soon as the new task web-2 is available",
        )
    ]
    assert kinds(task, marked) == told_once
    assert kinds(marked, marked) == kinds(marked, task) == []
    stopped = replace(marked, desired=Desired.STOPPED, reason="replaced by web-2")
    assert kinds(marked, stopped) == [("TaskStopping", "task/web-1", "replaced by web-2")]


@virtually
async def test_many_events_are_written_together_and_once_though_an_answer_is_lost() -> None:
    """With slightly more than one group, each event is written once, in far fewer changes than there are events."""
    tasks = EVENTS_PER_CHANGE + 10
    async with leading() as cluster:
        recorder = EventRecorder("c1", cluster.replica, RollingLease(cluster.store, CLOCK), CLOCK, RandomIds())
        async with running(recorder.run(1, cluster.committer)):
            await eventually(lambda: len(cluster.replica.machine.events) == 1, within_s=10)  # that it leads
            cluster.store.choose = script(ANSWER_LOST)
            before = cluster.committer.counters.changes_total
            for number in range(tasks):
                await cluster.add_task(f"t{number}", "n1")
            await eventually(lambda: len(cluster.replica.machine.events) >= tasks + 1, within_s=60)
            await CLOCK.sleep(5.0)
        told = [event.subject for event in cluster.replica.machine.events.values() if event.kind == "TaskCreated"]
        assert sorted(told) == sorted(f"task/t{number}" for number in range(tasks))
        assert cluster.committer.counters.changes_total - before < tasks


@virtually
async def test_events_that_occur_faster_than_they_are_written_are_aggregated_across_tasks() -> None:
    """Aggregation loses nothing: the tasks are counted, and each failure is reported separately."""
    tasks = [f"t{number}" for number in range(3 * BATCH_MAX)]
    async with leading() as cluster:
        for task in tasks:
            await cluster.add_task(task, "n1")
        await eventually(lambda: len(cluster.replica.machine.tasks) == len(tasks))
        recorder = EventRecorder("c1", cluster.replica, RollingLease(cluster.store, CLOCK), CLOCK, RandomIds())
        async with running(recorder.run(1, cluster.committer)):
            await eventually(lambda: len(cluster.replica.machine.events) == 1, within_s=10)
            ailing = dict.fromkeys(tasks[:3], TaskState.FAILED)
            reports = [report(task, 1, ailing.get(task, TaskState.RUNNING)) for task in tasks]
            puts = tuple(Put(keys.task_observed(one.task_id), encode_record(one)) for one in reports)
            await cluster.memory.txn(Txn(then=puts), timeout_s=1)
            await eventually(lambda: len(cluster.replica.machine.events) >= 5, within_s=60)
            await CLOCK.sleep(5.0)
        told = [(event.kind, event.subject, event.message) for event in cluster.replica.machine.events.values()]
    assert sorted(told)[1:] == [
        *(("TaskFailed", f"task/{task}", "exit code -1") for task in ailing),
        (
            "TaskRunning",
            "workload/default/web",
            f"the same event occurred for {len(tasks) - 3} tasks, starting with task t3: on n1, attempt 0",
        ),
    ]


@pytest.mark.parametrize(("labels", "noun"), [({}, "task"), ({PROJECT_LABEL: "shop"}, "container")])
def test_only_the_events_of_a_compose_service_speak_of_containers(labels, noun):
    shop = Shop()
    shop.add("tasks")
    shop.cluster.add_workload(replace(shop.view.workloads["shop", "tasks"].record, labels=labels))
    message = "the {} of shop/tasks was killed; run `cloudless task logs ID`"
    for subject in ("workload/shop/tasks", f"task/{shop.task('tasks').id}"):
        assert adapt_nouns(shop.view, subject, message.format("task")) == message.format(noun)
    for subject in ("node/h1", "task/deleted", "cluster"):
        assert adapt_nouns(shop.view, subject, message.format("task")) == message.format("task")
