"""The setup that `test_writer_guard` shares with other test modules."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace

from cloudless.agent.config import AgentLimits
from cloudless.agent.state.database_file_detection import Contents
from cloudless.agent.state.journal import _from_entry, _to_entry
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Desired, RestartPolicy, TaskState, Volume
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.harness.virtual_time import VirtualClock, eventually
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.task_starts_fixtures import NoDisk

CLAIM = Volume(name="data", mount_path="/data", persistent=True, claim="pgdata")
LONG_S = 300
"""Virtual seconds after which every timer of the guard has expired."""


class Executor(FakeExecutor):
    async def find_image_command(self, spec):
        return ("docker-entrypoint.sh", "postgres") if spec.image.startswith("postgres") else ()

    async def start(self, request):
        return await super().start(
            replace(request, spec=replace(request.spec, command=request.spec.command or ("run",)))
        )


class Journal(NoDisk):
    async def delete(self, task_id):
        return


class Node:
    """An agent with one claim. `databases` is the content of the claim."""

    def __init__(self, databases):
        self.databases, self.is_restricted = databases, False
        self.machine = FakeMachine(VirtualClock())
        self.runner = None

    async def inspect(self, volume_id, sub_path):
        return Contents(not self.databases and not self.is_restricted, self.databases, self.is_restricted)

    async def boot(self):
        """Start the agent, with the journal of the previous agent process if there was one."""
        journal = [_from_entry(task.id, _to_entry(task)) for task in self.runner.tasks.values()] if self.runner else []
        settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
        executors = {"process": Executor(self.machine)}
        self.runner = TaskComponents(
            settings, AgentLimits(), executors, Journal(), ReportBuffer(), VirtualClock(), inspect_claim=self.inspect
        ).runner
        await self.runner.recover(reversed(journal), incarnation=1)
        self.loop = asyncio.create_task(self.runner.run())

    def leave(self):
        self.runner.detach()
        if not self.loop.cancel():
            self.loop.result()

    def assign(self, task_id, workload="pg", slot=0, generation=1, mount=CLAIM, **spec):
        spec = {"volumes": (mount,), "restart_policy": RestartPolicy(backoff_s=30.0), **spec}
        desired = replace(
            build_task(task_id, **spec),
            workload=workload,
            slot=slot,
            task_generation=generation,
            volume_ids={"data": "v1"},
            created_at_ms=len(self.runner.tasks),
        )
        self.runner.assign(desired)

    async def start(self, task_id, **options):
        self.assign(task_id, **options)
        await eventually(lambda: task_id in self.running)

    async def block(self, task_id, **options):
        self.assign(task_id, **options)
        await eventually(lambda: "not started" in self.message(task_id))

    async def stop(self, task_id):
        self.runner.assign(replace(self.runner.tasks[task_id].desired, desired=Desired.STOPPED))
        await eventually(lambda: self.runner.tasks[task_id].state is TaskState.STOPPED)
        self.runner.unassign(task_id)

    def message(self, task_id):
        return self.runner.tasks[task_id].message

    @property
    def running(self):
        return {task.id for task in self.runner.tasks.values() if task.state is TaskState.RUNNING}

    @property
    def started(self):
        return {task_id for task_id, _ in self.machine.attempts}


@asynccontextmanager
async def open_node(*databases):
    node = Node(databases)
    await node.boot()
    try:
        yield node
    finally:
        node.leave()
