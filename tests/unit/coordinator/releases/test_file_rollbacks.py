"""An automatic rollback restores mounted files, and does not take their change for a migration."""

from dataclasses import replace

import pytest

from cloudless.coordinator.agents.assignments import _to_assignment
from cloudless.core import keys
from cloudless.core.model import ArtifactKind, AutoRollbackState, TaskState
from cloudless.core.text.folder_names import build_folder_name
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.auto_rollback_fixtures import ROLLED_BACK, get_release, report, service
from tests.unit.coordinator.releases.shop import mount, run_shop

FILE, DIRECTORY = build_folder_name("site.conf", is_file=True), build_folder_name("html", is_file=False)
ROUTED = {
    "ports": [{"name": "http", "containerPort": 80}],
    "ingress": [{"host": "shop.test", "port": "http"}],
    "readinessProbe": {"tcp": {"port": "http"}},
}
STARTING = {"ready": False, "ready_since_ms": 0, "message": "not ready: status 502"}
SYMPTOMS = {
    "crash": {"state": TaskState.BACKOFF, "ready": False, "restarts": 2, "retries": 2, "exit_code": 1},
    "error page": {"ready": False, "readiness_failure": "status 500"},
}


def mount_folder(name, path="/site", **fields):
    return [entry | {"name": name} for entry in mount(name, path, folder=name, **fields)]


async def release(shop, digest, *manifests, folder=FILE, wait_s=40):
    await shop.push(digest, folder, ArtifactKind.FOLDER)
    await shop.up(*manifests, wait_s=wait_s)


async def fail(shop, name, wait_s=15, **fields):
    """Report the state of a service's newest task as soon as it has started."""
    generation = shop.get_record(name).task_generation
    for _ in range(100):
        tasks = [task for task in shop.view.tasks.values() if task.desired.workload == name and task.observed]
        if new := [task for task in tasks if task.desired.task_generation == generation]:
            await shop.put(keys.task_observed(new[0].id), replace(new[0].observed, **fields))
            return await CLOCK.sleep(wait_s)
        await CLOCK.sleep(0.2)
    raise AssertionError(f"{name} has no new task")


def map_folders(shop):
    running = shop.map_running().items()
    return {name: [volume.folder_digest for volume in spec.volumes if volume.folder] for name, spec in running}


@pytest.mark.parametrize("folder", [FILE, DIRECTORY])
@pytest.mark.parametrize("symptom", SYMPTOMS)
@virtually
async def test_a_typo_is_rolled_back_without_waiting(tmp_path, folder, symptom):
    web = service("web", volumes=[*mount_folder(folder), *mount("uploads")])
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", web, folder=folder)
        await release(shop, "typo", web, folder=folder, wait_s=0)
        await fail(shop, "web", **SYMPTOMS[symptom])
        assert (shop.list_statuses(), map_folders(shop)) == (ROLLED_BACK, {"web": ["good"]})
        assert not get_release(shop, 3).auto_rollback.is_partial
        (task,) = (task for task in shop.view.tasks.values() if task.active)
        assert _to_assignment(shop.view, task).reverted_folder_digests == ("typo",)


@virtually
async def test_a_newly_mounted_file_is_unmounted(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(service("web"))
        await release(shop, "typo", service("web", volumes=mount_folder(FILE)), wait_s=0)
        await fail(shop, "web", **SYMPTOMS["error page"])
        assert (shop.list_statuses(), map_folders(shop)) == (ROLLED_BACK, {"web": []})


@virtually
async def test_another_change_of_the_service_may_still_be_a_migration(tmp_path):
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", service("web", volumes=mount_folder(FILE)))
        await release(shop, "typo", service("web", 2, volumes=mount_folder(FILE)), wait_s=0)
        await fail(shop, "web", **SYMPTOMS["error page"])
        assert get_release(shop, 2).auto_rollback.state is AutoRollbackState.WAITING


@pytest.mark.parametrize(("version", "digest"), [(1, "good"), (2, "typo")])
@virtually
async def test_a_healthy_service_keeps_a_shared_folder_only_if_more_than_its_files_changed(tmp_path, version, digest):
    volumes = mount_folder(DIRECTORY, shared=True)
    web = service("web", volumes=volumes)
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", web, service("php", volumes=volumes), folder=DIRECTORY)
        await release(shop, "typo", web, service("php", version, volumes=volumes), folder=DIRECTORY, wait_s=0)
        await fail(shop, "web", **STARTING)
        await report(shop, "web", **SYMPTOMS["error page"])
        assert [volume.folder_digest for name in ("web", "php") for volume in shop.get_record(name).spec.volumes] == [
            digest
        ] * 2
        notes = " ".join(get_release(shop, 2).auto_rollback.notes)
        assert ("./html keeps its new files" in notes) == (digest == "typo")


@virtually
async def test_healthy_code_in_a_directory_is_not_downgraded_over_the_data_in_another_volume(tmp_path):
    data = {"name": "data", "mountPath": "/data", "persistent": True, "claim": "data"}
    app = service("app", volumes=[*mount_folder(DIRECTORY), data])
    async with run_shop(tmp_path) as shop:
        await release(shop, "old", app, service("web"), folder=DIRECTORY)
        await release(shop, "new", app, service("web", 2, "slow"), folder=DIRECTORY, wait_s=1300)
        assert get_release(shop, 3).restored_number == 1
        assert shop.get_record("app").spec.volumes[0].folder_digest == "new"


@virtually
async def test_an_old_task_that_kept_running_is_replaced_to_restore_its_files(tmp_path):
    start_first = {"maxSurge": 1, "maxUnavailable": 0, "overlapVolumes": True}
    web = service("web", rollout=start_first, volumes=mount_folder(FILE))
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", web)
        (old_id,) = shop.view.tasks
        await release(shop, "typo", web, wait_s=0)
        await fail(shop, "web", wait_s=60, **SYMPTOMS["crash"])
        assert map_folders(shop) == {"web": ["good"]}
        assert shop.view.tasks[old_id].ended


@pytest.mark.parametrize(
    ("folder", "startup_s", "limit_s"),
    [(FILE, 1, 60), (FILE, 30, 90), (DIRECTORY, 1, None)],
)
@virtually
async def test_a_site_that_stays_down_with_an_edited_file_fails_early(tmp_path, folder, startup_s, limit_s):
    web = service("web", volumes=mount_folder(folder), **ROUTED)
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", web, folder=folder)
        (task,) = shop.view.tasks.values()
        await report(shop, "web", ready_since_ms=task.observed.started_at_ms + startup_s * 1000)
        await release(shop, "typo", web, folder=folder, wait_s=0)
        await fail(shop, "web", wait_s=(limit_s or 100) - 5, **STARTING)
        assert shop.list_statuses()[2] == "DEPLOYING"
        await CLOCK.sleep(25)
        if limit_s:
            assert shop.list_statuses() == ROLLED_BACK
            assert get_release(shop, 2).reason.endswith("after its start with the changed files: not ready: status 502")
        else:
            assert shop.list_statuses()[2] == "DEPLOYING"


@pytest.mark.parametrize(("image", "status"), [("nginx:1", "FAILED"), ("postgres:17", "DEPLOYING")])
@virtually
async def test_a_published_port_counts_as_a_site_unless_it_belongs_to_a_database(tmp_path, image, status):
    ports = [{"name": "http", "containerPort": 80, "publish": 8080}]
    web = service("web", image=image, volumes=mount_folder(FILE), ports=ports, readinessProbe=ROUTED["readinessProbe"])
    async with run_shop(tmp_path) as shop:
        await release(shop, "good", web)
        await release(shop, "typo", web, wait_s=0)
        await fail(shop, "web", wait_s=70, **STARTING)
        assert shop.list_statuses()[2] == status
