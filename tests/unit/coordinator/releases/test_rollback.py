"""A rollback restores all services of an earlier release together, or changes nothing."""

from dataclasses import replace

import pytest

from cloudless.coordinator.state import release_transactions
from cloudless.coordinator.state.group_commit import CommitSettings
from cloudless.core import keys
from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.core.compose.plan.manifests import as_stopped
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import NODE_LABEL, ArtifactKind, Role, VolumeRecord
from cloudless.core.volumes.names import IMAGE_VOLUME
from cloudless.errors import Conflict, Denied, NotFound, TooLarge
from cloudless.rpc.v1 import workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import be
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.shop import AFTER_MIGRATION, JOB, build_manifest, mount, run_shop

WEB, WORKER = build_manifest("web"), build_manifest("worker")
CRASH = {"MODE": "crash"}
MIGRATE, WEB_AFTER_MIGRATION = build_manifest("migrate", **JOB), build_manifest("web", after=AFTER_MIGRATION)


async def deploy_bad_release(shop, digest="v2", **spec):
    await shop.push(digest)
    await shop.up(build_manifest("web", env=CRASH, **spec), WORKER)


@virtually
async def test_all_services_get_the_earlier_image_although_its_tag_was_reused(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await deploy_bad_release(shop)
        assert shop.map_digests() == {"web": "v1", "worker": "v2"}
        revision = shop.view.revision
        preview = await shop.roll_back(dry_run=True, wait_s=0)
        assert shop.view.revision == revision
        response = await shop.roll_back()
        assert (response.restored_number, response.number, response.changes) == (1, 3, preview.changes)
        assert {workload.mod_revision for workload in shop.view.workloads.values()} == {response.header.revision}
        assert shop.map_digests() == {"web": "v1", "worker": "v1"}
        assert shop.started.count("web") == 2  # The task that never stopped serving is not replaced.
        assert shop.list_statuses() == {1: "HEALTHY", 2: "FAILED", 3: "HEALTHY"}
        results = (await shop.up(WEB, WORKER)).results  # The tag refers to the restored image again.
        assert [result.action for result in results] == ["unchanged", "unchanged"]


@virtually
async def test_two_bad_releases_are_undone_by_one_rollback_and_a_second_rollback_needs_a_target(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await deploy_bad_release(shop)
        await deploy_bad_release(shop, "v3")
        first = await shop.roll_back(options={"request_id": "r1"})
        repeated = await shop.roll_back(options={"request_id": "r1"})
        assert (first.restored_number, first.number, repeated.number, repeated.changes) == (1, 4, 4, first.changes)
        with pytest.raises(Conflict, match="already been rolled back to release 1"):
            await shop.roll_back()
        assert (await shop.roll_back(number=1)).number == 0
        assert list(shop.list_statuses()) == [1, 2, 3, 4]


@virtually
async def test_the_default_target_skips_a_healthy_release_that_was_reverted(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await shop.push("v2")
        await shop.up(WEB, WORKER)
        await shop.roll_back(wait_s=0)
        await deploy_bad_release(shop, "v3")
        assert shop.list_statuses() == {1: "HEALTHY", 2: "HEALTHY", 3: "INTERRUPTED", 4: "FAILED"}
        assert (await shop.roll_back()).restored_number == 1


@virtually
async def test_a_service_that_was_rolled_back_automatically_is_not_restarted(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await deploy_bad_release(shop, rollout={"progressDeadlineSeconds": 10})
        assert shop.get_record("web").rollback_of
        assert (await shop.list_releases())[0].reason == "web was rolled back"
        shop.started.clear()
        await shop.roll_back()
        assert (shop.started, shop.map_digests()) == (["worker"], {"web": "v1", "worker": "v1"})
        assert shop.list_statuses() == {1: "HEALTHY", 2: "FAILED", 3: "HEALTHY"}


@virtually
async def test_a_renamed_service_is_restored_after_its_successor_has_released_the_volume(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("data")))
        volume = shop.view.entries_of(VolumeRecord)["shop", "data"]
        await shop.remove("db")
        await shop.up(build_manifest("postgres", volumes=mount("data")))
        response = await shop.roll_back(wait_s=0)
        assert [(change.service, change.action) for change in response.changes] == [
            ("db", "added"),
            ("postgres", "removed"),
        ]
        assert shop.get_record("db").spec.replicas == 0
        await CLOCK.sleep(40)
        assert list(shop.map_running()) == ["db"]
        assert shop.view.entries_of(VolumeRecord)["shop", "data"].record.id == volume.record.id


@virtually
async def test_a_running_service_gets_its_volume_back_only_after_the_removed_service_has_released_it(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("data")))
        await shop.up(build_manifest("db"))
        await shop.up(build_manifest("postgres", volumes=mount("data")))
        await shop.roll_back(number=1, wait_s=0)
        assert shop.get_record("db").spec.replicas == 0
        await CLOCK.sleep(40)
        assert {name: spec.volumes[0].claim for name, spec in shop.map_running().items()} == {"db": "data"}
        assert shop.list_statuses()[4] == "HEALTHY"


@pytest.mark.parametrize(("run_jobs", "started"), [(False, ["web"]), (True, ["migrate", "web"])])
@virtually
async def test_a_completed_migration_gets_its_earlier_spec_but_runs_again_only_on_request(tmp_path, run_jobs, started):
    async with run_shop(tmp_path) as shop:
        await shop.up(MIGRATE, WEB_AFTER_MIGRATION)
        await shop.push("v2")
        await shop.up(MIGRATE, WEB_AFTER_MIGRATION)
        shop.started.clear()
        await shop.roll_back(run_jobs=run_jobs)
        assert (shop.started, shop.map_digests()) == (started, {"web": "v1"})
        assert shop.get_record("migrate").spec.image_digest == "v1"
        assert shop.list_statuses()[3] == "HEALTHY"


@virtually
async def test_a_failed_migration_is_replaced_by_the_earlier_migration(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(MIGRATE, WEB_AFTER_MIGRATION)
        await shop.push("v2")
        await shop.up(build_manifest("migrate", env={"MODE": "fail"}, **JOB), WEB_AFTER_MIGRATION)
        shop.started.clear()
        await shop.roll_back()
        assert (shop.started, shop.map_digests()) == (["migrate"], {"web": "v1"})
        assert shop.list_statuses() == {1: "HEALTHY", 2: "FAILED", 3: "HEALTHY"}


@virtually
async def test_a_migration_that_was_rolled_back_automatically_does_not_block_the_restored_services(tmp_path):
    async with run_shop(tmp_path) as shop:
        migrate = build_manifest("migrate", rollout={"progressDeadlineSeconds": 10}, **JOB)
        await shop.up(MIGRATE)
        await shop.push("v2")  # Only a completed rollout provides the stable template for an automatic rollback.
        await shop.up(migrate, WEB_AFTER_MIGRATION)
        await shop.up(migrate, build_manifest("web", after=AFTER_MIGRATION, env={"VERSION": "2"}))
        await shop.up(build_manifest("migrate", rollout={"progressDeadlineSeconds": 10}, env={"MODE": "slow"}, **JOB))
        assert shop.get_record("migrate").rollback_of
        shop.started.clear()
        await shop.roll_back(number=2)
        assert (shop.started, dict(shop.map_running()["web"].env)) == (["web"], {})
        assert shop.list_statuses()[5] == "HEALTHY"


@virtually
async def test_a_stopped_service_is_restored_but_stays_stopped(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await shop.push("v2")
        await shop.up(WEB, as_stopped(build_manifest("worker", replicas=3)))
        response = await shop.roll_back()
        worker = shop.get_record("worker")
        assert (worker.spec.image_digest, worker.spec.replicas, worker.annotations[STOPPED_ANNOTATION]) == (
            "v1",
            0,
            "1",
        )
        assert list(response.notes) == ["service worker stays stopped"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("later_values", "expected_version"),
    [([True], 1), ([True, True], 1), ([False], 2), ([True, False], 3), ([False, True], 2)],
)
@virtually
async def test_a_secret_is_restored_only_as_far_back_as_its_last_rotation(tmp_path, later_values, expected_version):
    async with run_shop(tmp_path) as shop:
        secrets = [{"name": "key", "env": "KEY"}]
        await shop.set_secret(b"first", from_compose=True)
        await shop.up(build_manifest("web", secrets=secrets))
        for number, from_compose in enumerate(later_values):
            await shop.set_secret(b"value %d" % number, from_compose=from_compose)
            await shop.up(build_manifest("web", secrets=secrets, env={"RELEASE": str(number)}))
        response = await shop.roll_back(number=1)
        web = shop.map_running()["web"]
        assert (web.secrets[0].version, dict(web.env)) == (expected_version, {})
        assert bool(response.notes) is (expected_version != 1)


@virtually
async def test_a_restored_config_survives_a_restart(tmp_path):
    async with run_shop(tmp_path) as shop:
        web = build_manifest("web", files=[{"path": "/settings", "config": "settings"}])
        await shop.set_config(b"good")
        await shop.up(web)
        await shop.set_config(b"bad")
        assert (await shop.up(web, restarts=[{"workload": "web", "new_values": True}])).release == 2
        await shop.roll_back()
        request = workload_pb2.UpdateRolloutRequest(namespace="shop", name="web", action="ROLLOUT_ACTION_RESTART")
        await shop.rollouts.UpdateRollout(request, context())
        assert shop.get_record("web").spec.files[0].version == 1


@virtually
async def test_a_deleted_image_blocks_the_rollback_before_any_change(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(WEB, WORKER)
        await shop.up(build_manifest("web", image="other:1"), build_manifest("worker", image="other:1"))
        await shop.delete_key(keys.artifact("shop", "image", "app:1"))
        before = dict(shop.view.workloads)
        with pytest.raises(Conflict, match="cannot restore release 1: version v1 of image app:1 has been deleted"):
            await shop.roll_back()
        assert shop.view.workloads == before


@pytest.mark.parametrize(
    ("old_volume_exists", "expected"),
    [
        (True, "service db would use volume old instead of volume new at /data"),
        (False, "service db would start with an empty volume at /data, because volume old no longer exists"),
    ],
)
@virtually
async def test_a_different_or_empty_volume_must_be_accepted(tmp_path, old_volume_exists, expected):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("old")))
        await shop.up(build_manifest("db", volumes=mount("new")))
        if not old_volume_exists:
            await shop.delete_key(keys.volume("shop", "old"))
        assert list((await shop.roll_back(dry_run=True)).volume_changes) == [expected]
        with pytest.raises(Conflict, match="needs a confirmation"):
            await shop.roll_back()
        await shop.roll_back(accepted_volume_changes=[expected])
        assert shop.get_record("db").spec.volumes[0].claim == "old"
        assert ("shop", "new") in shop.view.entries_of(VolumeRecord)


@pytest.mark.parametrize("claim", ["old", "new"])
@virtually
async def test_a_different_volume_must_be_accepted_after_the_rename_of_a_service(tmp_path, claim):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("old")))
        await shop.remove("db")
        await shop.up(build_manifest("mysql", volumes=mount(claim)), removed=["db"])
        expected = ["service db would have volume old at /data, where service mysql now has volume new"]
        assert list((await shop.roll_back(dry_run=True)).volume_changes) == (expected if claim == "new" else [])


@virtually
async def test_a_restored_replica_whose_volume_was_deleted_must_be_accepted(tmp_path):
    async with run_shop(tmp_path) as shop:
        for replicas in (2, 1):
            await shop.up(
                build_manifest(
                    "db", replicas=replicas, volumes=[{"name": "data", "mountPath": "/data", "persistent": True}]
                )
            )
        assert not (await shop.roll_back(dry_run=True)).volume_changes
        await shop.delete_key(keys.volume("shop", "db.data.1"))
        with pytest.raises(Conflict, match=r"empty volume at /data, because volume db\.data\.1 no longer exists"):
            await shop.roll_back()


@pytest.mark.parametrize(("synced_folders", "digest"), [([], "f2"), (["site"], "f1")])
@virtually
async def test_a_writable_folder_is_restored_only_on_request(tmp_path, synced_folders, digest):
    async with run_shop(tmp_path) as shop:
        for version in ("f1", "f2"):
            await shop.push(version, "site", ArtifactKind.FOLDER)
            await shop.up(build_manifest("web", volumes=mount("site", folder="site")))
        (change,) = (await shop.roll_back(synced_folders=synced_folders)).folder_changes
        assert (change.name, change.current_digest, change.restored_digest) == ("site", "f2", "f1")
        assert shop.get_record("web").spec.volumes[0].folder_digest == digest


@virtually
async def test_privileges_are_checked_for_the_caller_of_the_rollback(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("web", securityContext={"privileged": True}), WORKER)
        await shop.push("v2")
        await shop.up(WEB, WORKER)
        be(Caller("bob", Role.OPERATOR, ("shop",)))
        with pytest.raises(Denied, match=r"securityContext\.privileged"):
            await shop.roll_back()
        assert shop.get_record("worker").spec.image_digest == "v2"


@virtually
async def test_a_restricted_user_can_neither_join_nor_restore_a_shared_network(tmp_path):
    async with run_shop(tmp_path) as shop:
        joined = build_manifest("web", sharedNetworks=["data"])
        await shop.up(joined, WORKER)
        await shop.up(WEB, WORKER)
        be(Caller("bob", Role.OPERATOR, ("shop",)))
        for change in (shop.roll_back, lambda: shop.up(joined, WORKER)):
            with pytest.raises(Denied, match="join the shared network data"):
                await change()
        assert shop.get_record("web").spec.service.shared_networks == ()


@virtually
async def test_a_rollback_without_a_clear_target_is_rejected(tmp_path):
    async with run_shop(tmp_path) as shop:
        with pytest.raises(NotFound, match="has no earlier release"):
            await shop.roll_back()
        await shop.up(WEB)
        with pytest.raises(NotFound, match="has no release before release 1"):
            await shop.roll_back()
        with pytest.raises(NotFound, match="has no release 7"):
            await shop.roll_back(number=7)
        await shop.up(WORKER)
        with pytest.raises(Conflict, match="release 2 was deployed in the meantime"):
            await shop.roll_back(number=1, if_newest_number=1)
        await shop.remove("web", "worker")
        with pytest.raises(Conflict, match="has no deployed service"):
            await shop.roll_back()
        await shop.roll_back(number=2)
        assert sorted(shop.map_running()) == ["web", "worker"]


@pytest.mark.extended
@pytest.mark.parametrize(
    ("mount_path", "declared_paths", "expected"),
    [
        ("/data/db", ("/data/db",), "hides the existing data at /data/db"),
        ("/data", ("/data/db",), "hides the existing data at /data/db"),
        ("/data", (), "may hide the data"),
        ("/other", ("/data/db",), ""),
    ],
)
@virtually
async def test_a_mount_that_hides_an_image_volume_must_be_accepted(tmp_path, mount_path, declared_paths, expected):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("old", mount_path)))
        await shop.up(build_manifest("db"))
        volume, name = shop.view.entries_of(VolumeRecord)["shop", "old"].record, f"db.{IMAGE_VOLUME}.0"
        await shop.put(keys.volume("shop", name), replace(volume, name=name, id="image-volume"))
        for task in list(shop.view.tasks.values()):
            await shop.put(keys.task_observed(task.id), replace(task.observed, declared_paths=declared_paths))
        if expected:
            with pytest.raises(Conflict, match=f"needs a confirmation: .*{expected}"):
                await shop.roll_back()
        changes = (await shop.roll_back(dry_run=True)).volume_changes
        assert len(changes) == bool(expected)
        await shop.roll_back(accepted_volume_changes=changes)
        assert shop.get_record("db").spec.volumes[0].claim == "old"


@virtually
async def test_a_path_that_only_the_earlier_image_declares_and_mounts_hides_nothing(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("data", "/pg/data")))
        await shop.up(build_manifest("db", volumes=mount("data", "/pg")))
        assert len(shop.view.tasks) == 2
        for task in list(shop.view.tasks.values()):
            paths = (task.desired.spec.volumes[0].mount_path,)
            await shop.put(keys.task_observed(task.id), replace(task.observed, declared_paths=paths))
        assert not (await shop.roll_back(dry_run=True)).volume_changes


@virtually
async def test_the_report_of_an_earlier_task_does_not_rule_out_hidden_data(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("db", volumes=mount("old", "/data")))
        await shop.up(build_manifest("db"))
        volume, name = shop.view.entries_of(VolumeRecord)["shop", "old"].record, f"db.{IMAGE_VOLUME}.0"
        await shop.put(keys.volume("shop", name), replace(volume, name=name, id="image-volume"))
        earlier = next(task for task in shop.view.tasks.values() if task.desired.spec.volumes)
        await shop.put(keys.task_observed(earlier.id), replace(earlier.observed, declared_paths=("/data",)))
        with pytest.raises(Conflict, match="may hide the data"):
            await shop.roll_back()


@virtually
async def test_the_dry_run_of_an_oversized_rollback_fails(tmp_path, monkeypatch):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_manifest("web", env={"LARGE": "x" * 5000}))
        await shop.up(WEB)
        monkeypatch.setattr(release_transactions, "CommitSettings", lambda: CommitSettings(batch_bytes_max=4000))
        with pytest.raises(TooLarge, match="cloudless compose up"):
            await shop.roll_back(dry_run=True)


@virtually
async def test_the_same_host_path_on_another_node_must_be_accepted(tmp_path):
    volumes = [{"name": "data", "mountPath": "/data", "hostPath": "/srv/shop/data"}]
    async with run_shop(tmp_path) as shop:
        for node in ("old", "new"):
            await shop.up(build_manifest("db", volumes=volumes, placement={"nodeSelector": {NODE_LABEL: node}}))
        assert list((await shop.roll_back(number=1, dry_run=True)).volume_changes) == [
            "service db would use the data at /data from node old instead of node new"
        ]


@pytest.mark.parametrize(
    ("old", "new", "expected"),
    [
        (["--appendonly", "yes"], [], ["would load an outdated append-only file"]),
        ([], ["--appendonly", "yes", "--save", ""], ["would ignore its append-only file"]),
        ([], ["--appendonly", "yes"], ["would overwrite dump.rdb"]),
        (["--save", ""], ["--appendonly", "yes"], []),
    ],
)
@virtually
async def test_a_rollback_that_hides_the_keys_of_redis_is_a_risk(tmp_path, old, new, expected):
    async with run_shop(tmp_path) as shop:
        for options in (old, new):
            await shop.up(build_manifest("queue", volumes=mount("data"), args=["redis-server", *options]))
        risks = (await shop.roll_back(dry_run=True)).risks
        assert all(text in risk for text, risk in zip(expected, risks, strict=True))
