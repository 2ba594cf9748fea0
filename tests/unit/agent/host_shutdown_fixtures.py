"""The setup that `test_host_shutdown` shares with other test modules."""

import asyncio

import pytest

from cloudless.agent.config import AgentLimits
from cloudless.agent.coordinators.service_map_receiver import MapUpdates
from cloudless.agent.host_shutdown import HostShutdown
from cloudless.agent.network.service_network import ServiceNetwork
from cloudless.agent.tasks.components import TaskComponents
from cloudless.agent.tasks.report_buffer import ReportBuffer
from cloudless.core.model import ExecutorKind, Route, TaskState
from cloudless.core.network.map.service_map_entries import NODES, SETTINGS, MapEntry, service_key
from cloudless.core.network.map.task_entries import build_task_entry
from cloudless.core.network.service_map import MappedNode, MappedService, ServiceMap
from cloudless.rpc.service_map_entries import encode_entry
from cloudless.rpc.v1 import service_map_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import CoordinatorMessage
from cloudless.settings import AgentSettings
from tests.harness.builders import build_task_template
from tests.harness.fake_executor import FakeExecutor
from tests.harness.virtual_time import VirtualClock
from tests.unit.service_records import HOST, PORTS, desired

CLOCK = VirtualClock()


@pytest.fixture(autouse=True)
def no_threads(monkeypatch):
    async def call_directly(call, *args, **kwargs):
        return call(*args, **kwargs)

    monkeypatch.setattr(asyncio, "to_thread", call_directly)


class RecordingExecutor(FakeExecutor):
    """Records when each task receives its stop signal. While `hung` is set, stop requests have no effect."""

    name = "docker"

    def __init__(self, machine):
        super().__init__(machine)
        self.signaled_s = {}
        self.hung = False

    async def stop(self, task_id, attempt, *, grace_s):
        self.signaled_s.setdefault(task_id, CLOCK.monotonic_s())
        if not self.hung:
            await super().stop(task_id, attempt, grace_s=grace_s)


def allocate_ports(ports, *_):
    return {port.name: 20000 for port in ports}


def build_task(name, *, ports=PORTS, command=("run",), **spec):
    template = build_task_template(executor=ExecutorKind.DOCKER, image="app", ports=ports, command=command, **spec)
    return desired(name, workload=name, spec=template)


class Agent:
    """The task runner and the service network of node n1. The service `web` has a route, and `db` has none."""

    def __init__(self, directory, machine, journal):
        self.machine, self.journal = machine, journal
        self.executor, self.reports = RecordingExecutor(machine), ReportBuffer()
        self.network = ServiceNetwork(HOST, CLOCK, lambda: None)
        self.start_blocker = ""
        self.is_standby_downloading = False
        self.runner = TaskComponents(
            AgentSettings(node_id="n1", advertise_address=f"{HOST}:1", data_dir=directory),
            AgentLimits(),
            {self.executor.name: self.executor},
            journal,
            self.reports,
            CLOCK,
            self._find_start_blocker,
            hooks=self.network,
            resolve=allocate_ports,
        ).runner
        self.conditions, self.progress_s = [], []

    async def wait_for_standbys(self):
        pass

    async def _find_start_blocker(self):
        return self.start_blocker

    def send_map(self, *tasks, nodes=("n1", "n2"), **settings):
        routes = {"web": (Route(hosts=("web.test",), port="http"),), "db": ()}
        entries = [
            MapEntry(key=SETTINGS, settings=ServiceMap(**settings)),
            *(MapEntry(key=NODES + node, node=MappedNode(id=node, host=HOST)) for node in nodes),
            *(
                MapEntry(
                    key=service_key("default", name),
                    service=MappedService(namespace="default", name=name, routes=routes[name]),
                    workload_uid="uid-1",
                    declared_ports=PORTS,
                )
                for name in routes
            ),
            *(build_task_entry(task, HOST, {"http": 20000}) for task in tasks),
        ]
        revision = self.network.local_map.revision + 1
        update = pb.MapUpdate(entries=map(encode_entry, entries), revision=revision, sequence=1, complete=True)
        MapUpdates(self.network).handle(CoordinatorMessage(map_update=update))

    async def start(self, *tasks):
        for task in tasks:
            self.runner.assign(task)
        await CLOCK.sleep(1)
        assert [(self.report(task.id).state, self.report(task.id).message) for task in tasks] == [
            (TaskState.RUNNING, "")
        ] * len(tasks)

    def report(self, task_id):
        return next(report for report in self.reports.all() if report.task_id == task_id)

    async def shut_down(self, *, reboot=False, has_leader=True, runtime_failed=False):
        """Run the shutdown and return its duration."""

        async def report_condition(condition):
            self.conditions.append(condition)
            return has_leader

        started_s = CLOCK.monotonic_s()
        await HostShutdown(
            runner=self.runner,
            network=self.network,
            reports=self.reports,
            clock=CLOCK,
            report_condition=report_condition,
            has_runtime_failed=lambda: runtime_failed,
            is_standby_downloading=lambda: self.is_standby_downloading,
            wait_for_standbys=self.wait_for_standbys,
            report_progress=lambda: self.progress_s.append(CLOCK.monotonic_s()),
        ).run(reboot=reboot)
        return CLOCK.monotonic_s() - started_s
