"""The selection of backup methods, their limits, and the cost of verifications."""

import re
from contextlib import nullcontext
from dataclasses import replace
from unittest.mock import patch

import pytest

from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import repository_key
from cloudless.core.model import HeldVolume, SwitchKind, VolumeProfile
from cloudless.core.model.storage.wal_archive import WalArchive, WalStream
from cloudless.core.volumes.standby_state import find_switch, mark_switch_failed
from cloudless.errors import (
    BackupError,
    BackupVerificationFailed,
    Conflict,
    FreezeTimeout,
    InsufficientDiskSpace,
    InvalidSpec,
)
from cloudless.rpc.v1.agent_backup_pb2 import ArchivedWal
from tests.harness.builders import build_node, build_running_task
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, KEEP_ONE, claim
from tests.unit.coordinator.backups.volumes.method_rig import (
    DATABASE,
    FILES,
    GB,
    NO_ROOM,
    get_policy,
    get_volume,
    method_rig,
)


def list_commands(problem):
    return re.findall(r"`cloudless backup (.*?)`", str(problem))


async def report_directories(rig, *names, pooled):
    volumes = tuple(HeldVolume(id=f"default-{name}", namespace="default", name=name, pooled=pooled) for name in names)
    await rig.put(keys.node_info("n1"), build_node("n1", agent_id="disk-n1", volumes=volumes))


@pytest.mark.parametrize(
    ("profile", "method", "warns"),
    [
        (FILES, "freeze", False),
        (DATABASE, "postgresql", False),
        (replace(DATABASE, database_bytes=GB), "freeze", False),
        (replace(DATABASE, database="MariaDB", database_bytes=GB, **NO_ROOM), "mysql", False),
        (replace(DATABASE, method="snapshot", **NO_ROOM), "snapshot", False),
        (replace(DATABASE, has_other_data=True), "freeze", True),
        (replace(FILES, **NO_ROOM), "freeze", True),
        (VolumeProfile(disk_bytes=GB), "auto", False),
        (None, "auto", False),
    ],
)
@virtually
async def test_enabling_backups_selects_and_reports_the_method(tmp_path, profile, method, warns):
    async with method_rig(tmp_path, profile) as rig:
        response = await rig.enable()
        (volume,) = response.volumes
        assert (volume.method, bool(response.warnings)) == (method, warns)
        assert volume.needs_test_restore == bool(response.policy.method) == ("A dump omits" in str(volume.notes))
        assert volume.HasField("size_bytes") == (profile is not None)


@virtually
async def test_an_existing_policy_is_never_switched(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable("")
        await rig.settle()
        rig.profiles["default-data"] = DATABASE
        await rig.call("DisableVolumeBackups", namespace="default")
        for scope in ("", "", "data"):
            assert "--method postgresql" in (await rig.enable(scope)).warnings[0]
            assert not get_policy(rig).method


@virtually
async def test_a_selected_preset_follows_the_policy_for_all_volumes(tmp_path):
    async with method_rig(tmp_path, DATABASE) as rig:
        await rig.call("EnableVolumeBackups")
        assert not (await rig.call("DisableVolumeBackups")).still_enabled
        await rig.call("EnableVolumeBackups", keep_last=9)
        assert (get_policy(rig).enabled, get_policy(rig).keep_last, get_policy(rig).method) == (True, 9, "postgresql")
        await rig.enable(keep_daily=1)
        assert (await rig.call("DisableVolumeBackups")).still_enabled
        assert (get_policy(rig).keep_last, get_policy(rig).method) == (9, "postgresql")


@virtually
async def test_unsuitable_methods_are_rejected(tmp_path):
    async with method_rig(tmp_path, replace(DATABASE, **NO_ROOM)) as rig:
        for method in ("live", "mysql", "snapshot"):
            with pytest.raises(Conflict, match="--method postgresql"):
                await rig.enable(method=method)
        for fields in ({"method": "zip"}, {"volume": ""}, {"dump_command": {"args": ["dump"]}}):
            with pytest.raises(InvalidSpec):
                await rig.enable(**{"method": "postgresql"} | fields)


@virtually
async def test_a_preset_does_not_replace_the_policy_of_plain_files(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable()
        with pytest.raises(Conflict, match="no PostgreSQL database"):
            await rig.enable(method="postgresql")
        with pytest.raises(Conflict, match="no PostgreSQL database"):
            await rig.call("ValidateBackupSettings", namespace="default", volume="data", method="postgresql")
        assert get_policy(rig).method == ""


@pytest.mark.parametrize(
    ("profile", "error", "command"),
    [
        (replace(FILES, **NO_ROOM), InsufficientDiskSpace, "enable data --method live"),
        (replace(DATABASE, **NO_ROOM), InsufficientDiskSpace, "enable data --method postgresql"),
        (
            replace(DATABASE, database="SQLite", **NO_ROOM),
            InsufficientDiskSpace,
            "enable data --method in-place --freeze-timeout 270s",
        ),
        (replace(DATABASE, has_other_data=True), FreezeTimeout, "enable data --method snapshot"),
        (replace(DATABASE, database="SQLite", pool_bytes=0), FreezeTimeout, "enable data --freeze-timeout 61s"),
    ],
)
@virtually
async def test_a_failure_names_one_command(tmp_path, profile, error, command):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable()
        rig.profiles["default-data"], rig.faults["backup"] = profile, error("too large", hint="general advice")
        await rig.settle()
        assert list_commands(rig.problems["failed"]) == [command]


@pytest.mark.parametrize(("file_count", "attempts"), [(900, 3), (9_000_000, 1)])
@virtually
async def test_freeze_timeouts_suspend_backups_until_the_user_acts(tmp_path, file_count, attempts):
    async with method_rig(tmp_path, replace(FILES, file_count=file_count)) as rig:
        await rig.enable(schedule="* * * * *")
        rig.faults["backup"] = FreezeTimeout("too slow")
        await rig.settle()
        await rig.settle(300)
        assert len(rig.agents.backups) == 1
        for _ in range(4):
            await rig.settle(DAY_S)
        assert len(rig.agents.backups) == attempts
        assert "suspended" in str(rig.problems["failed"])
        assert not (await rig.call("ListVolumeBackups")).repositories[0].next_backup_at_ms

        await rig.enable(freeze_timeout_s=20)
        await rig.settle()
        assert len(rig.agents.backups) == attempts + 1
        rig.faults.clear()
        await rig.call("RunVolumeBackup", volume="data")
        await rig.settle()
        await rig.settle(60)
        assert len(rig.repository.snapshots) >= 2
        assert not rig.problems


@virtually
async def test_a_volume_that_outgrows_its_method_is_reported_while_backups_still_work(tmp_path):
    async with method_rig(tmp_path, replace(FILES, staging_bytes=11 * GB, pool_bytes=0)) as rig:
        await rig.enable()
        await rig.settle()
        assert list_commands(rig.problems["at-risk"]) == ["enable data --method live"]
        slow = replace(rig.repository, profile=FILES, snapshots=(replace(rig.repository.snapshots[0], freeze_s=7),))
        await rig.put(repository_key(slow), slow)
        assert list_commands(rig.problems["at-risk"]) == ["enable data --method snapshot"]
        await rig.enable(method="live")
        await rig.settle()
        assert not rig.problems
        assert [other.method for other in rig.repository.snapshots if other.verified_at_ms] == ["freeze", "live"]


@pytest.mark.parametrize(("method", "finding"), [("live", "corrupted"), ("postgresql", "2.0 GB outside")])
@virtually
async def test_new_data_that_the_method_does_not_cover_is_reported(tmp_path, method, finding):
    async with method_rig(tmp_path, FILES if method == "live" else DATABASE) as rig:
        await rig.enable(method=method)
        rig.profiles["default-data"] = replace(DATABASE, disk_bytes=12 * GB, has_other_data=True)
        await rig.settle()
        assert finding in rig.problems["at-risk"].message


@virtually
async def test_backups_wait_for_a_conversion_and_continue_if_it_fails(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.put_volume("logs")
        await rig.put_workload(claim("data"), claim("logs"))
        await report_directories(rig, "data", "logs", pooled=False)
        await rig.enable("")
        assert "data, logs restart once" in (await rig.enable(method="snapshot")).volumes[0].notes[0]
        await rig.settle()
        assert not rig.agents.backups
        for name in ("data", "logs"):
            assert find_switch(get_volume(rig, name)).kind is SwitchKind.CONVERT
            await rig.put(keys.volume("default", name), mark_switch_failed(get_volume(rig, name), "no loop device"))
        await rig.settle(DAY_S)
        assert rig.repository.snapshots
        assert not find_switch(get_volume(rig))
        assert "no loop device" in rig.problems["at-risk"].message
        await rig.enable(method="snapshot")
        await rig.settle()
        assert find_switch(get_volume(rig))


@virtually
async def test_a_new_s3_target_is_verified_weekly_and_keeps_the_verified_backup(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        (weekly,) = (await rig.enable(**KEEP_ONE)).volumes
        rig.agents.verifications.clear()
        for _ in range(10):
            await rig.settle(DAY_S)
            assert not rig.problems
        assert (len(rig.agents.backups), len(rig.agents.verifications)) == (10, 2)
        assert [bool(snapshot.verified_at_ms) for snapshot in rig.repository.snapshots] == [True, False]
        (hourly,) = (await rig.enable(schedule="@hourly", verify_interval_s=0)).volumes
        assert (weekly.monthly_download_bytes // GB, hourly.monthly_download_bytes // GB) == (46, 7203)


@virtually
async def test_a_backup_that_fails_its_check_is_not_downloaded_all_day(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable(schedule="@hourly")
        rig.faults["verify"] = BackupVerificationFailed("no such table")
        for _ in range(8):
            await rig.settle(4 * 3600)
        assert rig.repository.verification.failures == 4
        assert "unverified" in rig.problems


@virtually
async def test_a_live_copy_next_to_a_copied_database_causes_a_warning(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.put_volume("db")
        await rig.put_workload(claim("data"), claim("db"))
        rig.profiles["default-db"] = replace(DATABASE, database_bytes=GB)
        await rig.enable("")
        assert "the database in volume db" in (await rig.enable(method="live")).warnings[0]
        await rig.enable("db", method="postgresql")
        assert not (await rig.enable(method="live")).warnings


@virtually
async def test_one_command_covers_two_volumes_that_are_each_too_large_to_copy(tmp_path):
    async with method_rig(tmp_path, replace(FILES, **NO_ROOM)) as rig:
        await rig.put_volume("db")
        await rig.put_workload(claim("data"), claim("db"))
        rig.profiles["default-db"] = replace(FILES, disk_bytes=5 * GB, database="SQLite", **NO_ROOM)
        warnings = (await rig.enable("")).warnings
        assert set(list_commands(warnings)) == {"enable data --method in-place --freeze-timeout 30s"}
        assert not (await rig.enable(method="in-place", freeze_timeout_s=30)).warnings
        response = await rig.enable("db")
        assert ([volume.method for volume in response.volumes], list(response.warnings)) == (["in-place"], [])


@pytest.mark.parametrize("volume", ["data", ""])
@pytest.mark.parametrize(
    ("profile", "method"),
    [
        (DATABASE, "postgresql"),
        (replace(DATABASE, has_other_data=True), ""),
        (replace(FILES, file_count=10**7), ""),
    ],
)
@virtually
async def test_suspended_backups_switch_only_to_a_dump_that_covers_all_data(tmp_path, volume, profile, method):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable(volume)
        rig.profiles["default-data"] = profile
        rig.faults["freeze"] = FreezeTimeout("too slow")
        await rig.settle()
        await rig.settle(DAY_S)
        assert get_policy(rig).method == method
        assert [snapshot.method for snapshot in rig.repository.snapshots] == [method] * 2 * bool(method)
        assert len(rig.list_events("VolumeBackupMethodChanged")) == bool(method)


@virtually
async def test_a_dump_that_another_image_cannot_load_names_the_image_that_wrote_it(tmp_path):
    async with method_rig(tmp_path, DATABASE) as rig:
        for key, record in build_running_task("db", image="db:1", registry_digest="sha256:1234"):
            await rig.put(key, record)
        await rig.enable()
        rig.faults["verify"] = BackupVerificationFailed("the extension is missing")
        await rig.settle()
        assert rig.repository.snapshots[0].images == {"db:1": "sha256:1234"}
        assert "deploy db:1@sha256:1234" in rig.problems["unverified"].message


@pytest.mark.parametrize("node_id", ["n1", "n2"])
@virtually
async def test_reading_a_backup_on_a_full_node_does_not_hide_a_failed_replay(tmp_path, node_id):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable()
        rig.faults = {node_id: BackupError("cannot use the archived log: no"), "unpack": InsufficientDiskSpace("full")}
        await rig.settle()
        assert "archived log" in rig.repository.verification.error


@virtually
async def test_only_a_replay_ends_the_failure_of_a_replay(tmp_path):
    async with method_rig(tmp_path, FILES) as rig:
        await rig.enable(schedule="@yearly")
        await rig.settle()
        archive = WalArchive(streams=(WalStream(id="w1", archived_until_ms=rig.now_ms()),))
        await rig.put(repository_key(rig.repository), replace(rig.repository, wal=archive))
        await rig.call("RunVolumeBackup", volume="data", verify=True)
        await rig.settle()
        assert "is missing from target" in rig.repository.verification.error
        assert not (await rig.call("ListVolumeBackups")).repositories[0].restorable_periods

        with patch.object(Repositories, "grant_wal", lambda *_: nullcontext(ArchivedWal())):
            rig.faults["unpack"] = InsufficientDiskSpace("full")
            await rig.settle(DAY_S)
            assert "is missing from target" in rig.repository.verification.error
            rig.faults.clear()
            await rig.settle(DAY_S)
        assert (await rig.call("ListVolumeBackups")).repositories[0].restorable_periods
