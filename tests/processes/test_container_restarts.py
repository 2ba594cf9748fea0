"""A task restarts in its previous container, or passes its files on to a new one, on a real Docker engine."""

import asyncio
import re
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from urllib.parse import unquote

import pytest
import requests

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.docker.container_addresses import find_addresses
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.core.model import TaskSpec, Volume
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
    assert re.search(r"\(volumes are not affected\): they take 3\.[12] MB", warning)  # Docker may count directories.


WRITER = """
if [ -e /srv/app/last ]; then
  cd /srv/app; stat -c '%n %F %a %u:%g %h' . file hard link pipe; cat link last /settings /data/row; ls /bin/vi; exit
fi
mkdir -p /srv/app; cd /srv/app; echo content >file; ln file hard; ln -s file link; mkfifo -m 600 pipe
chown 7:8 . file; chmod 4750 file; chmod 700 .; rm /bin/vi; echo row >/data/row
trap 'echo written at the exit >last; exit' TERM; echo ready; sleep 600 & wait
"""
IDLE = "trap exit TERM; echo ready; sleep 600 & wait"
CREATE, START = "POST /containers/create?name=cloudless-t2-1", "POST /containers/cloudless-t2-1/start"
UPLOAD = "PUT /containers/cloudless-t2-1/archive?path=/"


async def replace_task(agent, monkeypatch, request, *, reboots=False):
    """Replace task t1 with t2. Return the requests between the exit and the start, except for the JSON queries."""
    await agent.executor.start(request)
    await agent.until_printed("ready")
    await agent.executor.stop("t1", 1, grace_s=30)
    await agent.wait()
    if reboots:
        await agent.reboot()
    sent, send = [], requests.Session.send

    def record(session, prepared, **options):
        path = re.sub("[0-9a-f]{64}", "OLD", unquote(re.sub(r"^/v[\d.]+", "", prepared.path_url)))
        if path.startswith("/containers/"):
            sent.append(f"{prepared.method} {path}")
        return send(session, prepared, **options)

    with monkeypatch.context() as patch:
        patch.setattr(requests.Session, "send", record)
        await agent.executor.start(replace(request, task_id="t2", inherits_from=("t2", "t1")))
    return sent


def build_request(script, **fields):
    return StartRequest(task_id="t1", attempt=1, spec=TaskSpec(image=IMAGE, command=("sh", "-c", script), **fields))


@pytest.mark.parametrize("reboots", [False, True], ids=["from-the-host", "through-docker"])
async def test_a_successor_gets_every_file_up_to_the_exit_and_its_mounts_stay_intact(
    agent, monkeypatch, tmp_path, reboots
):
    settings, data = tmp_path / "settings", tmp_path / "data"
    settings.write_text("settings\n")
    data.mkdir(mode=0o711)
    mounts = [Volume(name=path.name, host_path=str(path), mount_path=f"/{path.name}") for path in (settings, data)]
    log_size = len((agent.daemon.root / "dockerd.log").read_text())
    request = build_request(WRITER, init=True, volumes=tuple(mounts))
    sent = await replace_task(agent, monkeypatch, request, reboots=reboots)
    await agent.wait("t2")
    assert (await agent.text("t2")).splitlines() == [
        ". directory 700 7:8 2",
        "file regular file 4750 7:8 2",
        "hard regular file 4750 7:8 2",
        "link symbolic link 777 0:0 1",
        "pipe fifo 600 0:0 1",
        "content",
        "written at the exit",
        "settings",
        "row",
        "/bin/vi",
    ]
    assert (data.stat().st_mode & 0o777, agent.warnings) == (0o711, [])
    assert [line for line in sent if "sbin" in line] == []
    if not reboots:
        assert sent == [CREATE, UPLOAD, START]
        assert "Handler for" not in (agent.daemon.root / "dockerd.log").read_text()[log_size:]


async def test_a_successor_without_files_to_keep_is_only_created_and_started(agent, monkeypatch, tmp_path):
    claim = tmp_path / "claim"
    claim.mkdir()
    with closing(agent.daemon.client()) as client:
        digest = client.inspect_image(IMAGE)["Id"]
    monkeypatch.setattr(agent.executor, "_get_local_image", lambda spec: IMAGE)
    volume = Volume(name="data", mount_path="/data", persistent=True, claim="data")
    request = replace(build_request(IDLE, volumes=(volume,), image_digest=digest), volumes={"data": claim})
    assert await replace_task(agent, monkeypatch, request) == [CREATE, START]
