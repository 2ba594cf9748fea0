"""A first deployment, a rollback and the update of a broken site are healthy only once their home page works."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.manifest import redact_record
from cloudless.core.model import PageError
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import ROLLED_BACK, get_release, map_versions
from tests.unit.coordinator.releases.shop import run_shop
from tests.unit.coordinator.releases.test_home_page_check import list_active, web

STARTING = PageError(page="shop.test", status=503)
OVERDUE = replace(STARTING, is_overdue=True)


def make_new_tasks_report(shop, error):
    build_report = shop._build_report
    shop._build_report = lambda task: replace(
        build_report(task), page_error=error if task.desired.awaited_pages else None
    )


async def report(shop, error):
    task = shop.view.tasks[list_active(shop)[-1].id]
    await shop.put(keys.task_observed(task.id), replace(task.observed, page_error=error))
    await CLOCK.sleep(15)


@pytest.mark.parametrize("spec", [{}, {"mode": "PER_NODE"}])
@virtually
async def test_a_first_deployment_is_healthy_only_once_its_page_works(tmp_path, spec):
    async with run_shop(tmp_path) as shop:
        make_new_tasks_report(shop, STARTING)
        await shop.up(web(1, "", {"preferStartFirst": False}, **spec))
        assert shop.list_statuses() == {1: "DEPLOYING"}
        assert "hunter2" in repr(list_active(shop)[0])
        assert "hunter2" not in repr(redact_record(list_active(shop)[0]))
        response = await shop.rollouts.GetRollout(
            workload_pb2.GetRolloutRequest(namespace="shop", name="web"), context()
        )
        assert (response.page_error.page, response.page_error.status) == ("shop.test", 503)
        await report(shop, OVERDUE)
        assert shop.list_statuses() == {1: "FAILED"}
        assert get_release(shop, 1).reason == "web serves only errors: the home page of shop.test returns status 503"
        await report(shop, None)
        assert shop.list_statuses() == {1: "HEALTHY"}


@pytest.mark.parametrize(
    ("changes", "hosts"),
    [
        ({"rollout": {"skipHomePageCheck": True}}, []),
        ({"ingress": [{"host": "fixed.test", "port": "http"}]}, [("fixed.test",)]),
    ],
)
@virtually
async def test_the_opt_out_and_a_corrected_route_apply_to_the_running_task(tmp_path, changes, hosts):
    async with run_shop(tmp_path) as shop:
        make_new_tasks_report(shop, OVERDUE)
        await shop.up(web(1))
        await shop.up(web(1, **changes))
        assert (shop.list_statuses(), shop.started) == ({1: "FAILED", 2: "HEALTHY"}, ["web"])
        assert [route.hosts for route in list_active(shop)[0].awaited_pages] == hosts


@virtually
async def test_a_restored_version_whose_page_fails_keeps_running_and_is_not_healthy(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "", {"preferStartFirst": False}))
        make_new_tasks_report(shop, OVERDUE)
        await shop.up(web(2, "crash", {"preferStartFirst": False}))
        assert (shop.list_statuses(), map_versions(shop)) == (ROLLED_BACK | {3: "FAILED"}, {"web": 1})


@virtually
async def test_the_update_of_a_broken_site_is_not_rolled_back_for_its_page(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "500"))
        make_new_tasks_report(shop, OVERDUE)
        await shop.up(web(2, "500"))
        assert (shop.list_statuses(), map_versions(shop)) == ({1: "HEALTHY", 2: "FAILED"}, {"web": 2})


@virtually
async def test_nothing_is_awaited_with_a_baseline_or_after_the_release(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2))
        await shop.scale("web", 2)
        await CLOCK.sleep(10)
        assert [task.awaited_pages for task in list_active(shop)] == [(), ()]


@virtually
async def test_nothing_is_awaited_until_the_upgrade_is_finished(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.set_level("0.14")
        await shop.up(web(1))
        assert [task.awaited_pages for task in list_active(shop)] == [()]
