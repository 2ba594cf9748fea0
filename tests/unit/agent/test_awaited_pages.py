"""An awaited home page keeps a task unready only briefly, and the agent reports it until it works."""

from dataclasses import replace

import pytest

from cloudless.agent.tasks import home_pages
from cloudless.core.model import PageError, Port, Route
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import virtually
from tests.unit.agent.probes_fixtures import build_task, living, tcp_probe
from tests.unit.coordinator.leading import CLOCK

PORTS = (Port(name="http"),)
ROUTE = Route(hosts=("shop.test",), paths=("/app",), port="http")
PROBE = tcp_probe(required_ports=("http",), period_s=1.0)
TASK = replace(build_task(ports=PORTS, readiness_probe=PROBE), awaited_pages=(ROUTE,))


@pytest.fixture
def statuses(monkeypatch):
    """The port is open, and the page returns the status in the resulting dictionary."""
    statuses = {ROUTE.home_page: 200}

    async def fetch_statuses(*_):
        return dict(statuses)

    async def check_port(*_):
        return None

    monkeypatch.setattr(home_pages, "fetch_statuses", fetch_statuses)
    monkeypatch.setattr("cloudless.agent.tasks.probes.check_port", check_port)
    monkeypatch.setattr("cloudless.agent.tasks.probes.PortWatch.wait", lambda _, host, due_s: sleep_until(due_s))
    monkeypatch.setattr("cloudless.agent.tasks.progress_watch.ProgressWatch.update", lambda *_: None)
    return statuses


async def sleep_until(due_s):
    await CLOCK.sleep(max(0.0, due_s - CLOCK.monotonic_s()))


async def observe_after(world, delay_s):
    await CLOCK.sleep(delay_s)
    (report,) = world.reports.all()
    assert not report.readiness_failure
    return report.ready, report.page_error


@pytest.mark.parametrize("status", [200, 302, 404])
@virtually
async def test_a_working_page_causes_no_delay_and_is_not_checked_again(tmp_path, statuses, status):
    statuses[ROUTE.home_page] = status
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(TASK)
        assert await observe_after(world, 0.1) == (True, None)
        statuses[ROUTE.home_page] = 500
        assert await observe_after(world, 100) == (True, None)


@pytest.mark.parametrize(("status", "held_s", "overdue_s"), [(503, 30, 300), (0, 30, 300), (500, 5, 60)])
@virtually
async def test_a_failing_page_gets_traffic_soon_and_is_reported_until_it_works(
    tmp_path, statuses, status, held_s, overdue_s
):
    statuses[ROUTE.home_page] = status
    error = PageError(page="shop.test/app", status=status)
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(TASK)
        assert await observe_after(world, held_s - 1) == (False, error)
        assert await observe_after(world, 3) == (True, error)
        assert await observe_after(world, overdue_s - held_s - 4) == (True, error)
        assert await observe_after(world, 4) == (True, replace(error, is_overdue=True))
        statuses[ROUTE.home_page] = 200
        assert await observe_after(world, 2) == (True, None)


@virtually
async def test_a_starting_page_gets_no_traffic_while_its_route_holds_requests(tmp_path, statuses):
    statuses[ROUTE.home_page] = 503
    async with living(tmp_path, FakeMachine()) as world:
        world.runner.assign(replace(TASK, awaited_pages=(replace(ROUTE, hold_timeout_s=120),)))
        assert await observe_after(world, 119) == (False, PageError(page="shop.test/app", status=503))
        assert await observe_after(world, 3) == (True, PageError(page="shop.test/app", status=503))


@virtually
async def test_the_check_continues_after_an_agent_restart_and_in_the_next_attempt(tmp_path, statuses):
    machine, statuses[ROUTE.home_page] = FakeMachine(), 503
    async with living(tmp_path, machine) as world:
        world.runner.assign(TASK)
        await CLOCK.sleep(40)
    async with living(tmp_path, machine, world.task()) as world:
        assert await observe_after(world, 5) == (True, PageError(page="shop.test/app", status=503))
        world.runner.assign(replace(TASK, restart_attempt=1))
        assert await observe_after(world, 20) == (False, PageError(page="shop.test/app", status=503))
        statuses[ROUTE.home_page] = 200
        assert await observe_after(world, 2) == (True, None)
