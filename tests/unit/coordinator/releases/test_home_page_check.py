"""The new tasks of a release must serve the home pages that the old tasks served. Other pages are only awaited."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.manifest import redact_record
from cloudless.core.model import NodeNetwork, PageError, TaskState
from cloudless.core.model.network.service_fault import APPLICATION_ERROR, ServiceFault
from cloudless.core.monitoring.notifications.messages import Report, format_report
from cloudless.core.monitoring.problem_groups.grouping import group_by_cause
from cloudless.core.monitoring.problems.coordinator_problems import Observations
from cloudless.core.monitoring.problems.problem_list import WorkloadProblems, list_problems
from cloudless.core.orchestration.dry_run import predict_actions
from cloudless.core.orchestration.revisions import change_spec
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import ROLLED_BACK, get_release, map_versions, service
from tests.unit.coordinator.releases.shop import run_shop

PAUSE = {"autoRollback": False}
STARTING = PageError(page="shop.test", status=503)
OVERDUE = replace(STARTING, is_overdue=True)


def web(version, behavior="", rollout=(), port="http", **spec):
    defaults = {
        "ports": [{"name": port, "containerPort": 8000}],
        "ingress": [{"host": "shop.test", "port": port, "requestHeaders": {"X-Api-Token": "hunter2hunter2"}}],
        "readinessProbe": {"tcp": {"port": port}, "requiredPorts": [port]},
    }
    manifest = service("web", version, behavior, {"preferStartFirst": True, **dict(rollout)})
    manifest["spec"] |= defaults | spec
    return manifest


def list_active(shop):
    active = (task.desired for task in shop.view.tasks.values() if task.active)
    return sorted(active, key=lambda task: (task.task_generation, task.slot))


@pytest.mark.parametrize("changes", [{}, {"replicas": 5}, {"port": "renamed"}])
@virtually
async def test_a_failing_page_fails_the_release_and_keeps_every_old_task(tmp_path, changes):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, replicas=3))
        old = list_active(shop)
        await shop.up(web(2, "500", **{"replicas": 3} | changes))
        assert shop.list_statuses() == ROLLED_BACK
        assert list_active(shop) == old
        rejected = [task.desired for task in shop.view.tasks.values() if task.desired.spec.env["V"] == "2"]
        assert {task.required_pages[0].port for task in rejected} == {changes.get("port", "http")}


@pytest.mark.parametrize("spec", [{}, {"mode": "PER_NODE"}])
@virtually
async def test_the_baseline_outlasts_a_task_that_stops_first(tmp_path, spec):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "", {"preferStartFirst": False}, **spec))
        await shop.up(web(2, "500", {"preferStartFirst": False}, **spec))
        assert (shop.list_statuses(), map_versions(shop)) == (ROLLED_BACK, {"web": 1})


@pytest.mark.extended
@pytest.mark.parametrize(
    ("old_mode", "spec"),
    [
        ("500", {}),
        ("crash", {}),
        ("silent", {}),
        ("", {"rollout": {"rollbackRelease": False}}),
        ("", {"readinessProbe": {"exec": {"command": ["true"]}, "requiredPorts": ["http"]}}),
        ("", {"ingress": [{"host": "shop.test", "port": "http", "protocol": "GRPC"}]}),
    ],
)
@virtually
async def test_releases_that_are_not_checked(tmp_path, old_mode, spec):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, old_mode, **spec))
        await shop.up(web(2, "500", **spec))
        assert (shop.list_statuses()[2], map_versions(shop)) == ("HEALTHY", {"web": 2})


@virtually
async def test_a_rollback_is_not_checked(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "500"))
        await shop.up(web(2))
        await shop.roll_back()
        assert (shop.list_statuses()[3], map_versions(shop)) == ("HEALTHY", {"web": 1})


@virtually
async def test_scaling_replacements_and_restarts_are_not_checked(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2))
        task = shop.view.tasks[list_active(shop)[0].id]
        await shop.put(keys.task_observed(task.id), replace(task.observed, state=TaskState.FAILED))
        await shop.up(web(2, replicas=2))
        await shop.rollouts.UpdateRollout(
            workload_pb2.UpdateRolloutRequest(namespace="shop", name="web", action="ROLLOUT_ACTION_RESTART"), context()
        )
        await CLOCK.sleep(40)
        assert (len(shop.started), shop.checked) == (6, [task.id])


@virtually
async def test_toggling_the_check_starts_no_task_and_admits_a_waiting_task(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "", {"skipHomePageCheck": True}))
        await shop.up(web(1))
        await shop.up(web(2, "500", PAUSE))
        waiting = list_active(shop)[1]
        assert "hunter2" in repr(waiting)
        assert "hunter2" not in repr(redact_record(waiting))
        await shop.up(web(2, "500", PAUSE | {"skipHomePageCheck": True}))
        assert list_active(shop)[1] == replace(waiting, required_pages=())
        assert len(shop.started) == 2


@virtually
async def test_a_pre_deploy_step_waits_for_the_baseline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "silent"))
        await shop.up(web(2, preDeploy=[{"command": ["migrate"]}]), wait_s=15)
        assert len(shop.started) == 1
        assert "hunter2" not in repr(redact_record(list_active(shop)[0]))
        await CLOCK.sleep(20)
        assert len(shop.started) == 3


@virtually
async def test_changed_and_added_services_wait_for_the_baseline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1, "silent"), service("db"))
        await shop.up(web(2), service("db", 2), service("added", 2), wait_s=25)
        assert map_versions(shop) == {"web": 1, "db": 1}
        await CLOCK.sleep(40)
        assert map_versions(shop) == {"web": 2, "db": 2, "added": 2}
        await shop.up(web(3), service("db", 3), wait_s=15)
        assert map_versions(shop) == {"web": 3, "db": 3, "added": 2}


@virtually
async def test_a_dry_run_does_not_wait_for_the_baseline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1), service("worker", 1, "crash"))
        record = shop.get_record("web")
        change = change_spec(shop.view, record, replace(record.spec, env={"V": "2"}), CLOCK.wall_ms())
        (preview,) = predict_actions(shop.view, [change], CLOCK.wall_ms())
        assert [task.spec.env for task in preview.starts] == [{"V": "2"}]


@pytest.mark.parametrize(("delay_s", "is_named"), [(-5, False), (120, True), (3600, False)])
@virtually
async def test_the_notification_of_an_outage_names_a_recent_release(tmp_path, delay_s, is_named):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2))
        since_ms = get_release(shop, 2).created_at_ms + delay_s * 1000
        fault = ServiceFault(workload="shop/web", reason=APPLICATION_ERROR, since_ms=since_ms, route="shop.test")
        network = NodeNetwork(http_port=80, https_port=443, service_faults=(fault,))
        await shop.put(keys.node_info("n1"), replace(shop.view.nodes["n1"].info, network=network))
        problems = list_problems(shop.view, Observations(), WorkloadProblems(), since_ms + 60_000, lambda _: True)
        body = format_report(Report(new=tuple(group_by_cause(problems).values())), "").body
        assert "reports an application error" in body
        assert ("release 2 of shop" in body, "cloudless compose rollback -p shop" in body) == (is_named, is_named)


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
