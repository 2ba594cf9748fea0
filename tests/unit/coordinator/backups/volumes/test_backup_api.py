"""Validation, secrecy and permissions in the API for volume backups."""

from dataclasses import replace
from functools import partial
from types import SimpleNamespace

import pytest

from cloudless import errors
from cloudless.adapters.pki.encryption import ClusterKey
from cloudless.coordinator.backups.volumes.secrets import decrypt_credentials, decrypt_key_ring
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.coordinator.identity.secret_encryption import plan_secret_reencryption
from cloudless.core import keys
from cloudless.core.backups.volumes import catalog
from cloudless.core.identity.authorization import Caller
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.model import ClusterRecord, Role, StateBackupStatus, Volume
from cloudless.core.monitoring.disk_usage.items import list_target_items
from cloudless.core.monitoring.problems.volume_backup_problems import find_volume_backup_problems
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, WRITER, backup_rig, claim

BIND_MOUNT = Volume(name="host", mount_path="/host", host_path="/srv/uploads")
BOTH_MISSING = {"missing_artifacts": ("default/a", "other/b"), "artifact_error": "lost"}


def act_as(role, *namespaces):
    set_current_caller(AuthenticatedCaller(Caller("user", role, namespaces), None))


@virtually
async def test_recovery_key_is_readable_until_confirmed_and_never_stored(tmp_path):
    async with backup_rig(tmp_path) as rig:
        assert (await rig.add_target(options={"request_id": "add"})).recovery_key_pending
        (key,) = {(await rig.call("RevealRecoveryKey")).recovery_key for _ in range(2)}
        with pytest.raises(errors.InvalidSpec):
            await rig.call("ConfirmRecoveryKey", recovery_key="wrong")
        for spelling in (key.lower().replace("-", " "), key):
            await rig.call("ConfirmRecoveryKey", recovery_key=spelling, options={"request_id": "confirm"})
        assert not (await rig.call("RevealRecoveryKey")).recovery_key
        assert not (await rig.enable()).recovery_key_pending
        stored = str([entry.value for entry in (await rig.service.cluster.memory.read_page("/")).kvs])
        assert "s3://bucket/prefix" in stored
        assert key not in stored
        assert WRITER["s3_secret_access_key"] not in stored


@virtually
async def test_key_rotation_encrypts_the_recovery_key_and_credentials_again(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        recovery_key, new_key = (await rig.call("RevealRecoveryKey")).recovery_key, ClusterKey.new()
        for put in plan_secret_reencryption(rig.view, rig.service.issuer, new_key).puts:
            await rig.put(put.key, put.record)
        issuer = SimpleNamespace(get_key={new_key.name: new_key}.get)
        assert new_key.name in keys_in_use(rig.view)
        assert decrypt_key_ring(rig.view, issuer).current == recovery_key
        assert decrypt_credentials(issuer, catalog.get_target(rig.view, "offsite")).s3_access_key_id == "writer"


@virtually
async def test_target_of_another_cluster_is_rejected(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        async with backup_rig(tmp_path / "other") as other:
            other.storage = rig.storage
            with pytest.raises(errors.Conflict, match="another cluster"):
                await other.add_target()
            assert not (await other.call("ListBackupTargets")).targets


@virtually
async def test_target_test_names_the_nodes_that_cannot_read(tmp_path):
    async with backup_rig(tmp_path) as rig:
        rig.faults["n2"] = errors.TargetUnreachable("no route")
        (warning,) = (await rig.add_target()).warnings
        assert warning.startswith("node n2 cannot read")


@virtually
async def test_target_with_backups_is_not_replaced_or_deleted_by_mistake(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        with pytest.raises(errors.Conflict, match="does not contain the existing backups"):
            await rig.add_target(url="s3://bucket/typo")
        with pytest.raises(errors.Conflict, match="overlaps"):
            await rig.add_target(name="second", url="s3://bucket")
        with pytest.raises(errors.Conflict, match="--force"):
            await rig.call("DeleteBackupTarget", name="offsite")
        await rig.call("DeleteBackupTarget", name="offsite", force=True)
        await rig.settle()
        assert rig.repository.target == "node:n2"
        warning = (await rig.add_target()).warnings[0]
        assert "instead of on nodes" in warning
        assert "default backups on nodes expire 14 days after" in warning
        await rig.settle()
        (rediscovered,) = (other for other in catalog.list_repositories(rig.view) if other.target == "offsite")
        assert [snapshot.adopted for snapshot in rediscovered.snapshots] == [True, False]


@virtually
async def test_invalid_settings_are_reported_together(tmp_path):
    async with backup_rig(tmp_path) as rig:
        settings = {
            "schedule": "61 * * * *",
            "time_zone": "Nowhere",
            "keep_last": 0,
            "freeze_timeout_s": 301,
            "verify_interval_s": float("nan"),
            "dump_command": {"args": ["dump"]},
        }
        with pytest.raises(errors.InvalidSpec) as raised:
            await rig.enable("", **settings)
        assert {problem.field for problem in raised.value.problems} == settings.keys()
        for request in (rig.enable("typo"), rig.enable(target="typo"), rig.call("RunVolumeBackup", volume="typo")):
            with pytest.raises(errors.NotFound):
                await request
        with pytest.raises(errors.InvalidSpec):
            await rig.call("DeleteVolumeBackups", volume="data")


@virtually
async def test_missing_image_is_a_warning_that_names_no_other_namespace(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        assert not (await rig.call("ListVolumeBackups")).repositories[0].target_warning
        status = StateBackupStatus(target="offsite", url="s3://bucket/prefix", error="cannot back up image payroll")
        await rig.put(keys.state_backup("offsite"), status)
        for namespaces in ((), ("default",)):
            act_as(Role.OPERATOR, *namespaces)
            warning = (await rig.call("ListVolumeBackups", namespace="default")).repositories[0].target_warning
            assert ("would be incomplete" in warning, "payroll" in warning) == (True, not namespaces)


@virtually
async def test_enable_keeps_other_settings_and_lists_uncovered_data(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.put_volume("wal")
        await rig.put_workload(claim("data"), claim("wal"), BIND_MOUNT)
        await rig.enable(keep_daily=0)
        response = await rig.enable(schedule="@hourly")
        assert (response.policy.keep_daily, response.policy.schedule) == (0, "@hourly")
        assert [entry.subject for entry in response.uncovered] == [
            "volume wal",
            "bind mount /srv/uploads of service db",
        ]
        assert [volume.name for volume in (await rig.call("DisableVolumeBackups")).still_enabled] == ["data"]


async def list_omitted(rig, volume=""):
    response = await rig.call("ListVolumeBackups", namespace="default", volume=volume)
    return [(entry.workload, entry.path) for entry in response.omitted_host_paths]


@virtually
async def test_a_host_path_with_data_is_omitted_until_a_user_excludes_it(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level="0.14"))
        system_paths = ("/var/run/docker.sock", "/dev/dri", "/etc/localtime", "/", "/opt/app/app.sock")
        others = [replace(BIND_MOUNT, host_path=path) for path in system_paths]
        others.append(replace(BIND_MOUNT, host_path="/srv/music", read_only=True))
        await rig.put_workload(claim("data"), BIND_MOUNT, *others)
        await rig.enable()
        assert await list_omitted(rig) == await list_omitted(rig, "data") == [("db", "/srv/uploads")]
        assert await list_omitted(rig, "unrelated") == []
        exclude = partial(rig.call, "DisableVolumeBackups", namespace="default", volume="/srv/uploads/")
        with pytest.raises(errors.Conflict, match=r"feature level 0\.15"):
            await exclude()
        await rig.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level="0.15"))
        with pytest.raises(errors.NotFound, match="/srv/typo"):
            await exclude(volume="/srv/typo")
        await exclude()
        assert await list_omitted(rig) == []
        assert [policy.enabled for policy in (await rig.call("ListVolumeBackups")).policies] == [True]
        await exclude(undo=True)
        assert await list_omitted(rig) == [("db", "/srv/uploads")]


@virtually
async def test_a_writable_drive_is_omitted_until_a_user_excludes_it(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.put(keys.CLUSTER, ClusterRecord(id="c1", feature_level="0.15"))
        await rig.put_workload(
            claim("data"),
            Volume(name="external", mount_path="/media", volume_name="media"),
            Volume(name="nfs", mount_path="/nfs", driver="local", driver_options={"type": "nfs"}),
            Volume(name="nas", mount_path="/nas", host_path="/mnt/nas/db", network_drive="/mnt/nas"),
            Volume(name="music", mount_path="/music", volume_name="music", read_only=True),
        )
        assert await list_omitted(rig) == [("db", "/mnt/nas/db"), ("db", "db:/media"), ("db", "db:/nfs")]
        for path in ("/mnt/nas/db", "db:/media/"):
            await rig.call("DisableVolumeBackups", namespace="default", volume=path)
        assert await list_omitted(rig, "data") == [("db", "db:/nfs")]


@pytest.mark.parametrize(
    ("fields", "is_failed", "is_uploading"),
    [
        ({"error": "denied"}, True, False),
        ({"missing_artifacts": ("default/a",)}, False, True),
        ({"missing_artifacts": ("default/a",), "artifact_error": "lost"}, True, False),
        ({"missing_artifacts": ("default2/b",), "artifact_error": "lost"}, False, False),
        ({**BOTH_MISSING, "failed_artifacts": ("default/a", "other/b")}, True, False),
        ({**BOTH_MISSING, "failed_artifacts": ("other/b",)}, False, True),
    ],
)
@virtually
async def test_only_a_failed_upload_of_the_state_or_the_project_is_a_failure(tmp_path, fields, is_failed, is_uploading):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.put(
            keys.state_backup("offsite"), StateBackupStatus(target="offsite", url="s3://bucket/prefix", **fields)
        )
        (info,) = (await rig.call("ListVolumeBackups", namespace="default")).repositories
        assert (info.target_failed, info.target_uploading) == (is_failed, is_uploading)


@virtually
async def test_a_validation_rejects_the_same_settings_and_changes_nothing(tmp_path):
    async with backup_rig(tmp_path) as rig:
        scope = {"namespace": "default", "volume": "data"}
        policy = catalog.resolve_policy(rig.view, "default", "data")
        for settings in ({"schedule": "daily"}, {"keep_last": 0}, {"target": "missing"}, {"method": "zip"}):
            with pytest.raises(errors.UserError) as rejected:
                await rig.enable(**settings)
            with pytest.raises(type(rejected.value)) as predicted:
                await rig.call("ValidateBackupSettings", **scope, **settings)
            assert str(predicted.value) == str(rejected.value)
        await rig.call("ValidateBackupSettings", **scope, keep_last=9)
        assert catalog.resolve_policy(rig.view, "default", "data") == policy


@virtually
async def test_namespaces_are_isolated(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.put_volume("data", "shop")
        await rig.call("EnableVolumeBackups")
        await rig.settle()
        assert len({call.volumes[0].repository.password for call in rig.agents.backups}) == 2
        listed = await rig.call("ListVolumeBackups", namespace="shop")
        assert [info.repository.namespace for info in listed.repositories] == ["shop"]
        with pytest.raises(errors.NotFound):
            await rig.call("DeleteVolumeBackups", namespace="shop", volume="data", id=rig.repository.id)
        problems = find_volume_backup_problems(rig.view, rig.now_ms() + 2000 * DAY_S, lambda name: name == "shop")
        assert [problem.id for problem in problems] == ["recovery-key-unsaved", "volume-backup-overdue/shop/data"]


@virtually
async def test_commands_never_run_with_more_privileges_than_their_author_has(tmp_path):
    async with backup_rig(tmp_path) as rig:
        command = {"args": ["dump", "--password=swordfish"]}
        act_as(Role.OPERATOR, "default")
        await rig.enable(dump_command=command)
        await rig.put_workload(claim("data"), BIND_MOUNT)
        with pytest.raises(errors.Denied):
            await rig.enable(check_command=command)
        await rig.settle()
        assert "privileged service" in rig.problems["failed"].message
        assert not rig.agents.backups
        act_as(Role.ADMIN)
        with pytest.raises(errors.Denied):  # this request would also authorize the operator's dump command
            await rig.enable(check_command=command)
        await rig.enable(dump_command=command)
        await rig.settle()
        assert [call.dump_workload for call in rig.agents.backups] == ["db"]
        act_as(Role.VIEWER)
        assert "swordfish" not in str(await rig.call("ListVolumeBackups"))


@virtually
async def test_the_backups_of_replaced_data_are_listed_with_the_command_that_deletes_them(tmp_path):
    async with backup_rig(tmp_path) as rig:
        rig.size_bytes = 900
        await rig.protect()
        replaced_id, rig.size_bytes = rig.repository.id, 100
        await rig.put_volume(id="replacement")
        await rig.settle()
        old, current = list_target_items(rig.view, rig.now_ms())
        assert (old.kind, old.size_bytes, current.kind, current.size_bytes) == ("old-backups", 900, "backups", 100)
        assert old.remedy == f"cloudless backup delete default/data --id {replaced_id}"


@virtually
async def test_the_status_has_the_schedule_that_applies_to_each_volume(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.enable(hourly=True)
        policy = catalog.resolve_policy(rig.view, "default", "data")
        (info,) = (await rig.call("ListVolumeBackups")).repositories
        assert (policy.hourly, info.schedule, info.time_zone) == (True, "0 3 * * *", "UTC")
        await rig.put(keys.backup_policy("default", "data"), replace(policy, method="live"))
        assert (await rig.call("ListVolumeBackups")).repositories[0].schedule == "0 * * * *"


async def test_the_scheduled_backup_can_be_started_early(tmp_path):
    async with backup_rig(tmp_path) as rig:
        with pytest.raises(errors.Conflict, match="has no scheduled backups"):
            await rig.call("RunVolumeBackup", namespace="default", volume="data", scheduled=True)
        await rig.protect()
        requested = rig.repository.backup.requested
        await rig.call("RunVolumeBackup", namespace="default", volume="data", scheduled=True)
        await rig.settle()
        assert (len(rig.agents.backups), rig.repository.backup.requested) == (2, requested)


@virtually
async def test_without_a_namespace_a_restricted_user_gets_the_backups_of_their_own(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.put_volume("salaries", namespace="payroll")
        await rig.call("EnableVolumeBackups", namespace="payroll", volume="salaries")
        await rig.settle()
        assert "payroll" in str(await rig.call("ListVolumeBackups", include_recovery=True))
        act_as(Role.OPERATOR, "default")
        listed = await rig.call("ListVolumeBackups", include_recovery=True)
        assert [info.repository.volume for info in listed.repositories] == ["data"]
        assert [target.volume_count for target in listed.recovery] == [1]
        assert "payroll" not in str(listed)
