"""The agent reports Docker failures as conditions, and checks its containers without Docker in the meantime."""

from __future__ import annotations

import asyncio
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from types import SimpleNamespace
from unittest import mock

from cloudless.agent.tasks import container_checks, docker_health
from cloudless.agent.tasks.container_checks import ContainerChecks
from cloudless.agent.tasks.docker_health import REPORT_AFTER_S, VERSION_PERIOD_S, VERSION_TIMEOUT_S, DockerHealth
from cloudless.core.model import Desired, Instance, Port, Probe, ProbeKind, TaskState
from cloudless.core.tasks.state_machine import step
from cloudless.core.tasks.state_machine_types import Adopted, Assigned, LocalTask, Moment
from tests.harness.virtual_time import VirtualClock, virtually
from tests.unit.agent.late_executor_fixtures import build_task

PID, PORT = 4242, 30080
NOW = Moment(100.0, 1_000_000)
EXEC_PROBE = Probe(kind=ProbeKind.EXEC, command=("true",))


def build_container(**spec):
    desired = build_task("t1")
    desired = replace(desired, spec=replace(desired.spec, **spec))
    ports = {port.name: PORT for port in desired.spec.ports}
    return LocalTask(desired=desired, state=TaskState.RUNNING, attempt=1, pid=PID, ports=ports)


@dataclass
class Host:
    """Stands in for the Docker monitor, the task runner, /proc and the network of one node."""

    tasks: dict[str, LocalTask] = field(default_factory=dict)
    host: str = "unix:///nonexistent/docker.sock"
    was_offered: bool = True
    failing: bool = False
    listening: bool = True
    containerd_responds: bool = True
    process_ticks: int | None = 77
    port_open: bool = True
    changes: int = 0
    health: DockerHealth | None = None
    probes: SimpleNamespace = field(default_factory=SimpleNamespace)

    def is_failing(self):
        return self.failing

    async def is_listening(self):
        return self.listening

    def find_executor(self, task_id):
        return object()

    def post_event(self, task_id, event):
        self.tasks[task_id], _ = step(self.tasks[task_id], event, NOW)

    def count_change(self):
        self.changes += 1

    async def request_version(self, host):
        while not self.containerd_responds:
            await asyncio.sleep(0.1)
        return True

    def request_probe(self):
        pass

    async def probe_tcp(self, host, port):
        return "" if self.port_open else f"cannot connect to port {port}: connection refused"

    def stop_docker(self):
        self.failing, self.listening, self.process_ticks, self.port_open = True, False, None, False

    def request_stop(self):
        self.post_event("t1", Assigned(replace(self.task.desired, desired=Desired.STOPPED)))

    @property
    def task(self):
        return self.tasks["t1"]

    @property
    def conditions(self):
        return [(condition.kind, condition.message) for condition in self.health.list_conditions()]


@asynccontextmanager
async def running(*tasks, **state):
    host = Host({task.id: task for task in tasks}, **state)
    host.health = DockerHealth(host, ContainerChecks(host, "127.0.0.1"), VirtualClock(), host.count_change)
    with (
        mock.patch.object(docker_health, "request_version", host.request_version),
        mock.patch.object(container_checks, "probe_tcp", host.probe_tcp),
        mock.patch.object(container_checks, "start_ticks", side_effect=lambda pid: host.process_ticks),
        mock.patch.object(
            container_checks, "is_namespace_init", side_effect=lambda pid: host.process_ticks is not None
        ),
    ):
        await host.health.check_at_startup()
        loop = asyncio.create_task(host.health.run())
        await asyncio.sleep(0.5)
        yield host
        assert not loop.done()
        loop.cancel()


@virtually
async def test_a_stopped_engine_is_reported_after_a_delay_but_its_dead_task_is_unready_immediately():
    async with running(build_container()) as host:
        host.stop_docker()
        await asyncio.sleep(1)
        assert (host.task.state, host.task.ready, host.conditions) == (TaskState.RUNNING, False, [])
        assert host.task.message == "not ready: the container is no longer running"
        await asyncio.sleep(REPORT_AFTER_S)
        assert host.conditions == [("runtime-down", "Docker is not running")]
        await asyncio.sleep(600)
        assert host.changes == 1
        assert host.probes.is_docker_failing
        host.failing = False
        await asyncio.sleep(1)
        assert (host.conditions, host.changes, host.task.ready) == ([], 2, False)


@virtually
async def test_an_engine_that_is_starting_is_reported_as_hung_only_if_it_stays_unresponsive():
    async with running(build_container(), failing=True, listening=False) as host:
        host.listening = True
        await asyncio.sleep(REPORT_AFTER_S - 1)
        assert host.conditions == [("runtime-down", "Docker is not running")]
        await asyncio.sleep(2)
        assert host.conditions == [("runtime-hung", "Docker is not responding")]


@virtually
async def test_a_quick_restart_with_live_restore_changes_nothing():
    task = build_container(ports=(Port(name="http"),))
    async with running(task) as host:
        host.failing, host.listening = True, False
        await asyncio.sleep(REPORT_AFTER_S - 1)
        host.failing = False
        await asyncio.sleep(60)
        assert (host.changes, host.task) == (0, task)


@virtually
async def test_an_engine_whose_socket_still_listens_is_hung_and_its_tasks_stay_ready_while_their_port_responds():
    async with running(build_container(ports=(Port(name="http"),), readiness_probe=EXEC_PROBE)) as host:
        host.failing = True
        await asyncio.sleep(REPORT_AFTER_S + 1)
        assert (host.conditions, host.task.ready) == ([("runtime-hung", "Docker is not responding")], True)
        host.port_open = False
        await asyncio.sleep(2)
        assert host.task.message == f"not ready: cannot connect to port {PORT}: connection refused"
        assert not host.task.ready
        host.port_open = True
        await asyncio.sleep(1)
        assert host.task.ready


@virtually
async def test_a_task_that_was_never_ready_does_not_become_ready_because_its_port_responds():
    task = replace(build_container(ports=(Port(name="http"),), readiness_probe=EXEC_PROBE), ready=False)
    async with running(task, failing=True, port_open=False) as host:
        await asyncio.sleep(5)
        host.port_open = True
        await asyncio.sleep(5)
        assert not host.task.ready


@virtually
async def test_a_hung_containerd_is_detected_although_the_engine_answers_pings():
    async with running(build_container()) as host:
        host.containerd_responds = False
        await asyncio.sleep(VERSION_PERIOD_S + VERSION_TIMEOUT_S + 1)
        message = "Docker cannot manage containers because containerd is not responding"
        assert (host.conditions, host.task.ready) == ([("runtime-hung", message)], True)
        host.containerd_responds = True
        await asyncio.sleep(2)
        assert host.conditions == []


@virtually
async def test_a_slow_engine_does_not_withdraw_a_task_and_slow_ports_do_not_delay_the_condition():
    async def never_connect(host, port):
        await asyncio.Event().wait()

    async with running(build_container(ports=(Port(name="http"),))) as host:
        with mock.patch.object(container_checks, "probe_tcp", never_connect):
            host.containerd_responds = False
            await asyncio.sleep(VERSION_PERIOD_S + VERSION_TIMEOUT_S - 2)
            assert (host.conditions, host.task.ready) == ([], True)
            await asyncio.sleep(5)
            assert ([kind for kind, _ in host.conditions], host.task.ready) == (["runtime-hung"], False)


@virtually
async def test_a_node_that_never_had_docker_and_has_no_containers_has_no_condition():
    async with running(was_offered=False, failing=True, listening=False) as host:
        await asyncio.sleep(600)
        assert (host.conditions, host.changes) == ([], 0)


@virtually
async def test_an_agent_that_starts_while_docker_is_down_reports_that_immediately():
    state = {"was_offered": False, "failing": True, "listening": False, "process_ticks": None}
    async with running(build_container(), **state) as host:
        assert (host.conditions, host.task.ready) == ([("runtime-down", "Docker is not running")], False)


@virtually
async def test_a_stopping_task_is_reported_as_stopped_when_its_process_has_exited():
    async with running(build_container()) as host:
        host.failing = True
        host.request_stop()
        await asyncio.sleep(60)
        assert host.task.state is TaskState.STOPPING
        host.process_ticks = 99  # Another process has reused the PID.
        await asyncio.sleep(1)
        assert host.task.state is TaskState.STOPPED


@virtually
async def test_a_task_whose_process_was_never_visible_is_not_reported_as_stopped():
    async with running(build_container(), process_ticks=None) as host:
        host.stop_docker()
        host.request_stop()
        await asyncio.sleep(60)
        assert host.task.state is TaskState.STOPPING


def test_a_task_without_a_probe_is_ready_again_when_a_new_agent_finds_it_running():
    unready = replace(build_container(), ready=False, unready="not ready: the container is no longer running")
    task, _ = step(unready, Adopted(Instance(task_id="t1", attempt=1, running=True, pid=PID)), NOW)
    assert (task.ready, task.message) == (True, "")
