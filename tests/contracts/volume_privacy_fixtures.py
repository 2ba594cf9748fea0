"""The setup that `test_volume_privacy` shares with other test modules."""

import asyncio
import os
import subprocess
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest

from cloudless.adapters.process import ProcessExecutor
from cloudless.agent.state.data_dir_lock import lock_data_dir
from cloudless.agent.state.volumes import VolumeStore, data_path
from cloudless.core.model import SecurityContext, TaskSpec, Volume
from cloudless.ports import LogQuery, StartRequest
from tests.unit.agent.volumes_fixtures import build
from tests.waiting import DEADLINE_S, until

SLOT = Volume(name="data", mount_path="/mnt", persistent=True)
CLAIM = replace(SLOT, claim="rows")
SERVER = "echo secret > /mnt/rows; chmod 777 /mnt; chmod 666 /mnt/rows; touch /mnt/ready; exec sleep 600"


class Node:
    """An agent's volume store and process executor. A task id is `<namespace>-<name>`."""

    def __init__(self, path):
        self.path, self.pids, self.executor = path, {}, None

    async def start_agent(self):
        if self.executor is not None:
            self.executor.close()
        self.executor = ProcessExecutor(self.path / "tasks", find_namespace=lambda task_id: task_id.split("-")[0])
        self.store = VolumeStore(self.path, lambda: None)
        await self.store.load("a1")

    def data(self, task_id, volume, volume_id):
        if volume.persistent:
            return data_path(self.path, volume_id, volume)
        return self.path / "tasks" / task_id / "volumes" / volume.name

    async def start(self, task_id, script, volume=None, volume_id="", security=None):
        kept = {}
        if volume is not None and volume.persistent:
            await self.store.open(build(volume=volume, volume_id=volume_id))
            kept = {volume.name: data_path(self.path, volume_id, volume)}
        spec = TaskSpec(
            command=("sh", "-c", script),
            volumes=(volume,) if volume else (),
            security_context=security or SecurityContext(run_as_non_root=True),
        )
        request = StartRequest(task_id=task_id, attempt=1, spec=spec, volumes=kept)
        self.pids[task_id] = (await self.executor.start(request)).pid

    async def serve(self, volume):
        await self.start("prod-db", SERVER, volume, "v1")
        data = self.data("prod-db", volume, "v1")
        await until((data / "ready").exists)
        return data

    async def run(self, task_id, script, volume=None, volume_id="", security=None):
        await self.start(task_id, f"exec 2>&1; {script}", volume, volume_id, security)
        async with asyncio.timeout(DEADLINE_S):
            await self.executor.wait(task_id, 1)
        return b"".join([chunk.data async for chunk in self.executor.read_logs(task_id, LogQuery())]).decode()


@pytest.fixture
async def node():
    with tempfile.TemporaryDirectory() as path:  # the parents of pytest's directories are closed to other users
        os.close(lock_data_dir(Path(path)))
        node = Node(Path(path))
        await node.start_agent()
        yield node
        for task_id in node.pids:
            await node.executor.stop(task_id, 1, grace_s=0)
            await node.executor.wait(task_id, 1)
            await node.executor.remove(task_id)
        node.executor.close()


def run_as(uid, script):
    # Not `subprocess.run(user=...)`: it forks, which can crash the child while gRPC has threads.
    command = ["setpriv", f"--reuid={uid}", f"--regid={uid}", "--clear-groups", "sh", "-c", f"exec 2>&1; {script}"]
    return subprocess.run(command, capture_output=True, text=True).stdout
