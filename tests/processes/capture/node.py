"""A task runner with real executors in the test's process, and the backup components on top of it."""

import asyncio
import shutil
import subprocess
from contextlib import asynccontextmanager, contextmanager

import pytest

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.process import ProcessExecutor
from cloudless.agent.backups.capture import VolumeCapture
from cloudless.agent.backups.command_runner import CommandRequest, CommandRunner
from cloudless.agent.backups.crash_recovery import FREEZE_JOURNAL
from cloudless.agent.backups.dump_command import run_dump
from cloudless.agent.backups.writers import VolumeWriters
from cloudless.agent.config import AgentLimits
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import ExecutorKind, TaskState, Volume
from cloudless.settings import AgentSettings
from tests.docker_engine import IMAGE
from tests.processes.scripted_coordinator import build_task
from tests.waiting import DEADLINE_S, until

DATA = Volume(name="data", mount_path="/mnt", persistent=True, shared=True)


class Node:
    """Runs containers if `daemon` is set, and processes otherwise. A volume's ID is the name of its mount."""

    def __init__(self, data_dir, daemon):
        self.data_dir, self.daemon = data_dir, daemon
        self.executor = DockerExecutor(Engine(daemon.host), "a1") if daemon else ProcessExecutor(data_dir / "tasks")
        self.volumes = VolumeStore(data_dir, lambda: None)
        self.journal = Journal(data_dir, threads_max=2)
        settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1", data_dir=data_dir)
        executors = {self.executor.name: self.executor}
        self.runner = TaskComponents(
            settings, AgentLimits(), executors, self.journal, ReportBuffer(), SystemClock(), volumes=self.volumes
        ).runner
        self.capture = VolumeCapture(data_dir, 0, self.volumes, self.runner)
        self.data = volume_path(data_dir, "data")

    def build(self, script="sleep 3600", task_id="t1", volumes=(DATA,), **fields):
        container = {"executor": ExecutorKind.DOCKER, "image": IMAGE} if self.daemon else {}
        fields = {"stop_grace_s": 0.0, "agent_id": "a1", **container, **fields}
        ids = {volume.name: volume.name for volume in volumes if volume.persistent}
        return build_task(task_id, "sh", "-c", script, volumes=volumes, volume_ids=ids, **fields)

    async def start(self, *arguments, **fields):
        desired = self.build(*arguments, **fields)
        self.runner.assign(desired)
        await until(lambda: self.runner.tasks[desired.id].state not in (TaskState.ACCEPTED, TaskState.STARTING))
        assert self.runner.tasks[desired.id].state is TaskState.RUNNING, self.runner.tasks[desired.id].message
        return desired

    async def run_frozen(self, operation, timeout_s=DEADLINE_S):
        writers = VolumeWriters(self.runner, self.volumes.volumes)
        return await writers.run_frozen(operation, timeout_s, self.data_dir / FREEZE_JOURNAL)

    async def run_command(self, script, directory, spec=None, volume_name="web.data", **fields):
        spec = spec or self.build().spec
        request = CommandRequest("default", volume_name, spec, ("sh", "-c", script), directory, **fields)
        return await CommandRunner(self.data_dir, 0, self.runner).run(request)

    async def dump(self, script, timeout_s=DEADLINE_S, workload=""):
        """Return the output of a dump command."""
        output = bytearray()

        async def write(data):
            output.extend(data)

        async with self.capture.open_dump_source("data", workload) as (target, _, _):
            await run_dump(target, ("sh", "-c", script), timeout_s, write)
        return bytes(output)

    def list_staging(self):
        return list((self.data_dir / "volumes").glob(".*"))


@asynccontextmanager
async def running_node(data_dir, daemon=None):
    data_dir.mkdir()
    node = Node(data_dir, daemon)
    await node.journal.load()
    await node.volumes.load("a1")
    await node.runner.recover((), incarnation=1)
    loops = [asyncio.create_task(part.run()) for part in (node.runner, *([node.executor] if daemon else []))]
    try:
        yield node
    finally:
        node.runner.unassign_others(set())
        await until(lambda: not node.runner.tasks)
        node.runner.detach()
        for loop in loops:
            loop.cancel()
        await asyncio.gather(*loops, return_exceptions=True)
        node.executor.close()
        node.journal.close()


@contextmanager
def mounted_filesystem(directory, kind, size_mb):
    """Mount a new file system in a loop file, and yield its mount point."""
    if shutil.which(f"mkfs.{kind}") is None:
        pytest.skip(f"needs mkfs.{kind}")
    image, mount_point = directory / "disk.img", directory / "disk"
    mount_point.mkdir()
    for command in (("truncate", f"-s{size_mb}M"), (f"mkfs.{kind}", "-q")):
        subprocess.run([*command, image], check=True, capture_output=True)
    subprocess.run(["mount", "-o", "loop", image, mount_point], check=True)
    try:
        yield mount_point
    finally:
        subprocess.run(["umount", "--lazy", mount_point], check=True)
        image.unlink()
