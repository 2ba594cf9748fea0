"""The agent reports the baseline of an old task, and keeps a new task unready while a required page fails."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.core.model import BaselineRequest, PageBaseline, Port, Route
from cloudless.core.tasks.readiness_budget import ReadinessBudget
from tests.harness.fake_executor import FakeMachine
from tests.unit.agent.probes_fixtures import build_task, exec_probe, living, tcp_probe
from tests.waiting import until

PORT_CHECK = tcp_probe(required_ports=("http",))
PORTS = (Port(name="http"),)
ROUTE = Route(hosts=("shop.test",), paths=("/app",), port="http")
NEW_TASK = replace(build_task(ports=PORTS, readiness_probe=PORT_CHECK), required_pages=(ROUTE,))


async def serve(world, desired, statuses):
    """Start the task, and answer its requests with the status of each path. Other paths get no response."""

    async def respond(reader, writer):
        words = (await reader.read(4096)).decode().split()
        if words and words[1] in statuses:
            status = statuses[words[1]]
            writer.write(f"HTTP/1.0 {status.pop(0) if isinstance(status, list) else status} Status\r\n\r\n".encode())
        writer.close()

    world.runner.assign(desired)
    await until(lambda: desired.id in world.runner.tasks and world.runs())
    return await asyncio.start_server(respond, "127.0.0.1", world.task().ports["http"])


async def test_the_baseline_lists_the_pages_below_500_after_one_retry(tmp_path):
    old = replace(NEW_TASK, required_pages=())
    routes = tuple(replace(ROUTE, paths=(path,)) for path in ("/a", "/b", "/c", "/d"))
    statuses = {"/a": [500, 200], "/b": 401, "/c": 500}
    async with living(tmp_path, FakeMachine()) as world, await serve(world, old, statuses):
        world.runner.assign(replace(old, baseline_request=BaselineRequest(rollout=2, routes=routes)))
        await until(lambda: world.runner.baselines.find_result(old.id))
        expected = PageBaseline(rollout=2, working_pages=("shop.test/a", "shop.test/b"))
        assert world.runner.baselines.find_result(old.id) == expected


async def test_the_check_survives_an_agent_restart_and_ends_with_the_first_success(tmp_path):
    machine, statuses = FakeMachine(), {"/app": 500}
    async with living(tmp_path, machine) as world:
        server = await serve(world, NEW_TASK, statuses)
        await until(lambda: "the home page of shop.test/app returns status 500" in world.task().message)
    statuses["/app"] = 503
    async with server, living(tmp_path, machine, world.task()) as world:
        await until(lambda: "status 503" in world.task().message)
        assert not world.task().ready
        statuses["/app"] = 404
        await until(lambda: world.task().ready)
        server.close()
        world.runner.assign(restarted := replace(NEW_TASK, restart_attempt=1))
        await until(lambda: world.task().attempt == 2)
        async with await serve(world, restarted, {"/app": 500}):
            await until(lambda: world.task().ready)


async def test_a_waiting_task_becomes_ready_when_the_check_is_turned_off(tmp_path):
    async with living(tmp_path, FakeMachine()) as world, await serve(world, NEW_TASK, {}):
        await until(lambda: "returns no HTTP response" in world.task().message)
        world.runner.assign(replace(NEW_TASK, required_pages=()))
        await until(lambda: world.task().ready)
        assert world.task().attempt == 1


async def test_the_health_check_of_the_image_replaces_the_check(tmp_path):
    async def find_healthcheck(task_id, attempt):
        return exec_probe("exit", "0")

    spec = replace(NEW_TASK.spec, readiness_probe=replace(PORT_CHECK, prefers_image=True))
    async with living(tmp_path, FakeMachine()) as world:
        world.executor.find_healthcheck = find_healthcheck
        async with await serve(world, replace(NEW_TASK, spec=spec), {"/app": 500}):
            await until(lambda: world.task().ready)


@pytest.mark.parametrize(("status", "allowed_s"), [(500, 60), (502, 300), (503, 300), (0, 300)])
def test_a_starting_application_gets_as_long_as_a_closed_port(status, allowed_s):
    budget = ReadinessBudget(PORT_CHECK)
    assert budget.record_page_failure("failed", allowed_s - 1, status) == ""
    assert budget.record_page_failure("failed", 1, status) == "failed"
