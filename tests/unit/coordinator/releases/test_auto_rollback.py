"""The leader rolls back a failed release as a whole, except where that would endanger data."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import HeldVolume, TaskState, VolumeProtection, VolumeRecord
from cloudless.core.monitoring.problems.release_problems import find_release_problems
from cloudless.core.state.releases import find_project
from cloudless.rpc.v1 import workload_pb2
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import (
    ROLLED_BACK,
    UPLOADS,
    get_release,
    map_versions,
    report,
    service,
)
from tests.unit.coordinator.releases.shop import AFTER_MIGRATION, JOB, SETTLE_S, build_manifest, mount, run_shop


def list_problems(shop):
    return [(problem.severity, problem.message) for problem in find_release_problems(shop.view, lambda _: True)]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("mode", "spec", "reason"),
    [
        ("crash", {}, "web keeps crashing: exit code 1"),
        ("crash", UPLOADS, "web keeps crashing: exit code 1"),
        ("fail", {}, "web keeps failing: exit code 1"),
        ("fail", JOB, "web failed and will not be restarted: exit code 1"),
        ("unhealthy", {}, "web is not ready: curl exited with code 7"),
    ],
)
@virtually
async def test_a_failed_release_is_rolled_back_promptly_and_as_a_whole(tmp_path, mode, spec, reason):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", 1, "serve", **spec), service("worker"))
        await shop.up(service("web", 2, mode, **spec), service("worker", 2), service("added", 2), wait_s=15)
        assert map_versions(shop) == {"web": 1, "worker": 1}
        assert shop.list_statuses() == ROLLED_BACK
        assert get_release(shop, 3).created_by == "cluster"
        message = f"release 2 of shop failed and was rolled back to release 1: {reason}"
        assert list_problems(shop) == [("warning", message)]
        request = workload_pb2.GetRolloutRequest(namespace="shop", name="worker", generation=2)
        outcome = (await shop.rollouts.GetRollout(request, context())).outcome
        assert (outcome.reason, outcome.message) == ("rolled-back", f"release 2 was rolled back: {reason}")


@virtually
async def test_deploying_the_reverted_files_ends_the_warning_without_a_restart(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("db"))
        await shop.up(service("web", 2, "crash"))
        shop.started.clear()
        await shop.up(service("db"))
        assert list_problems(shop)
        await shop.up(service("web"), service("db"))
        assert (list_problems(shop), shop.started) == ([], [])


@virtually
async def test_a_first_deployment_and_its_corrections_stay_in_place(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", 1, "crash"))
        await shop.up(service("web", 2, "crash"), wait_s=700)
        assert shop.list_statuses() == {1: "FAILED", 2: "FAILED"}
        assert shop.get_record("web").spec.env["V"] == "2"


@virtually
async def test_a_release_that_has_become_healthy_is_not_rolled_back(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2))
        await report(shop, "web", 700, state=TaskState.BACKOFF, retries=9)
        assert shop.list_statuses() == {1: "HEALTHY", 2: "HEALTHY"}


@virtually
async def test_a_broken_service_neither_blocks_nor_exposes_the_releases_of_other_services(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("reports", 1, "crash"))
        await shop.up(service("web", 2))
        await shop.up(service("web", 3, "crash"))
        assert map_versions(shop) == {"web": 2}
        assert shop.started.count("reports") == 1


@virtually
async def test_the_failure_action_pause_leaves_the_release_to_the_user(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("worker"))
        await shop.up(service("web", 2, "crash", {"autoRollback": False}), service("worker", 2), wait_s=700)
        assert map_versions(shop) == {"worker": 2}
        assert get_release(shop, 2).auto_rollback.notes == ("the `failure_action` of web is not `rollback`",)
        assert [severity for severity, _ in list_problems(shop)] == ["error"]


@virtually
async def test_a_service_that_became_healthy_on_a_volume_stays_with_its_new_dependencies(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", **UPLOADS), service("worker"))
        web = service("web", 2, after=[{"workload": "cache", "condition": "STARTED"}], **UPLOADS)
        await shop.up(web, service("cache", 2), service("worker", 2, "crash", after=[{"workload": "web"}]))
        assert map_versions(shop) == {"web": 2, "cache": 2, "worker": 1}
        assert get_release(shop, 2).auto_rollback.notes == (
            "web stays on the new version, because it has become healthy on a writable volume",
            "cache stays on the new version, because web depends on it",
        )


@virtually
async def test_a_version_that_became_healthy_in_an_interrupted_release_is_not_downgraded(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", **UPLOADS), service("worker"))
        await shop.up(service("web", 2, **UPLOADS), service("worker", 2, "slow"))
        await shop.up(service("web", 3, "crash", **UPLOADS))
        assert map_versions(shop) == {"web": 2, "worker": 1}


@pytest.mark.extended
@pytest.mark.parametrize("image", ["postgres", "custom"])
@virtually
async def test_a_database_that_has_started_with_a_new_image_is_never_downgraded(tmp_path, image):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("db", image=f"{image}:16", volumes=mount("data")), service("web"))
        if image == "custom":
            (volume_id,) = (id for task in shop.view.tasks.values() for id in task.desired.volume_ids.values())
            volume = HeldVolume(id=volume_id, namespace="shop", name="data", database="PostgreSQL")
            await shop.put(keys.node_info("n1"), replace(shop.view.nodes["n1"].info, volumes=(volume,)))
        await shop.up(service("db", 2, "crash", image=f"{image}:17", volumes=mount("data")), service("web", 2))
        await CLOCK.sleep(1300)
        assert shop.get_record("db").spec.image == f"{image}:17"
        assert map_versions(shop) == {"web": 1}
        assert [severity for severity, _ in list_problems(shop)] == ["error"]


@virtually
async def test_a_database_that_fails_on_a_new_setting_is_rolled_back(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("db", image="postgres:16", volumes=mount("data")))
        await shop.up(service("db", 2, "crash", image="postgres:16", volumes=mount("data")))
        assert map_versions(shop) == {"db": 1}


@pytest.mark.extended
@pytest.mark.parametrize("after", [AFTER_MIGRATION, []])
@virtually
async def test_a_migration_is_never_interrupted_or_repeated(tmp_path, after):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web", after=after), service("worker"))
        await shop.up(service("migrate", 2, "serve", **JOB), service("worker", 2, "fail"), wait_s=1000)
        assert map_versions(shop) == {"migrate": 2, "web": 1}
        assert get_release(shop, 2).auto_rollback.notes == ("the rollback waits until job migrate has finished",)
        await report(shop, "migrate", state=TaskState.COMPLETED, exit_code=0)
        assert map_versions(shop) == {"web": 1, "worker": 1}
        assert shop.started.count("migrate") == 2


@virtually
async def test_a_failed_migration_does_not_disturb_the_services_that_wait_for_it(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web", after=AFTER_MIGRATION))
        await shop.up(service("migrate", 2, "fail", **JOB), service("web", 2, after=AFTER_MIGRATION))
        assert shop.list_statuses() == ROLLED_BACK
        assert shop.started.count("web") == 1


@pytest.mark.extended
@pytest.mark.parametrize("recovers", [False, True])
@virtually
async def test_an_unready_task_with_a_volume_has_until_the_progress_deadline(tmp_path, recovers):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", **UPLOADS))
        await shop.up(service("web", 2, "unhealthy", **UPLOADS), wait_s=580)
        assert map_versions(shop) == {"web": 2}
        await report(shop, "web", **({"ready": True, "readiness_failure": ""} if recovers else {}))
        assert shop.list_statuses() == ({1: "HEALTHY", 2: "HEALTHY"} if recovers else ROLLED_BACK)


@virtually
async def test_crashes_are_tolerated_until_a_restarted_database_is_available(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("cache", image="redis:7"), service("web"))
        await shop.up(service("cache", 2, "slow", image="redis:7"), service("web", 2, "crash"))
        await report(shop, "cache", 70, state=TaskState.RUNNING, started_at_ms=CLOCK.wall_ms())
        assert len(shop.list_statuses()) == 2
        await report(shop, "web", retries=3, started_at_ms=CLOCK.wall_ms())
        assert shop.list_statuses() == ROLLED_BACK


@pytest.mark.extended
@virtually
async def test_a_new_service_that_never_starts_fails_the_release_at_the_deadline(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2), service("added", 2, "slow"), wait_s=590)
        assert map_versions(shop) == {"web": 2}
        await CLOCK.sleep(SETTLE_S)
        assert shop.list_statuses() == ROLLED_BACK


@virtually
async def test_a_service_is_not_moved_to_another_volume_without_a_confirmation(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", volumes=mount("old")))
        await shop.up(service("web", 2, "crash", volumes=mount("new")), wait_s=700)
        assert shop.get_record("web").spec.volumes[0].claim == "new"
        assert "would use volume old instead of volume new" in get_release(shop, 2).auto_rollback.notes[0]


@pytest.mark.extended
@pytest.mark.parametrize("action", ["scale", "remove"])
@virtually
async def test_a_rollback_does_not_undo_what_a_user_did_during_the_release(tmp_path, action):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"), service("worker"))
        await shop.up(service("web", 2, "slow"), service("worker", 2))
        await (shop.scale("worker", 0) if action == "scale" else shop.remove("worker"))
        await CLOCK.sleep(700)
        assert map_versions(shop) == {}
        assert get_release(shop, 2).auto_rollback.state.value == "SKIPPED"


@virtually
async def test_a_blocked_rollback_is_reported_and_retried(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", aliases=["www"], discoverPorts=True))
        await shop.up(service("web", 2, "slow"))
        await shop.apply({**build_manifest("www", replicas=0), "metadata": {"name": "www", "namespace": "shop"}})
        await report(shop, "web", state=TaskState.BACKOFF, retries=2)
        assert "the alias www conflicts" in list_problems(shop)[0][1]
        await shop.remove("www")
        assert shop.list_statuses() == ROLLED_BACK


@virtually
async def test_a_project_without_safe_releases_gets_them_with_its_next_deployment(tmp_path):
    async def read_default():
        return (await shop.releases.ListReleases(ListReleasesRequest(namespace="shop"), context())).safe_releases

    async with run_shop(tmp_path) as shop:
        assert await read_default()
        await shop.up(service("web", rollout={"rollbackRelease": False}))
        await shop.put(keys.project("shop"), replace(find_project(shop.view, "shop"), safe_releases=False))
        assert await read_default()
        await shop.up(service("web", 2, "crash"))
        assert (shop.list_statuses(), map_versions(shop)) == (ROLLED_BACK, {"web": 1})
        assert not shop.get_record("web").spec.rollout.rollback_release
        assert find_project(shop.view, "shop").safe_releases


@virtually
async def test_a_release_that_was_rolled_back_gets_another_attempt(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("worker", 1, "serve", **JOB))
        for _ in range(2):
            await shop.up(service("worker", 2, "fail", **JOB))
        assert (shop.started.count("worker"), map_versions(shop)) == (5, {"worker": 1})


@virtually
async def test_the_plan_of_a_rollback_says_that_its_target_has_failed(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await shop.up(service("web", 2, "crash"))
        plan = await shop.roll_back(number=2, dry_run=True)
        assert plan.notes[0].startswith("release 2 failed when it was deployed")


@pytest.mark.parametrize("job_version", [1, 2])
@virtually
async def test_a_release_whose_snapshot_fails_is_rolled_back_before_its_migration(tmp_path, job_version):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("migrate", **JOB), service("web", after=AFTER_MIGRATION))
        directory = HeldVolume(id="v", namespace="shop", name="db", pooled=True)
        await shop.put(keys.node_info("n1"), replace(shop.view.nodes["n1"].info, volumes=(directory,)))
        volume = VolumeRecord(namespace="shop", name="db", id="v", node_id="n1", agent_id="a1")
        await shop.put(keys.volume("shop", "db"), replace(volume, protection=VolumeProtection()))
        shop.started.clear()
        manifests = service("migrate", job_version, **JOB), service("web", 2, after=AFTER_MIGRATION)
        await shop.up(*manifests, wait_s=1, restarts=[{"workload": "migrate"}] if job_version == 1 else [])
        await CLOCK.sleep(3 * SETTLE_S)
        assert (map_versions(shop), shop.list_statuses()) == ({"web": 1}, ROLLED_BACK)
        assert shop.started == (["migrate"] if job_version == 1 else [])  # The restored release contains version 1.
        assert "migrate was not started: the snapshot of volume db has failed: no pool" in get_release(shop, 2).reason
