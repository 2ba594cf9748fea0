"""Automatic rollbacks together with partitions, migrations, earlier failures and changes by users."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.compose.releases.auto_rollback import planner
from cloudless.core.model import NodeSpec, TaskState
from cloudless.core.plan import Precondition
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import UPLOADS, get_release, map_versions, report, service
from tests.unit.coordinator.releases.shop import AFTER_MIGRATION, JOB, mount, run_shop


def database(tag, mode=""):
    return service("db", 1, mode, image=f"postgres:{tag}", volumes=mount("data"))


def get_state(shop):
    return get_release(shop, 2).auto_rollback.state.value


@pytest.mark.parametrize(("mode", "spec"), [("serve", JOB), ("unhealthy", UPLOADS)])
@virtually
async def test_a_migration_on_an_unreachable_node_still_delays_the_rollback(tmp_path, mode, spec):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **spec), service("worker", 1, "serve", **JOB))
        await shop.up(service("migrate", 2, mode, **spec), service("worker", 2, "fail", **JOB))
        await shop.cluster.set_reachable("n1", False)
        await CLOCK.sleep(3)
        assert get_state(shop) == "WAITING"


@virtually
async def test_a_database_on_an_unreachable_node_may_have_started(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(database(16))
        build_report = shop._build_report
        shop._build_report = lambda task: replace(build_report(task), started_at_ms=0)
        await shop.up(database(17, "slow"))
        await shop.cluster.set_reachable("n1", False)
        await CLOCK.sleep(700)
        assert (get_state(shop), shop.get_record("db").spec.image) == ("SKIPPED", "postgres:17")


@virtually
async def test_a_database_that_the_user_has_downgraded_is_not_upgraded_again(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(database(16), service("web"))
        await shop.up(database(17, "crash"))
        await shop.up(database(16), service("web", 2, "fail"))
        assert (shop.map_running()["db"].image, map_versions(shop)["web"]) == ("postgres:16", 1)


@virtually
async def test_a_new_service_that_may_be_a_migration_keeps_running(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2, "crash"), service("migrate", 2, "serve", **JOB))
        assert map_versions(shop) == {"web": 1, "migrate": 2}


@virtually
async def test_the_old_migration_does_not_run_after_the_new_migration_has_failed(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web", after=AFTER_MIGRATION))
        await shop.up(service("migrate", 2, "fail", **JOB), service("web", 2, after=AFTER_MIGRATION), wait_s=1000)
        assert (shop.started.count("migrate"), shop.list_statuses()[3]) == (2, "HEALTHY")


@pytest.mark.extended
@virtually
async def test_a_job_that_never_starts_delays_the_rollback_only_until_the_deadline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web"))
        await shop.up(service("migrate", 2, "slow", **JOB), service("web", 2, "crash"), wait_s=700)
        assert map_versions(shop) == {"web": 1}


@pytest.mark.extended
@pytest.mark.parametrize("is_hook", [False, True])
@virtually
async def test_a_crashing_service_gets_another_attempt_after_a_long_migration(tmp_path, is_hook):
    async with run_shop(tmp_path) as shop:
        spec = {"preDeploy": [{"command": ["migrate"], "timeout": "1h"}]} if is_hook else JOB
        await shop.up(service("app", **spec), service("worker"))
        await shop.up(service("app", 2, "serve", **spec), service("worker", 2, "crash"), wait_s=900)
        (task,) = (t for t in shop.view.tasks.values() if t.active and t.desired.spec.env["MODE"] == "serve")
        completed = replace(task.observed, state=TaskState.COMPLETED, exit_code=0, finished_at_ms=CLOCK.wall_ms())
        await shop.put(keys.task_observed(task.id), completed)
        await CLOCK.sleep(30)
        await report(shop, "worker", state=TaskState.RUNNING, started_at_ms=CLOCK.wall_ms())
        assert shop.list_statuses() == {1: "HEALTHY", 2: "HEALTHY"}


@pytest.mark.extended
@virtually
async def test_crashes_during_an_outage_of_an_unchanged_database_are_tolerated_until_the_deadline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(database(16), service("web"))
        await report(shop, "db", state=TaskState.STARTING)
        await shop.up(service("web", 2, "crash"))
        assert get_state(shop) == "MONITORING"
        await CLOCK.sleep(600)
        assert map_versions(shop) == {"web": 1}


@virtually
async def test_only_the_changes_of_the_failed_command_are_rolled_back(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(*map(service, ("web", "scaled", "removed-before", "removed-during", "orphan")))
        await shop.scale("scaled", 0)
        await shop.remove("removed-before", "orphan")
        await shop.up(service("web", 2, "slow"), removed=["orphan"])
        await shop.remove("removed-during")
        await report(shop, "web", state=TaskState.BACKOFF, retries=2)
        assert map_versions(shop) == {"web": 1, "orphan": 1}


@virtually
async def test_a_paused_release_is_not_left_to_the_client_while_it_may_be_migrating(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", **UPLOADS))
        await shop.up(service("web", 2, "unhealthy", {"autoRollback": False}, **UPLOADS))
        assert get_state(shop) == "WAITING"


@virtually
async def test_a_release_that_waits_for_a_stopped_service_fails_at_the_deadline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("api"))
        await shop.scale("api", 0)
        await shop.up(service("web", 2, after=[{"workload": "api"}]), wait_s=700)
        assert get_state(shop) == "DONE"
        assert "it is scaled to 0" in get_release(shop, 2).reason


@virtually
async def test_the_restarts_of_one_command_are_released_and_rolled_back_together(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("worker"))
        await shop.push("v2")
        for name in ("web", "worker"):
            fields = {"action": workload_pb2.ROLLOUT_ACTION_RESTART, "keep_files": True, "images_resolved": True}
            await shop.rollouts.UpdateRollout(
                workload_pb2.UpdateRolloutRequest(namespace="shop", name=name, **fields), context()
            )
        assert [change.service for change in get_release(shop, 2).changes] == ["web", "worker"]
        await CLOCK.sleep(3)
        await report(shop, "worker", state=TaskState.BACKOFF, retries=2)
        assert shop.list_statuses() == {1: "HEALTHY", 2: "FAILED", 3: "HEALTHY"}
        assert shop.map_digests() == {"web": "v1", "worker": "v1"}


@virtually
async def test_a_rollback_conflicts_with_a_migration_that_starts_after_its_plan(tmp_path, monkeypatch):
    plan, decisions = planner.plan_auto_rollback, []

    def withhold_rollback(view, project, *args):
        if (decision := plan(view, project, *args)).plan is None:
            return decision
        decisions.append(decision)
        return planner.Decision(project.releases[-1])

    monkeypatch.setattr("cloudless.coordinator.controllers.compose_projects.plan_auto_rollback", withhold_rollback)
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("migrate", **JOB))
        migration = service("migrate", 2, "serve", placement={"nodeSelector": {"disk": "ssd"}}, **JOB)
        await shop.up(service("web", 2, "fail", **JOB), migration)
        decision = decisions[-1]
        await shop.put(keys.node_spec("n1"), NodeSpec(labels={"disk": "ssd"}))
        await CLOCK.sleep(5)
        (task_id,) = (key for key in shop.view.tasks_of("shop", "migrate") if not shop.view.tasks[key].ended)
        assert Precondition(keys.task_desired(task_id), 0) in decision.preconditions
