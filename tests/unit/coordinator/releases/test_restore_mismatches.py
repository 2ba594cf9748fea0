"""A restore names the later releases that its data does not match."""

from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.coordinator.api.backups.recovery.project_recovery import match_releases_to_data
from cloudless.coordinator.api.backups.volumes import mismatches
from cloudless.coordinator.api.backups.volumes.restores import RestoreHandlers
from cloudless.core import keys
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.backups.restores.major_versions import check_major
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.model import RestorePhase, RestoreSource, VolumeProfile, VolumeRestore
from cloudless.core.model.storage.data_upgrade import OtherVersion
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS
from cloudless.core.volumes.database_versions import to_database_image
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict
from cloudless.rpc.v1.volume_restore_pb2 import RestoreVolumeBackupRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.registry_images_fixtures import set_features
from tests.unit.coordinator.releases.shop import AFTER_MIGRATION, JOB, build_manifest, mount, run_shop
from tests.unit.core.backups.restores.restores import TARGET, build_repository, snapshot

LAYOUTS = {
    "postgres:16": ImageLayout("16", "/data", c_library="glibc"),
    "postgres:16-alpine": ImageLayout("16", "/data", c_library="musl"),
    "postgres:17": ImageLayout("17", "/data", c_library="glibc"),
}
SERVICES = {
    "db": {"image": "postgres:16", "volumes": mount("data"), "env": {"POSTGRES_PASSWORD": "first"}},
    "migrate": {"image": "migrations:1", **JOB},
    "web": {"after": AFTER_MIGRATION, "env": {"DATABASE_URL": "postgres://app:first@db", "REDIS_PASSWORD": "first"}},
}


async def deploy(shop, **changes):
    await shop.up(*(build_manifest(name, **spec | changes.get(name, {})) for name, spec in SERVICES.items()))


async def back_up(shop, at_ms):
    repository = build_repository(find_volume(shop.view, "shop", "data").record, snapshot("a1", at_ms))
    repository = replace(repository, namespace="shop", profile=VolumeProfile(database="PostgreSQL"))
    await shop.put(keys.backup_target(TARGET.name), TARGET)
    await shop.put(repository_key(repository), repository)


async def plan_restore(shop):
    handlers = RestoreHandlers(SimpleNamespace(access=shop.access, dialer=None))
    request = RestoreVolumeBackupRequest(namespace="shop", name="data", dry_run=True)
    response = await handlers.RestoreVolumeBackup(request, context())
    assert response.warnings == response.mismatches
    return list(response.mismatches)


@pytest.fixture(autouse=True)
def layouts(monkeypatch):
    read_layout = AsyncMock(side_effect=lambda spec, timeout_s: LAYOUTS.get(spec.image))
    monkeypatch.setattr(mismatches.DatabaseFacts, "read_layout", read_layout)


@virtually
@pytest.mark.parametrize(
    ("changes", "expected"),
    [
        ({"db": {"env": {"POSTGRES_PASSWORD": "second"}}}, "POSTGRES_PASSWORD of service db; set the current"),
        ({"web": {"env": {"DATABASE_URL": "postgres://app:second@db"}}}, "DATABASE_URL of service web"),
        ({"migrate": {"image": "migrations:2"}}, "run `cloudless compose run --rm migrate`"),
        ({"db": {"image": "postgres:16-alpine"}}, "REINDEX DATABASE"),
        ({"db": {"image": "postgres:17"}}, "PostgreSQL 17 cannot read it"),
        ({"web": {"image": "app:2", "env": {"REDIS_PASSWORD": "second"}}}, ""),
    ],
)
async def test_a_later_release_is_reported_only_for_earlier_data(tmp_path, changes, expected):
    async with run_shop(tmp_path) as shop:
        await set_features(shop, sorted(FEATURE_DESCRIPTIONS))
        await deploy(shop)
        await back_up(shop, CLOCK.wall_ms() - 1)
        await deploy(shop, **changes)
        found = await plan_restore(shop)
        assert len(found) == bool(expected)
        assert all(expected in text and text.endswith("rollback --to 1`") and "second" not in text for text in found)
        await back_up(shop, CLOCK.wall_ms())
        assert await plan_restore(shop) == []


@virtually
async def test_data_from_between_a_release_and_its_migration_lacks_the_migration(tmp_path):
    async with run_shop(tmp_path) as shop:
        await set_features(shop, sorted(FEATURE_DESCRIPTIONS))
        await deploy(shop)
        await deploy(shop, migrate={"image": "migrations:2"})
        task = shop.view.tasks[max(shop.view.tasks_of("shop", "migrate"))]
        await back_up(shop, CLOCK.wall_ms())
        await shop.put(keys.task_observed(task.id), replace(task.observed, finished_at_ms=CLOCK.wall_ms() + 1))
        (mismatch,) = await plan_restore(shop)
        assert "job migrate" in mismatch


@virtually
async def test_a_recovery_rolls_back_to_the_image_of_its_restored_data(tmp_path):
    async with run_shop(tmp_path) as shop:
        await deploy(shop)
        await deploy(shop, db={"image": "postgres:17"}, web={"image": "app:2"})
        images = (to_database_image(shop.get_record("db").spec),)
        other = OtherVersion(workload="db", directory_id="lost", major="17", current_major="16", images=images)
        volume = find_volume(shop.view, "shop", "data").record
        await shop.put(keys.volume("shop", "data"), replace(volume, other_version=other))
        (warning,) = await match_releases_to_data(shop.access)
        assert "rolled back to release 1" in warning
        assert [shop.get_record(name).spec.image for name in ("db", "web")] == ["postgres:16", "app:1"]
        assert await match_releases_to_data(shop.access) == []


@virtually
async def test_a_rollback_of_mysql_is_a_risk_until_the_stopped_service_has_its_earlier_files(tmp_path):
    async with run_shop(tmp_path) as shop:
        await deploy(shop, db={"image": "mysql:8.0"})
        source = RestoreSource(repository_id="r", snapshot_id="a1", volume="data", captured_at_ms=CLOCK.wall_ms() - 1)
        await deploy(shop, db={"image": "mysql:8.4"})
        await shop.scale("db", 0)
        (risk,) = (await shop.roll_back(dry_run=True)).risks
        assert "MySQL 8.0, which does not support its MySQL 8.4 data" in risk
        phase, volume = RestorePhase.COMPLETED, find_volume(shop.view, "shop", "data").record
        restore = VolumeRestore(order="o", id=volume.id, source=source, phase=phase, ordered_at_ms=CLOCK.wall_ms())
        await shop.put(keys.volume("shop", "data"), replace(volume, restore=restore))
        assert not (await shop.roll_back(dry_run=True)).risks


@virtually
async def test_the_refusal_of_an_older_version_names_its_release(tmp_path):
    async with run_shop(tmp_path) as shop:
        await deploy(shop)
        images = (to_database_image(shop.get_record("db").spec),)
        await deploy(shop, db={"image": "postgres:17"})
        other = OtherVersion(workload="db", directory_id="old", major="16", current_major="17", images=images)
        with pytest.raises(Conflict) as refusal:
            check_major(shop.view, replace(find_volume(shop.view, "shop", "data").record, other_version=other), "old")
        assert "`cloudless rollback --to 1`" in refusal.value.hint
