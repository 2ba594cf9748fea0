"""The setup that `test_volumes` shares with other test modules."""

from dataclasses import replace

from cloudless.agent.config import AgentLimits
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import Volume
from cloudless.settings import AgentSettings
from tests.harness.fake_executor import FakeExecutor
from tests.harness.virtual_time import VirtualClock
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.agent.task_starts_fixtures import NoDisk

DATA = Volume(name="data", mount_path="/data", persistent=True)


def build(task_id="t1", volume=DATA, volume_id="v1", **spec):
    return replace(build_task(task_id, volumes=(volume,), **spec), volume_ids={"data": volume_id}, agent_id="a1")


def build_components(machine, **parts):
    settings = AgentSettings(node_id="n1", advertise_address="127.0.0.1:1")
    return TaskComponents(
        settings, AgentLimits(), {"process": FakeExecutor(machine)}, NoDisk(), ReportBuffer(), VirtualClock(), **parts
    )


def build_runner(machine, **parts):
    return build_components(machine, **parts).runner
