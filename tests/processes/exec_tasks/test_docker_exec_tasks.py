"""Run tasks inside the container of another task, on a real Docker engine."""

import asyncio
from contextlib import aclosing
from functools import partial

import pytest

from cloudless.adapters.docker.exec_session import DockerExecution
from cloudless.agent.tasks.exec_tasks import supervisor
from cloudless.agent.tasks.exec_tasks.executor import ExecTaskExecutor
from cloudless.core.model import ContainerSettings, SecurityContext, SidecarOf, TaskSpec
from cloudless.ports import ExecRequest, StartRequest
from tests.processes.docker_executor_fixtures import Agent

pytestmark = [pytest.mark.integration, pytest.mark.docker]

AWAIT_RELEASE = "echo ready; until [ -e /release ]; do sleep 0.05; done"


@pytest.fixture
async def agent(docker_daemon, tmp_path, monkeypatch):
    monkeypatch.setattr(supervisor, "POLL_S", 0.05)
    agent = Agent(docker_daemon, build=partial(ExecTaskExecutor, exec_tasks_dir=tmp_path / "exec-tasks"))
    await agent.start(env={"A": "1"})
    yield agent
    await agent.end()


async def start(agent, script, task_id="job", **fields):
    container = ContainerSettings(sidecar_of=SidecarOf(workload="web", exec=True))
    spec = TaskSpec(**{"image": "unused", "command": ("sh", "-c", script), "container": container, **fields})
    request = StartRequest(task_id=task_id, attempt=1, spec=spec, owner=("t1", 1))
    await agent.executor.prepare(request)
    await agent.executor.start(request)


async def run(agent, script, **fields):
    await start(agent, script, "other", **fields)
    result = (await agent.wait("other")).exit_code, await agent.text("other")
    await agent.executor.remove("other")
    return result


async def restart(agent):
    await agent.end()
    agent.begin()
    return {instance.task_id: instance for instance in await agent.executor.adopt()}


async def test_a_command_has_the_files_and_variables_of_the_container(agent, tmp_path):
    assert await run(agent, "echo created > /file; chmod 644 /file") == (0, "")
    fields = {"env": {"B": "2"}, "working_dir": "/bin", "security_context": SecurityContext(run_as_user=7)}
    assert await run(agent, "cat /file; echo $A $B $PWD $(id -u) >&2; exit 3", **fields) == (3, "created\n1 2 /bin 7\n")
    exit_code, output = await run(agent, "", command=("missing",))
    assert exit_code in (126, 127)
    assert "missing" in output
    assert not list((tmp_path / "exec-tasks").iterdir())


async def test_a_command_runs_once_across_agent_restarts(agent):
    script = f"echo once >> /count; {AWAIT_RELEASE}; exit 5"
    await start(agent, script)
    await agent.until_printed("ready", "job")
    assert (await restart(agent))["job"].running
    await start(agent, script)
    assert await run(agent, "cat /count; echo > /release") == (0, "once\n")
    assert (await agent.wait("job")).exit_code == (await restart(agent))["job"].exit_code == 5
    assert (await agent.text("job")).startswith("ready\ncloudless: the agent has restarted")


async def test_a_command_that_prints_after_an_agent_restart_finishes_its_work(agent):
    await start(
        agent, f"{AWAIT_RELEASE}; set -e; for i in 1 2 3; do head -c 2000000 /dev/zero; done; echo done > /file"
    )
    await restart(agent)
    await run(agent, "echo > /release")
    ended = await agent.wait("job")
    assert ended.exit_code == 0 or "the result is unknown" in ended.message
    assert await run(agent, "cat /file") == (0, "done\n")


async def test_a_crash_during_the_start_has_an_unknown_result(agent, monkeypatch):
    async def crash(execution):
        raise asyncio.CancelledError

    with monkeypatch.context() as patch:
        patch.setattr(DockerExecution, "start", crash)
        with pytest.raises(asyncio.CancelledError):
            await start(agent, "exit 0")
    monkeypatch.setattr(supervisor, "START_TIMEOUT_S", 0)
    await restart(agent)
    await start(agent, "exit 0")
    ended = await agent.wait("job")
    assert (ended.exit_code, ended.message.partition(",")[0]) == (-1, "the result is unknown")


async def test_a_stop_kills_only_the_command(agent):
    await start(agent, f"trap '' TERM; exec env -i /bin/sh -c '{AWAIT_RELEASE}'")
    await agent.until_printed("ready", "job")
    await restart(agent)
    await agent.executor.stop("job", 1, grace_s=0)
    assert (await agent.wait("job")).exit_code == 137
    assert agent.states() == {"cloudless-t1-1": "running"}


async def test_a_command_fails_with_its_container(agent):
    await start(agent, AWAIT_RELEASE)
    await agent.executor.stop("t1", 1, grace_s=0)
    assert (await agent.wait("job")).exit_code != 0


@pytest.mark.slow
async def test_a_slow_reader_receives_the_end_of_the_output(agent):
    """The output is at risk only if the command exits while Docker's buffers are full, so several sizes are tried."""

    async def read_late(size):
        owner = StartRequest(task_id="t1", attempt=1, spec=TaskSpec())
        request = ExecRequest(attempt=owner, command=("head", "-c", str(size), "/dev/zero"))
        async with agent.executor.exec(request) as execution, aclosing(execution.output()) as chunks:
            first = await anext(chunks)
            await asyncio.sleep(8)
            return len(first.data) + sum([len(chunk.data) async for chunk in chunks])

    sizes = list(range(1_100_000, 2_700_000, 50_000))
    assert await asyncio.gather(*map(read_late, sizes)) == sizes
