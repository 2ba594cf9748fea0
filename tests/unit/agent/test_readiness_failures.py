"""The agent checks required ports, and reports a readiness probe that has used up its retries."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.agent.tasks import port_checks
from cloudless.core.model import ExecutorKind, Port
from cloudless.core.tasks.state_machine import observe
from cloudless.core.tasks.state_machine_types import LocalTask
from tests.harness.fake_executor import FakeExecutor, FakeMachine
from tests.unit.agent.probes_fixtures import build_task, exec_probe, listen, living, tcp_probe
from tests.waiting import until

PORTS = (Port(name="http"),)


async def wait_for_checks(world, count):
    expected = world.runner.probes.results.total() + count
    await until(lambda: world.runner.probes.results.total() >= expected)


async def test_the_failure_is_reported_until_the_task_is_ready(tmp_path):
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(ports=PORTS, readiness_probe=tcp_probe()))
        await until(lambda: world.task().readiness_failure)
        assert "connection refused" in observe(world.task(), node_id="n1", host="").readiness_failure
        async with await listen(world.task().ports["http"]):
            await until(lambda: world.task().ready)
            assert not world.task().readiness_failure


async def test_a_restart_clears_the_failure_and_a_freeze_does_not_count(tmp_path):
    async with living(tmp_path, FakeMachine()) as world:
        task = build_task(ports=PORTS, readiness_probe=tcp_probe())
        world.runner.assign(task)
        await until(lambda: world.task().readiness_failure)
        with world.runner.probes.suspend({task.id}):
            world.runner.assign(replace(task, restart_attempt=1))
            await until(lambda: world.task().attempt == 2 and world.runs())
            await wait_for_checks(world, 4)
            assert not world.task().readiness_failure


async def test_a_docker_outage_does_not_count(tmp_path, monkeypatch):
    monkeypatch.setattr(FakeExecutor, "name", "docker")
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.probes.is_docker_failing = True
        world.runner.assign(build_task(executor=ExecutorKind.DOCKER, ports=PORTS, readiness_probe=tcp_probe()))
        await wait_for_checks(world, 5)
        assert not world.task().readiness_failure
        world.runner.probes.is_docker_failing = False
        await until(lambda: world.task().readiness_failure)


@pytest.mark.parametrize("probe", [tcp_probe(), exec_probe("exit", "0", failure_threshold=1)])
async def test_a_required_port_delays_readiness_but_never_ends_it(tmp_path, probe):
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(ports=PORTS, readiness_probe=replace(probe, required_ports=("http",))))
        await until(lambda: "nothing listens" in world.task().message)
        async with await listen(world.task().ports["http"]):
            await until(lambda: world.task().ready)
        await wait_for_checks(world, 3)
        assert world.task().ready


async def test_a_required_port_is_not_checked_again_while_a_success_waits_for_the_journal(tmp_path):
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(build_task(ports=PORTS, readiness_probe=tcp_probe(required_ports=("http",))))
        await until(lambda: "nothing listens" in world.task().message)
        verdicts = []
        world.runner.probes._on_result = lambda _, event: verdicts.append(event.passed)
        async with await listen(world.task().ports["http"]):
            await until(lambda: any(verdicts))
        await wait_for_checks(world, 3)
        assert all(verdicts[verdicts.index(True) :])


@pytest.mark.parametrize(
    ("external", "loopback", "ending", "elsewhere"),
    [
        (set(), {41234}, "port 3000 in the container", False),
        ({8000}, set(), "only on 8000", True),
        ({22}, set(), "only on 22", False),
        (set(), {5000, 41234}, "only on localhost:5000", True),
        (set(), {3000}, "only to the loopback address", True),
    ],
)
async def test_a_connection_that_the_docker_proxy_closes_fails(monkeypatch, external, loopback, ending, elsewhere):
    monkeypatch.setattr(port_checks, "_list_tcp_ports", lambda pid: (external, loopback))
    async with await listen(0) as proxy:
        ports = {"http": proxy.sockets[0].getsockname()[1]}
        task = LocalTask(desired=build_task(executor=ExecutorKind.DOCKER), ports=ports)
        failure = await port_checks.check_port("127.0.0.1", task, Port(name="http", container_port=3000))
    assert failure.message.endswith(ending)
    assert failure.listens_elsewhere is elsewhere


@pytest.mark.parametrize(("arrivals", "is_accepted"), [(1, True), (0, False)])
async def test_only_a_connection_that_has_not_reached_the_container_is_watched_for_long(
    monkeypatch, arrivals, is_accepted
):
    """The proxy closes the connection only after the agent has looked for its arrival."""

    def count_connections(pid):
        if connections:
            loop.call_soon_threadsafe(connections[0].close)
        return 5 + arrivals * len(connections)

    loop, connections = asyncio.get_running_loop(), []
    monkeypatch.setattr(port_checks, "_list_tcp_ports", lambda pid: ({3000}, set()))
    monkeypatch.setattr(port_checks, "count_accepted_connections", count_connections)
    monkeypatch.setattr(port_checks, "CLOSE_WAIT_S", 3600)
    async with await asyncio.start_server(lambda _, writer: connections.append(writer), "127.0.0.1", 0) as proxy:
        ports = {"http": proxy.sockets[0].getsockname()[1]}
        task = LocalTask(desired=build_task(executor=ExecutorKind.DOCKER), ports=ports)
        monkeypatch.setattr(port_checks, "_read_first_byte", _read_after(connections))
        failure = await port_checks.check_port("127.0.0.1", task, Port(name="http", container_port=3000))
    assert (failure is None) is is_accepted


def _read_after(connections, read=port_checks._read_first_byte):
    async def read_once_accepted(reader, timeout_s):
        await until(lambda: connections)
        return await read(reader, timeout_s)

    return read_once_accepted
