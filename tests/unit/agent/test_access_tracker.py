"""An agent's reports show whether a task has been ready, and whether users have accessed it."""

from contextlib import aclosing
from dataclasses import replace

import pytest

from cloudless.agent.api import containers
from cloudless.agent.api.exec import AgentExec
from cloudless.agent.tasks.access_tracker import AccessTracker
from cloudless.core.model import Instance, Port, Probe, ProbeKind, RestartPolicy, TaskState
from cloudless.core.model.task import NEVER_ACCESSED
from cloudless.core.tasks.state_machine import accept, observe, step
from cloudless.core.tasks.state_machine_types import (
    Accessed,
    BackoffOver,
    Exited,
    Moment,
    Probed,
    ProbePurpose,
    Report,
)
from cloudless.errors import Conflict, NotFound
from cloudless.rpc.v1 import exec_pb2 as pb
from tests.unit.agent.exec_fixtures import add_task, start, world  # noqa: F401
from tests.waiting import until

NOW = Moment(5.0, 5000)


@pytest.fixture
async def runner(world):  # noqa: F811
    world.runner.unassign_others({"web-0"})
    add_task(world, "db-0", ports=(Port(name="sql"),))
    return world.runner


def get_report(runner, task_id="db-0"):
    return next((report for report in runner.reporter.reports.all() if report.task_id == task_id), None)


async def wait_for_state(runner, state):
    await until(lambda: (report := get_report(runner)) and report.state is state)
    return get_report(runner)


async def send(*requests):
    for request in requests:
        yield request


async def test_each_exec_session_is_reported_and_leaves_a_new_mark(runner):
    reports = [await wait_for_state(runner, TaskState.RUNNING)]
    assert reports[0].access_mark == NEVER_ACCESSED
    for _ in range(2):
        async with aclosing(AgentExec("n1", runner).ExecTask(send(start("true", task_id="db-0")), None)) as responses:
            await anext(responses)
            await until(lambda: get_report(runner).access_mark == "")
        await until(lambda: get_report(runner).access_mark)
        reports.append(get_report(runner))
    assert len({report.access_mark for report in reports}) == 3
    assert reports[0].sequence < reports[1].sequence < reports[2].sequence


@pytest.mark.parametrize("dry_run", [False, True])
async def test_a_port_forward_counts_unless_it_is_a_dry_run(runner, dry_run):
    await wait_for_state(runner, TaskState.RUNNING)
    request = pb.ForwardPortRequest(start=pb.ForwardStart(task_id="db-0", port="sql", dry_run=dry_run))
    async with aclosing(AgentExec("n1", runner).ForwardPort(send(request), None)) as responses:
        if dry_run:
            await anext(responses)
        else:
            with pytest.raises(Conflict, match="does not accept connections"):
                await anext(responses)
    assert (runner.accesses.get_mark("db-0") == NEVER_ACCESSED) is dry_run


async def test_a_copy_is_marked_before_it_reaches_the_container(runner, monkeypatch):
    await wait_for_state(runner, TaskState.RUNNING)

    async def stat_path(*_, **__):
        raise NotFound(f"the mark is {runner.accesses.get_mark('db-0')!r}")

    monkeypatch.setattr(containers, "DockerExecutor", object)
    monkeypatch.setattr(runner.find_executor("db-0"), "engine", None, raising=False)
    monkeypatch.setattr(containers.archives, "stat_path", stat_path)
    request = pb.CopyTaskFilesRequest(start=pb.CopyStart(task_id="db-0", path="/data", upload=True))
    with pytest.raises(NotFound, match="the mark is ''"):
        await anext(containers.copy_files(runner, send(request)))
    assert runner.accesses.get_mark("db-0") not in ("", NEVER_ACCESSED)


async def test_the_final_report_covers_all_sessions(runner):
    await wait_for_state(runner, TaskState.RUNNING)
    with runner.accesses.track_session("db-0"):
        runner.stop("db-0", "stopped by the test")
        assert (await wait_for_state(runner, TaskState.STOPPED)).access_mark == ""
    with pytest.raises(NotFound, match="task db-0 is not running"):
        await anext(AgentExec("n1", runner).ExecTask(send(start("true", task_id="db-0")), None))


async def test_a_task_that_an_earlier_agent_process_may_have_accepted_has_an_opaque_mark(runner):
    await wait_for_state(runner, TaskState.RUNNING)
    first_mark = get_report(runner, "web-0").access_mark  # This task was in the first list of assignments.
    assert first_mark not in ("", NEVER_ACCESSED)
    await runner.recover(list(runner.tasks.values()), incarnation=2)
    for task_id in ("web-0", "db-0"):
        assert get_report(runner, task_id).access_mark not in ("", NEVER_ACCESSED, first_mark)


async def test_overlapping_sessions_mark_an_owner_and_its_sidecars_until_the_last_one_ends(runner):
    owner = runner.tasks["db-0"]
    sidecar = accept(replace(owner.desired, id="side-0", owner_task_id="db-0"))
    reported = []
    tracker = AccessTracker({**runner.tasks, "side-0": sidecar}, reported.append)
    with tracker.track_session("side-0"):
        with tracker.track_session("db-0"):
            pass
        assert [tracker.get_mark(task_id) for task_id in ("db-0", "side-0", "web-0")] == ["", "", NEVER_ACCESSED]
    assert sorted(reported) == ["db-0", "db-0", "side-0", "side-0"]


@pytest.mark.parametrize("state", [TaskState.STARTING, TaskState.RUNNING, TaskState.BACKOFF, TaskState.STOPPING])
async def test_an_access_is_reported_in_every_active_state(runner, state):
    task = replace(runner.tasks["db-0"], state=state)
    assert step(task, Accessed(), NOW) == (replace(task, sequence=task.sequence + 1), (Report(),))


async def test_was_ready_stays_set_in_later_attempts(runner):
    desired = runner.tasks["db-0"].desired
    probe = Probe(kind=ProbeKind.TCP, port="sql")
    spec = replace(desired.spec, readiness_probe=probe, restart_policy=RestartPolicy())
    task = replace(accept(replace(desired, spec=spec)), state=TaskState.RUNNING, attempt=1)
    events = (
        Probed(1, ProbePurpose.READINESS, False),
        Probed(1, ProbePurpose.READINESS, True),
        Exited(Instance(task_id="db-0", attempt=1, running=False, exit_code=1)),
        BackoffOver(1),
    )
    history = []
    for event in events:
        task, _ = step(task, event, NOW)
        history.append(observe(task, node_id="n1", host="").was_ready)
    assert (history, task.attempt, task.ready) == ([False, True, True, True], 2, False)


async def test_a_task_without_a_probe_was_not_ready_if_it_never_started(runner):
    assert not observe(accept(runner.tasks["db-0"].desired), node_id="n1", host="").was_ready
