"""The automatic rollback of a release spares a migration that is making progress, and the services that wait for it."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import DataRollback, PointState, RestorePoint, TaskProgress, TaskState
from cloudless.core.monitoring.cluster_problem import CRITICAL
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.monitoring.problems.workloads.recent_releases import name_recent_releases
from cloudless.core.orchestration.migrations import describe_ongoing_work, find_data_operation_end_ms
from cloudless.core.state.releases import find_project
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import ROLLED_BACK, UPLOADS, map_versions, report, service
from tests.unit.coordinator.releases.shop import AFTER_MIGRATION, JOB, run_shop

SHORT = {"progressDeadline": "60s"}
FAILING = {"state": TaskState.RUNNING, "ready": False, "readiness_failure": "status 503"}
DEPLOYING = {1: "HEALTHY", 2: "DEPLOYING"}


async def start_migration(shop, *others, progress=TaskProgress.DATABASE, wait_s=200):
    await shop.up(service("web"), service("worker"))
    await shop.up(service("web", 2, "slow", SHORT), *others, wait_s=5)
    await report(shop, "web", wait_s, progress=progress, **FAILING)


async def finish_migration(shop):
    ready = {"ready": True, "ready_since_ms": CLOCK.wall_ms(), "readiness_failure": ""}
    await report(shop, "web", progress=TaskProgress.FINISHED, **ready)


@pytest.mark.parametrize("after", [[], [{"workload": "web", "condition": "READY"}]])
@virtually
async def test_a_release_stays_undecided_until_its_migration_has_finished(tmp_path, after):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop, service("worker", 2, rollout=SHORT, after=after))
        assert shop.list_statuses() == DEPLOYING
        rollout = await shop.rollouts.GetRollout(
            workload_pb2.GetRolloutRequest(namespace="shop", name="web"), context()
        )
        assert (rollout.outcome.state, rollout.readiness_failure) == ("pending", "")
        assert "working in a database" in rollout.ongoing_work
        await finish_migration(shop)
        assert (shop.list_statuses(), map_versions(shop)) == ({1: "HEALTHY", 2: "HEALTHY"}, {"web": 2, "worker": 2})


@virtually
async def test_a_service_that_crashes_during_the_migration_gets_another_attempt_afterward(tmp_path):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop, service("worker", 2, "slow", SHORT), wait_s=1)
        await report(shop, "worker", 200, state=TaskState.BACKOFF, restarts=2, retries=2, exit_code=1)
        assert shop.list_statuses() == DEPLOYING
        await finish_migration(shop)
        assert 3 not in shop.list_statuses()
        await report(shop, "worker", started_at_ms=CLOCK.wall_ms())
        assert shop.list_statuses() == ROLLED_BACK


@virtually
async def test_the_final_failure_of_another_service_does_not_interrupt_the_migration(tmp_path):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop, service("worker", 2, "slow", **JOB), wait_s=1)
        await report(shop, "worker", 200, state=TaskState.FAILED, exit_code=1)
        assert map_versions(shop) == {"web": 2}


@pytest.mark.parametrize("progress", [TaskProgress.VOLUME, TaskProgress.MEASURING])
@virtually
async def test_the_release_is_rolled_back_as_soon_as_the_task_is_known_not_to_work(tmp_path, progress):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop, progress=progress)
        assert shop.list_statuses() == DEPLOYING
        await report(shop, "web", 15, progress=TaskProgress.NONE)
        assert shop.list_statuses() == ROLLED_BACK


@virtually
async def test_a_release_is_no_longer_failed_once_its_migration_has_begun(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", **UPLOADS))
        await shop.up(service("web", 2, "unhealthy", **UPLOADS))
        assert shop.list_statuses() == {1: "HEALTHY", 2: "FAILED"}
        await report(shop, "web", progress=TaskProgress.VOLUME)
        assert shop.list_statuses() == DEPLOYING


@virtually
async def test_the_work_of_an_unchanged_service_does_not_delay_a_rollback(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("worker"))
        await report(shop, "worker", progress=TaskProgress.DATABASE, **FAILING)
        await shop.up(service("web", 2, "crash"), service("worker"))
        assert map_versions(shop) == {"web": 1, "worker": 1}


@virtually
async def test_an_outage_during_a_migration_does_not_suggest_a_rollback(tmp_path):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop)
        outage = build_problem("workload-degraded", "shop/web", "web is down", "Restart it.", severity=CRITICAL)
        (problem,) = name_recent_releases(shop.view, [outage])
        assert problem.fix.startswith("Wait for the migration")


@virtually
async def test_a_rollback_stops_a_migrating_task(tmp_path):
    async with run_shop(tmp_path) as shop:
        await start_migration(shop)
        await shop.roll_back()
        assert map_versions(shop) == {"web": 1, "worker": 1}


@virtually
async def test_a_rollback_stops_a_step(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2, "serve", preDeploy=[{"args": ["migrate"]}]))
        assert [task for task in shop.view.tasks.values() if task.desired.step and not task.ended]
        await shop.roll_back()
        assert map_versions(shop) == {"web": 1}


@virtually
async def test_an_awaited_job_is_observed_and_a_rollback_stops_it(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web", after=AFTER_MIGRATION))
        await shop.up(service("migrate", 2, "serve", **JOB), service("web", 2, after=AFTER_MIGRATION))
        assert {task.desired.workload for task in shop.view.tasks.values() if task.desired.is_awaited_job} == {
            "migrate"
        }
        await shop.roll_back()
        assert map_versions(shop) == {"web": 1}


@virtually
async def test_no_deadline_counts_the_time_of_a_restore_point_or_a_data_rollback(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2, "slow", SHORT), wait_s=50)
        project = find_project(shop.view, "shop")

        async def store(point, **fields):
            releases = (*project.releases[:-1], replace(project.releases[-1], restore_point=point))
            await shop.put(keys.project("shop"), replace(project, releases=releases, **fields))
            record, now_ms = shop.get_record("web"), CLOCK.wall_ms()
            return bool(describe_ongoing_work(shop.view, record)), find_data_operation_end_ms(shop.view, record, now_ms)

        assert await store(RestorePoint(state=PointState.REFRESHING)) == (True, CLOCK.wall_ms())
        assert await store(None, data_rollback=DataRollback(order="a")) == (True, CLOCK.wall_ms())
        await store(RestorePoint(state=PointState.TAKEN, captured_at_ms=CLOCK.wall_ms()))
        await CLOCK.sleep(50)
        assert shop.list_statuses() == DEPLOYING
        await CLOCK.sleep(30)
        assert shop.list_statuses() == ROLLED_BACK
