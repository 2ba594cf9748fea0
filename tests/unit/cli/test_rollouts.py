"""The commands around rollouts: what they print, what they ask for, and how they exit."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest
from click.testing import CliRunner, Result

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog
from cloudless.errors import NotFound
from cloudless.rpc.v1 import objects_pb2 as objects
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.unit.cli.rollouts_fixtures import first, rollout_of
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator() -> Iterator[FakeCoordinator]:
    made = FakeCoordinator()
    yield made
    made.stop()


def run(coordinator: FakeCoordinator, *words: str) -> Result:
    return CliRunner().invoke(cli, ["--coordinator", coordinator.address, "workload", *words])


@pytest.mark.usefixtures("_print_every_wait")
def test_apply_with_wait_reports_progress_and_succeeds(coordinator: FakeCoordinator, tmp_path: Any) -> None:
    manifest = tmp_path / "web.yaml"
    manifest.write_text("x")
    result = pb.ApplyResult(namespace="default", name="web", action="changed", generation=2)
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, pb.ApplyWorkloadResponse(results=[result]))
    steps = iter(
        [
            rollout_of("PROGRESSING", updated=1, active=4, ready=3),
            rollout_of("PAUSED", updated=1, active=4, reason="1 new tasks are well"),
            rollout_of("COMPLETED"),
        ]
    )
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    done = run(coordinator, "apply", "-f", str(manifest), "--wait")
    assert done.exit_code == 0
    assert "default/web: 3 of 3 ready, 1 updated, 3 old" in done.stderr
    assert "1 new tasks are well" in done.stderr
    assert "workload/web: 3 of 3 ready, 3 updated" in done.stderr


def test_of_several_workloads_each_is_waited_for_though_one_fails(coordinator: FakeCoordinator, tmp_path: Any) -> None:
    manifest = tmp_path / "all.yaml"
    manifest.write_text("x")
    results = [pb.ApplyResult(namespace="default", name=name, action="changed", generation=2) for name in ("a", "b")]
    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, pb.ApplyWorkloadResponse(results=results))
    ends = {"a": rollout_of("FAILED", reason="no progress for 9 s"), "b": rollout_of("COMPLETED")}
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda request: ends[request.name])
    done = run(coordinator, "apply", "-f", str(manifest), "--wait")
    assert done.exit_code == 10
    assert "workload/b: 3 of 3 ready" in done.stderr
    assert "no progress for 9 s" in done.stderr


@pytest.mark.parametrize(
    ("then", "words"),
    [
        (rollout_of("FAILED", reason="no progress for 9 s"), "no progress for 9 s"),
        (rollout_of("PROGRESSING", generation=3, rollback_of=2, reason="rolling back generation 2"), "rolling back"),
        (rollout_of("PROGRESSING", generation=3), "a newer change (generation 3) replaced it"),
    ],
)
def test_a_failed_rollout_is_reported_by_the_exit_code(
    coordinator: FakeCoordinator, then: pb.GetRolloutResponse, words: str
) -> None:
    steps = iter([rollout_of("PROGRESSING", updated=1), then])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    ended = run(coordinator, "rollout", "status", "web", "--wait")
    assert ended.exit_code == 10
    assert words in ended.stderr


@pytest.mark.parametrize("words", [("wait", "web"), ("wait", "web", "--for", "rolled-out")])
def test_the_first_deployment_counts_once_its_tasks_have_been_ready_for_a_while(
    coordinator: FakeCoordinator, words: tuple[str, ...]
) -> None:
    steps = iter([first(0), first(2), first(3)])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    assert run(coordinator, *words).exit_code == 0
    assert next(steps, None) is None


def test_the_first_deployment_of_a_program_that_crashes_has_failed(coordinator: FakeCoordinator) -> None:
    steps = iter([first(0), first(0, "restarted 5 times, exit code 3")])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    ended = run(coordinator, "wait", "web")
    assert ended.exit_code == 10
    assert "the tasks of workload default/web are crashing (restarted 5 times, exit code 3)" in ended.stderr


def test_an_update_that_only_crashes_has_failed_before_the_leader_rolls_it_back(coordinator: FakeCoordinator) -> None:
    crashing = rollout_of("PROGRESSING", updated=1, active=4)
    crashing.crashing, crashing.rollback_in_s = "restarted 5 times, exit code 3", 570
    for words in (("wait", "web"), ("rollout", "status", "web", "--wait"), ("restart", "web", "--wait")):
        steps = iter([rollout_of("PROGRESSING", updated=1, active=4), crashing])
        coordinator.answer(rpc_catalog.UPDATE_ROLLOUT, pb.UpdateRolloutResponse())
        coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _, steps=steps: next(steps))
        ended = run(coordinator, *words)
        assert ended.exit_code == 10
        assert (
            "restarted 5 times, exit code 3); the workload will be rolled back automatically in 9m30s unless the "
            "tasks recover" in ended.stderr
        )


def test_a_coordinator_of_before_does_not_say_how_long_tasks_have_been_ready(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.GET_ROLLOUT, first(None))
    assert run(coordinator, "wait", "web").exit_code == 0


@pytest.mark.usefixtures("_print_every_wait")
def test_waiting_reports_what_blocks_the_rollout(coordinator: FakeCoordinator) -> None:
    held_up = rollout_of("PROGRESSING", updated=0)
    held_up.hindrances.append("1 task has no node: there is no node")
    steps = iter([rollout_of("PROGRESSING", updated=0), held_up, rollout_of("COMPLETED"), rollout_of("COMPLETED")])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    done = run(coordinator, "rollout", "status", "web", "--wait")
    assert done.stderr.splitlines() == [
        "waiting: default/web: 3 of 3 ready, 0 updated, 3 old",
        "waiting: default/web: 3 of 3 ready, 0 updated, 3 old; 1 task has no node: there is no node",
    ]


def test_a_wait_that_is_too_short_says_what_is_missing(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.GET_ROLLOUT, rollout_of("PROGRESSING", updated=1))
    coordinator.answer(rpc_catalog.EXPLAIN_WORKLOAD, pb.ExplainWorkloadResponse(verdict="waits for room"))
    ended = run(coordinator, "rollout", "status", "web", "--wait", "--wait-timeout", "0")
    assert ended.exit_code == 3
    assert "waits for room" in ended.stderr


def job(condition: str = "ON_FAILURE", **counts: Any) -> pb.GetRolloutResponse:
    """Return how a job of three tasks stands."""
    policy = objects.RestartPolicy(condition=objects.RestartCondition.Value(f"RESTART_CONDITION_{condition}"))
    record = objects.WorkloadRecord(namespace="default", name="web", spec=objects.WorkloadSpec(restart_policy=policy))
    return pb.GetRolloutResponse(workload=pb.Workload(record=record, summary=pb.WorkloadSummary(desired=3, **counts)))


@pytest.mark.usefixtures("_print_every_wait")
def test_a_job_can_be_waited_for_until_all_its_tasks_have_ended_well(coordinator: FakeCoordinator) -> None:
    steps = iter([job(active=2, running=2, completed=1), job(completed=3, state="COMPLETED")])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    done = run(coordinator, "wait", "web", "--for", "completed")
    assert done.exit_code == 0
    assert "waiting: default/web: 1 of 3 completed" in done.stderr
    assert "workload/web is completed: 3 of 3 completed" in done.stderr
    coordinator.answer(rpc_catalog.GET_ROLLOUT, job(failed=1, completed=2, state="FAILED"))
    failed = run(coordinator, "wait", "web", "--for", "completed")
    assert (failed.exit_code, "1 failed" in failed.stderr) == (10, True)
    coordinator.answer(rpc_catalog.GET_ROLLOUT, job(active=1, completed=2))
    assert run(coordinator, "wait", "web", "--for", "completed", "--wait-timeout", "0").exit_code == 3


def test_who_never_ends_is_not_waited_for_and_who_is_gone_need_not_be(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.GET_ROLLOUT, job("ALWAYS", active=3))
    never = run(coordinator, "wait", "web", "--for", "completed")
    assert never.exit_code == 2
    assert "restartPolicy.policy: the restart policy of a job must be ON_FAILURE or NEVER; with ALWAYS" in never.stderr
    coordinator.answer(rpc_catalog.GET_WORKLOAD, NotFound("workload default/web"))
    gone = run(coordinator, "wait", "web", "--for", "gone")
    assert (gone.exit_code, gone.stderr) == (0, "workload/web is gone\n")
    coordinator.answer(rpc_catalog.GET_ROLLOUT, rollout_of("COMPLETED"))
    assert "web is rolled out: 3 of 3 ready" in run(coordinator, "wait", "web").stderr


def test_a_permanently_failed_job_is_not_waited_for(coordinator: FakeCoordinator) -> None:
    failed = rollout_of(active=0, running=0, ready=0, updated=0, failed=3, state="FAILED")
    coordinator.answer(rpc_catalog.GET_ROLLOUT, failed)
    ended = run(coordinator, "rollout", "status", "web", "--wait")
    assert (ended.exit_code, "run `cloudless workload restart default/web` to try again" in ended.stderr) == (10, True)
    done = rollout_of(active=0, running=0, ready=0, updated=0, completed=3, state="COMPLETED")
    coordinator.answer(rpc_catalog.GET_ROLLOUT, done)
    assert run(coordinator, "rollout", "status", "web", "--wait").exit_code == 0


def test_status_says_phase_reason_and_counts(coordinator: FakeCoordinator) -> None:
    paused = rollout_of("PAUSED", reason="paused by ann")
    paused.waiting.extend(["rollout: paused by ann", "2 outdated tasks wait for their turn"])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, paused)
    shown = run(coordinator, "rollout", "status", "web")
    generation = paused.rollout.generation
    assert f"default/web: the rollout of generation {generation} has been in phase PAUSED" in shown.stdout
    assert shown.stdout.count("paused by ann") == 1
    assert "  2 outdated tasks wait for their turn" in shown.stdout
    assert "3 of 3 ready, 3 updated" in shown.stdout
    coordinator.answer(rpc_catalog.GET_ROLLOUT, rollout_of())
    assert "never updated" in run(coordinator, "rollout", "status", "web").stdout
    assert '"state": "RUNNING"' in run(coordinator, "rollout", "status", "web", "-o", "json").stdout


@pytest.mark.parametrize("order", ["pause", "resume", "promote", "undo"])
def test_orders_reach_the_coordinator(coordinator: FakeCoordinator, order: str) -> None:
    coordinator.answer(rpc_catalog.UPDATE_ROLLOUT, pb.UpdateRolloutResponse())
    coordinator.answer(rpc_catalog.GET_ROLLOUT, rollout_of("COMPLETED"))
    given = run(coordinator, "rollout", order, "team/web", *(["--to", "4"] if order == "undo" else []))
    assert given.exit_code == 0
    asked = coordinator.requests[0]
    assert (asked.namespace, asked.name) == ("team", "web")
    assert pb.RolloutAction.Name(asked.action) == f"ROLLOUT_ACTION_{order.upper()}"
    assert asked.to_generation == (4 if order == "undo" else 0)


def test_a_restart_reaches_the_coordinator(coordinator: FakeCoordinator) -> None:
    coordinator.answer(rpc_catalog.UPDATE_ROLLOUT, pb.UpdateRolloutResponse())
    assert run(coordinator, "restart", "team/web", "--request-id", "r1", "--no-wait").exit_code == 0
    asked = coordinator.requests[-1]
    assert (asked.namespace, asked.name, asked.options.request_id) == ("team", "web", "r1")
    assert asked.action == pb.ROLLOUT_ACTION_RESTART


def test_history_and_diff_show_newer_secrets(coordinator: FakeCoordinator) -> None:
    newer, older = "secret key: version 2", "secret key: version 1"
    found = [
        pb.Revision(generation=2, current=True, manifest="image: a\n", changes=[newer], versions=[newer]),
        pb.Revision(generation=1, manifest="image: a\n", versions=[older]),
    ]
    coordinator.answer(rpc_catalog.LIST_REVISIONS, pb.ListRevisionsResponse(revisions=found))
    assert newer in run(coordinator, "history", "web").stdout
    assert {f"-{older}", f"+{newer}"} <= set(run(coordinator, "diff", "web").stdout.splitlines())


def test_history_and_diff_show_what_was_before(coordinator: FakeCoordinator) -> None:
    found = [
        pb.Revision(generation=3, current=True, manifest="image: c\n"),
        pb.Revision(generation=2, manifest="image: b\n", reason="rolled back: no progress"),
        pb.Revision(generation=1, manifest="image: a\n"),
    ]
    coordinator.answer(rpc_catalog.LIST_REVISIONS, pb.ListRevisionsResponse(revisions=found))
    shown = run(coordinator, "history", "web")
    assert "rolled back: no progress" in shown.stdout
    assert run(coordinator, "history", "web", "-o", "name").stdout.split() == [f"revision/{n}" for n in (3, 2, 1)]
    assert {"-image: b", "+image: c"} <= set(run(coordinator, "diff", "web").stdout.splitlines())
    assert {"-image: a", "+image: b"} <= set(run(coordinator, "diff", "web", "--to", "2").stdout.splitlines())
    assert run(coordinator, "diff", "web", "--from", "9").exit_code == 4


@pytest.mark.usefixtures("_print_every_wait")
def test_the_coordinators_outcome_overrides_the_task_counts(coordinator: FakeCoordinator) -> None:
    pending, failed = rollout_of("COMPLETED"), rollout_of("COMPLETED")
    pending.outcome.CopyFrom(pb.RolloutOutcome(state="pending", message="a new kind of wait", generation=2))
    failed.outcome.CopyFrom(pb.RolloutOutcome(state="failed", message="a new failure", hint="a fix", generation=2))
    steps = iter([pending, failed])
    coordinator.answer(rpc_catalog.GET_ROLLOUT, lambda _: next(steps))
    result = run(coordinator, "wait", "web")
    assert result.exit_code == 10
    assert result.stderr == "waiting: default/web: a new kind of wait\nerror: a new failure\nhint: a fix\n"
    assert [request.generation for request in coordinator.requests] == [0, 2]


def stopping_rollout(**counts: Any) -> pb.GetRolloutResponse:
    response = rollout_of("COMPLETED", **counts)
    response.surplus = 1
    response.outcome.CopyFrom(pb.RolloutOutcome(state="pending", reason="stopping", message="stopping", generation=2))
    return response


@pytest.mark.parametrize(
    ("counts", "exit_code"),
    [
        pytest.param({}, 0, id="a replaced task has a long grace period"),
        pytest.param({"active": 4, "updated": 4}, 3, id="the leader has not stopped the surplus task"),
        pytest.param({"desired": 0, "active": 0, "ready": 0, "updated": 0}, 3, id="the workload is scaled to zero"),
    ],
)
def test_a_wait_does_not_time_out_only_because_a_replaced_task_is_stopping(
    coordinator: FakeCoordinator, counts: dict[str, int], exit_code: int
) -> None:
    coordinator.answer(rpc_catalog.GET_ROLLOUT, stopping_rollout(**counts))
    result = run(coordinator, "wait", "web", "--wait-timeout", "0.01")
    assert result.exit_code == exit_code
    assert ("warning: workload default/web is ready, but 1 old task is still" in result.stderr) == (exit_code == 0)
