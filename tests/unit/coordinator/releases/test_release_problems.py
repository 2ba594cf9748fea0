"""Failed deployments are problems even without automatic release rollbacks."""

from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import TaskState
from cloudless.core.monitoring.problems.problem_list import find_suspects, find_workload_problems
from cloudless.core.monitoring.problems.release_problems import find_release_problems
from cloudless.core.monitoring.problems.workloads.causes import link_workload_causes
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import UPLOADS, report, service
from tests.unit.coordinator.releases.shop import run_shop


def web(version, mode="", **rollout):
    return service("web", version, mode, rollout={"rollbackRelease": False, **rollout})


def plain(version, mode="", **rollout):
    manifest = web(version, mode, **rollout)
    manifest["metadata"].pop("labels")
    return manifest


def list_problems(shop):
    workloads = find_workload_problems(shop.view, find_suspects(shop.view), CLOCK.wall_ms()).problems
    return link_workload_causes(shop.view, [*find_release_problems(shop.view, lambda _: True), *workloads])


@virtually
async def test_a_failed_release_causes_its_crash_and_remains_a_warning_after_a_requested_rollback(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2, "crash"))
        await report(shop, "web", state=TaskState.BACKOFF, retries=3)
        release, crash = list_problems(shop)
        assert (release.id, release.reason, crash.causes) == ("release-failed/shop/2", "failed", (release.id,))
        assert [action.kind for action in release.actions] == ["compose-logs", "compose-rollback"]
        await shop.roll_back()
        (restored,) = list_problems(shop)
        assert (restored.id, restored.severity, restored.since_ms) == (release.id, "warning", release.since_ms)
        assert restored.message == "release 2 of shop failed and was rolled back to release 1: web keeps crashing"
        await shop.up(web(1))
        assert list_problems(shop) == []


@virtually
async def test_the_rollback_of_a_healthy_release_and_a_stopped_service_are_no_problem(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2))
        await shop.roll_back()
        assert list_problems(shop) == []
        await shop.up(web(3, "crash"))
        await shop.scale("web", 0)
        assert list_problems(shop) == []


@virtually
async def test_the_rollback_of_one_service_names_both_releases(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2, "crash"), wait_s=700)
        (problem,) = list_problems(shop)
        assert problem.message.startswith("release 2 of shop failed, and web was rolled back to release 1: no progress")
        assert problem.reason == "rolled-back"
        await shop.up(web(1))
        assert list_problems(shop) == []


@virtually
async def test_the_failed_rollouts_of_a_plain_workload(tmp_path):
    async with run_shop(tmp_path) as shop:
        for manifest in (plain(1), plain(2, "crash")):
            await shop.apply(manifest)
            await CLOCK.sleep(700)
        (problem,) = list_problems(shop)
        assert "generation 2 failed and was rolled back to generation 1" in problem.message
        assert (problem.id, problem.severity) == ("rollout-failed/shop/web", "warning")
        await shop.apply(plain(3, "crash", autoRollback=False))
        await CLOCK.sleep(700)
        rollout, crash = list_problems(shop)
        assert (rollout.severity, rollout.causes) == ("error", (crash.id,))


@virtually
async def test_a_requested_rollback_removes_the_note_about_the_wait(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web", 1, **UPLOADS))
        await shop.up(service("web", 2, "unhealthy", **UPLOADS))
        assert "the rollback waits" in list_problems(shop)[0].message
        await shop.roll_back()
        (restored,) = list_problems(shop)
        assert restored.message.endswith("was rolled back to release 1: web is not ready: curl exited with code 7")
        assert not any(release.auto_rollback.notes for release in await shop.list_releases())


@virtually
async def test_the_fix_suggests_no_logs_for_a_task_that_never_started(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(web(1))
        await shop.up(web(2, "crash"))
        await report(shop, "web", state=TaskState.BACKOFF, retries=3, started_at_ms=0)
        assert list_problems(shop)[0].actions[0].command == "cloudless workload explain shop/web"
        (task,) = (task for task in shop.view.tasks.values() if task.active)
        await shop.roll_back()
        await shop.put(keys.task_observed(task.id), replace(shop.view.tasks[task.id].observed, started_at_ms=0))
        assert list_problems(shop)[0].actions[0].command == "cloudless compose history -p shop -o wide"
