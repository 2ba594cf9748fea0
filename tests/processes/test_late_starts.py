"""A container whose start hangs in Docker beyond the fence never runs its program."""

import asyncio
import socket
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial

import pytest
from docker import APIClient

from cloudless.adapters.docker import DockerExecutor
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.host.tmpfs_files import remove_files
from cloudless.adapters.watchdog import program
from cloudless.agent.tasks.executor_request_builder import build_request
from cloudless.core.model import ContainerSettings, ExecutorKind
from cloudless.errors import TemporaryError
from cloudless.settings import AgentSettings
from tests.docker_engine import IMAGE
from tests.processes.docker_executor_fixtures import Agent
from tests.processes.scripted_coordinator import build_task
from tests.waiting import DEADLINE_S

pytestmark = [pytest.mark.integration, pytest.mark.docker]


class Node:
    """An executor and a watchdog. The task connects to `listener` as soon as it runs."""

    def __init__(self, daemon, data_dir, listener):
        self.listener, self.id_files = listener, ContainerIdFiles(data_dir)
        self.agent = Agent(daemon, build=partial(self._build_executor, data_dir))
        self.watchdog = program.Watchdog(str(data_dir / "tasks"), "", "agent-1", str(self.id_files.directory))
        script = f"echo >>/starts; wc -l </starts | nc 127.0.0.1 {listener.getsockname()[1]}"
        task = build_task("db", "sh", "-c", script, executor=ExecutorKind.DOCKER, image=IMAGE)
        spec = replace(task.spec, container=ContainerSettings(host_network=True))
        self._task = replace(task, spec=spec, protected_volume_ids=("v1",))
        self._settings = AgentSettings(node_id="n1", data_dir=data_dir)

    def _build_executor(self, data_dir, engine, agent_id, **options):
        restarts = ContainerRestarts(engine, data_dir / "restarts")
        return DockerExecutor(engine, agent_id, id_files=self.id_files, restarts=restarts, **options)

    async def start(self, attempt, task_id="db"):
        request = build_request(replace(self._task, id=task_id), attempt, {}, self._settings)
        async with asyncio.timeout(DEADLINE_S):
            await self.agent.executor.start(replace(request, reuses_container=True, inherits_from=(task_id, "db")))

    async def run(self, attempt, task_id="db"):
        """Return the number of starts that the container's files show."""
        await self.start(attempt, task_id)
        self.listener.settimeout(DEADLINE_S)
        with closing(self.listener.accept()[0]) as connection:
            start_count = int(connection.recv(100))
        await self.agent.wait(task_id, attempt)
        return start_count

    def expire_fence(self):
        """Run only one tick of the watchdog, so that no later kill hides a start."""
        self.watchdog.replace_deadlines([{"task_id": "db", "executor": "docker", "stop_at_s": 0, "kill_at_s": 0}])
        self.watchdog.mark_expired(program.now_s())
        self.watchdog.stop_expired()

    def has_connected(self):
        self.listener.settimeout(1)
        with suppress(TimeoutError), closing(self.listener.accept()[0]):
            return True
        return False


@pytest.fixture
async def node(docker_daemon, tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as listener:
        node = Node(docker_daemon, tmp_path, listener)
        yield node
        await node.agent.end()
        remove_files(node.id_files.directory.parent)


@pytest.mark.parametrize("attempt", [1, 2], ids=["new container", "reused container"])
async def test_a_start_that_continues_after_the_fence_opens_no_connection(node, docker_daemon, monkeypatch, attempt):
    if attempt == 2:
        assert await node.run(1) == 1
    start = APIClient.start

    def start_with_hung_runtime(client, container):
        patch.undo()  # A rejected restart is followed by the start of a new container.
        with ThreadPoolExecutor(1) as pool, docker_daemon.runtime_frozen():
            response = pool.submit(start, client, container)
            assert not wait([response], timeout=1).done
            node.expire_fence()
        response.result()

    with monkeypatch.context() as patch, suppress(TemporaryError):
        patch.setattr(APIClient, "start", start_with_hung_runtime)
        await node.start(attempt)
    assert not node.has_connected()
    assert await node.run(attempt + 1) == attempt


async def test_a_task_inherits_the_files_of_a_container_that_the_fence_has_stopped(node):
    assert await node.run(1) == 1
    node.expire_fence()
    assert await node.run(1, "successor") == 2
    node.expire_fence()
    for task_id in ("db", "successor"):
        await node.agent.executor.remove(task_id)
    assert not list(node.id_files.directory.iterdir())


async def test_the_files_of_a_container_are_inherited_after_a_reboot(node):
    assert await node.run(1) == 1
    remove_files(node.id_files.directory.parent)
    assert await node.run(1, "successor") == 2
