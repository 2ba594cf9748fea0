"""A task restarts in its previous container, on a real Docker engine."""

import asyncio
from contextlib import closing
from pathlib import Path

import pytest

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.docker.container_addresses import find_addresses
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.core.model import TaskSpec
from cloudless.ports import StartRequest
from tests.docker_engine import IMAGE
from tests.processes.docker_executor_fixtures import Agent

pytestmark = [pytest.mark.integration, pytest.mark.docker]

COUNT = "echo >>/tmp/starts; n=$(wc -l </tmp/starts); echo start $n; echo end $n; exit $n"


class RestartingAgent(Agent):
    def __init__(self, daemon, directory):
        self.directory, self.reserve_bytes, self.warnings = directory, 0, []
        super().__init__(daemon, build=self._build)

    def _build(self, engine, agent_id, **options):
        return DockerExecutor(
            engine,
            agent_id,
            restarts=ContainerRestarts(engine, self.directory),
            disk_reserve_bytes=self.reserve_bytes,
            add_warning=lambda _, text: self.warnings.append(text),
            **options,
        )

    async def reboot(self):
        await self.end()
        self.begin()
        return await self.executor.adopt()

    async def launch(self, attempt, script=COUNT, **fields):
        spec = TaskSpec(image=IMAGE, command=("sh", "-c", script))
        fields |= {"inherits_from": ("t1",), "reuses_container": True}
        request = StartRequest(task_id="t1", attempt=attempt, spec=spec, **fields)
        await self.executor.prepare(request)
        return await self.executor.start(request)

    async def run(self, attempt, script=COUNT, **fields):
        await self.launch(attempt, script, **fields)
        return await self.wait(attempt=attempt)

    async def output(self, **query):
        return b"".join(chunk.data for chunk in await self.read(**query)).decode()


@pytest.fixture
async def agent(docker_daemon, tmp_path):
    agent = RestartingAgent(docker_daemon, tmp_path / "restarts")
    yield agent
    await agent.end()


async def test_the_attempts_of_one_container_have_their_own_results_and_logs(agent):
    results = [await agent.run(attempt) for attempt in (1, 2, 3)]
    assert [(result.attempt, result.exit_code) for result in results] == [(1, 1), (2, 2), (3, 3)]
    assert agent.states() == {"cloudless-t1-3": "exited"}
    assert {result.hostname for result in results} == {agent.daemon.containers()[0]["Id"][:12]}
    assert [(instance.attempt, instance.exit_code) for instance in await agent.reboot()] == [(3, 3)]
    assert (await agent.run(3)).exit_code == 3, "a repeated request starts nothing"
    assert await agent.output() == "start 3\nend 3\n"
    assert await agent.output(attempt=1) == "start 1\nend 1\n"
    assert await agent.output(previous=True, tail_lines=1) == "end 2\n"
    assert await agent.output(attempt=2, follow=True) == "start 2\nend 2\nstart 3\nend 3\n"
    await agent.executor.remove("t1")
    assert (agent.states(), list(agent.directory.iterdir())) == ({}, [])


@pytest.mark.parametrize("next_attempt", [2, 3])
@pytest.mark.parametrize("env", [{}, {"CHANGED": "1"}], ids=["same", "changed"])
async def test_an_agent_crash_between_the_rename_and_the_start_loses_nothing(agent, monkeypatch, next_attempt, env):
    def crash(*_):
        raise RuntimeError("the agent has crashed")

    await agent.run(1)
    with monkeypatch.context() as patch:
        patch.setattr("docker.APIClient.start", crash)
        with pytest.raises(RuntimeError):
            await agent.launch(2)
    assert agent.states() == {"cloudless-t1-2": "exited"}
    assert await agent.reboot() == ()
    assert (await agent.run(next_attempt, env=env)).exit_code == 2


async def test_a_restart_that_took_effect_late_is_stopped_and_keeps_its_files(agent):
    script = "echo >>/tmp/starts; n=$(wc -l </tmp/starts); echo start $n; [ $n = 2 ] && sleep 600; exit $n"
    await agent.run(1, script)
    await agent.launch(2, script)
    await agent.until_printed("start 2")
    assert list(await find_addresses(agent.engine, agent.agent_id)) == ["t1/2"]
    assert (await agent.run(3, script)).exit_code == 3


async def test_a_torn_log_leads_to_a_new_container_with_the_same_files_and_host_name(agent):
    first = await agent.run(1)
    with closing(agent.daemon.client()) as client:
        log = Path(client.inspect_container("cloudless-t1-1")["LogPath"])
    await asyncio.to_thread(log.write_bytes, b'{"log":"sta\0\0\0')
    second = await agent.run(2, hostname=first.hostname)
    assert (second.hostname, await agent.output()) == (first.hostname, "start 2\nend 2\n")


async def test_on_a_full_disk_a_restart_keeps_the_files_and_a_copy_is_skipped(agent):
    script = f"head -c 3145728 /dev/zero >/tmp/cache; {COUNT}"
    agent.reserve_bytes = 1 << 50
    await agent.reboot()
    await agent.run(1, script)
    assert ((await agent.run(2, script)).exit_code, agent.warnings) == (2, [])
    assert (await agent.run(3, script, env={"CHANGED": "1"})).exit_code == 1
    (warning,) = agent.warnings
    assert "(volumes are not affected): they take 3.1 MB" in warning
