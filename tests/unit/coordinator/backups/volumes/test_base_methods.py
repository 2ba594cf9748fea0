"""A large database whose log is streamed keeps a backup method that can be a base."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.backups.volumes.placement import list_assignments
from cloudless.core.model import NamespaceRecord
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.core.protection.databases import list_database_gaps, plan_databases
from cloudless.errors import FreezeTimeout
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import claim
from tests.unit.coordinator.backups.volumes.method_rig import (
    DATABASE,
    FILES,
    GB,
    NO_ROOM,
    get_policy,
    get_volume,
    method_rig,
)

LARGE = replace(DATABASE, disk_bytes=5 * GB, database_bytes=5 * GB)
SMALL = replace(DATABASE, disk_bytes=GB, database_bytes=GB)


def plan(rig):
    (database,) = plan_databases(rig.view, "default", rig.profiles, (), rig.now_ms())
    return database


async def protect(rig):
    """Enable backups as `cloudless protect` does."""
    return await rig.enable("", hourly=True, wal_volumes=[] if plan(rig).obstacle else ["data"])


async def stream(rig):
    await rig.put(keys.namespace("default"), NamespaceRecord(name="default", wal_window_s=3600, wal_volumes=("data",)))


async def archive_log(rig):
    archive = WalArchive(streams=(WalStream(id="w1", archived_until_ms=rig.now_ms()),))
    await rig.put(repository_key(rig.repository), replace(rig.repository, wal=archive))


@pytest.mark.parametrize(
    ("profile", "method", "timeout_s", "cost"),
    [
        (SMALL, "freeze", 10, ""),
        (replace(LARGE, method="reflink"), "reflink", 10, ""),
        (LARGE, "freeze", 60, "about 10 s, and fails after 60 s"),
        (replace(LARGE, has_other_data=True), "freeze", 60, "about 10 s"),
        (replace(LARGE, **NO_ROOM), "in-place", 240, "about 43 s, and fails after 240 s"),
    ],
)
@virtually
async def test_a_large_database_gets_a_base_whose_cost_the_plan_names(tmp_path, profile, method, timeout_s, cost):
    async with method_rig(tmp_path, profile) as rig:
        notes = " ".join(plan(rig).backup_notes)
        assert (cost in notes, bool(notes)) == (True, bool(cost))
        for _ in range(2):
            response = await protect(rig)
            assert (response.volumes[0].method, list(response.warnings)) == (method, [])
        await rig.settle()
        assert rig.agents.backups[0].freeze_timeout_s == timeout_s
        assert list_assignments(rig.view, 0)[0].policy.schedule == "0 3 * * *"
        assert (plan(rig).obstacle, get_volume(rig).switch) == ("", None)
        assert get_policy(rig).inherits == bool(cost)


@virtually
async def test_the_selected_timeout_outlasts_other_settings_for_all_volumes(tmp_path):
    async with method_rig(tmp_path, LARGE) as rig:
        await protect(rig)
        await rig.enable("", keep_last=9)
        assert (get_policy(rig).keep_last, get_policy(rig).freeze_timeout_s) == (9, 60)
        await rig.enable(freeze_timeout_s=20)
        assert get_policy(rig).freeze_timeout_s == 20


@virtually
async def test_the_base_includes_the_volumes_that_are_captured_with_the_database(tmp_path):
    async with method_rig(tmp_path, SMALL) as rig:
        await rig.put_volume("files")
        await rig.put_workload(claim("data"), claim("files"))
        rig.profiles["default-files"] = replace(FILES, disk_bytes=90 * GB)
        response = await protect(rig)
        assert ([volume.method for volume in response.volumes], list(response.warnings)) == (["in-place"] * 2, [])


@virtually
async def test_the_plan_admits_that_a_huge_database_is_dumped(tmp_path):
    async with method_rig(tmp_path, replace(DATABASE, disk_bytes=90 * GB, database_bytes=90 * GB)) as rig:
        assert "--method snapshot`, which restarts" in plan(rig).obstacle
        await protect(rig)
        assert get_policy(rig).method == "postgresql"


@pytest.mark.parametrize(
    ("profile", "options"),
    [
        (SMALL, "--method auto`"),
        (LARGE, "--method auto --freeze-timeout 60s`"),
        (replace(LARGE, **NO_ROOM), "--method in-place --freeze-timeout 240s --schedule '0 3 * * *'`"),
    ],
)
@virtually
async def test_an_existing_dump_is_kept_and_the_advice_needs_no_restart(tmp_path, profile, options):
    async with method_rig(tmp_path, profile) as rig:
        await rig.enable(method="postgresql", hourly=True)
        await rig.enable("", wal_volumes=["data"])
        assert (get_policy(rig).method, options in plan(rig).obstacle) == ("postgresql", True)


@virtually
async def test_selecting_a_dump_warns_about_the_end_of_the_recovery(tmp_path):
    async with method_rig(tmp_path, SMALL) as rig:
        await stream(rig)
        assert "no point-in-time recovery" in str((await rig.enable(method="postgresql")).warnings)


@virtually
async def test_a_streamed_database_that_outgrows_its_method_is_reported_and_never_dumped(tmp_path):
    async with method_rig(tmp_path, SMALL) as rig:
        await stream(rig)
        await rig.enable()
        rig.profiles["default-data"] = replace(LARGE, staging_bytes=6 * GB)
        await rig.settle()
        await archive_log(rig)
        assert "--method postgresql" not in rig.problems["at-risk"].fix
        assert "may soon fail" in str(list(list_database_gaps(rig.view, "default", rig.now_ms())))

        rig.profiles["default-data"] = DATABASE
        rig.faults["freeze"] = FreezeTimeout("too slow")
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        assert (get_policy(rig).method, "--method postgresql" in rig.problems["failed"].message) == ("", False)
        assert "no new base backups" in str(list(list_database_gaps(rig.view, "default", rig.now_ms())))
