"""What containers see of claims and folders: an agent's volumes and mounts, on an engine of the tests' own."""

import asyncio
import os
from dataclasses import replace

import pytest

from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.executor_request_builder import build_request
from cloudless.agent.tasks.folder_downloads import TaskFolders
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.core.model import ExecutorKind, TaskDesired, TaskSpec, Volume
from cloudless.errors import PermanentError, TemporaryError
from cloudless.settings import AgentSettings
from tests.docker_engine import IMAGE
from tests.processes.docker_executor_fixtures import SLEEP, Agent
from tests.unit.agent.folder_sync_fixtures import CONTENTS, index_of
from tests.waiting import DEADLINE_S

pytestmark = [pytest.mark.integration, pytest.mark.docker]


class Node:
    """Starts tasks as an agent does. `pushed` are the files of folders, by digest."""

    def __init__(self, agent, data_dir):
        self.agent = agent
        self.settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=data_dir)
        self.pushed = {}
        self.tasks = {}
        self.volumes = VolumeStore(data_dir, lambda: None)
        self.mounts = TaskMounts(data_dir, TaskFolders(data_dir, self, self.tasks.values))

    async def ensure(self, namespace, digest, say):
        return index_of(self.pushed[digest])

    def read_blob(self, blob):
        yield CONTENTS[blob.sha256]

    async def start(self, task_id, script, *volumes, since_ms=1):
        spec = TaskSpec(executor=ExecutorKind.DOCKER, image=IMAGE, command=("sh", "-c", script), volumes=volumes)
        desired = self.tasks[task_id] = TaskDesired(
            id=task_id,
            namespace="shop",
            workload=task_id.partition("-")[0],
            workload_uid="u",
            task_generation=1,
            slot=0,
            node_id="n1",
            spec=spec,
            volume_ids={one.name: one.claim or one.name for one in volumes if one.persistent},
            folder_times_ms={one.name: since_ms for one in volumes},
        )
        async with asyncio.timeout(DEADLINE_S):
            await self.mounts.folders.obtain(desired, lambda words: None)
            await self.volumes.open(desired)
            async with self.mounts.add_to(build_request(desired, 1, {}, self.settings), desired) as request:
                await self.agent.executor.prepare(request)
                await self.agent.executor.start(request)

    async def run(self, task_id, script, *volumes, **more):
        await self.start(task_id, script, *volumes, **more)
        await self.agent.wait(task_id)
        return (await self.agent.text(task_id)).split()


@pytest.fixture
async def node(docker_daemon, tmp_path):
    agent = Agent(docker_daemon)
    yield Node(agent, tmp_path)
    await agent.end()


def claim(mount_path, **more):
    return Volume(name=mount_path.replace("/", "x"), mount_path=mount_path, persistent=True, claim="files", **more)


async def test_an_empty_claim_takes_the_files_of_the_first_image_that_has_some(node):
    await node.start(
        "web-1", "until [ -e /static/busybox ]; do sleep 0.1; done; echo seen; sleep 600", claim("/static")
    )
    await node.run("app-1", "true", claim("/bin"))
    await node.agent.until_printed("seen", "web-1")
    with pytest.raises(TemporaryError, match="task web-1 is still using it"):
        await node.start("web-2", SLEEP, claim("/static"))
    assert await node.run("web-3", "touch /static/x 2>&- || echo closed", claim("/static", read_only=True)) == [
        "closed"
    ]


async def test_a_part_of_a_claim_is_never_outside_of_it(node, tmp_path):
    await node.run("app-1", f"mkdir /v/d; echo 1 > /v/d/f; ln -s d /v/near; ln -s {tmp_path} /v/far", claim("/v"))
    parts = claim("/file", sub_path="near/f"), claim("/new", sub_path="d/new")
    assert await node.run("web-1", "cat /file; touch /new/2; ls /new", *parts) == ["1", "2"]
    with pytest.raises(PermanentError, match="points outside the volume"):
        await node.start("web-2", SLEEP, claim("/v", sub_path="far"))
    for desired in node.tasks.values():
        await node.mounts.forget(desired)
    assert not os.listdir(tmp_path / "volume-mounts")


async def test_volumes_are_mounted_within_a_folder_that_is_only_read(node, tmp_path):
    node.pushed = {"v1": {"main": "1\n"}, "v2": {"conf": "2\n"}}
    app = Volume(name="app", mount_path="/app", folder="app", folder_digest="v1", read_only=True)
    conf = replace(app, name="conf", mount_path="/app/etc/conf", folder_digest="v2", sub_path="conf")
    modules = Volume(name="modules", mount_path="/app/modules", persistent=True)
    script = "cat /app/main /app/etc/conf; touch /app/modules/3; ls /app/modules; touch /app/x 2>&- || echo closed"
    assert await node.run("web-1", script, modules, conf, app) == ["1", "2", "3", "closed"]
    await node.mounts.folders.sweep()
    assert len(os.listdir(tmp_path / "folders")) == 2
    node.tasks.clear()
    await node.mounts.folders.sweep()
    assert not os.listdir(tmp_path / "folders")


async def test_a_claim_follows_its_folder_under_the_eyes_of_a_running_task(node):
    node.pushed = {"v1": {"conf": "one\n", "own": "1\n"}, "v2": {"conf": "two\n", "own": "2\n"}}
    old, new = (claim("/app", folder="app", folder_digest=digest) for digest in node.pushed)
    watch = "until grep two /conf; do sleep 0.1; done"
    await node.start("watcher-1", watch, replace(old, mount_path="/conf", sub_path="conf"))
    await node.run("app-1", "echo mine > /app/own", old)
    assert await node.run("app-2", "cat /app/*", new, since_ms=2) == ["two", "mine"]
    warning = node.mounts.warnings["app-2"]
    assert (
        f"keeps its own version of these files instead of the version in the pushed folder {new.folder}: own" in warning
    )
    await node.agent.until_printed("two", "watcher-1")
    node.pushed.clear()  # neither of these needs an artifact
    assert await node.run("worker-1", "ls -A /app; cat /app/conf", old) == ["conf", "own", "two"]
    assert await node.run("app-3", "cat /app/conf", new, since_ms=2) == ["two"]
