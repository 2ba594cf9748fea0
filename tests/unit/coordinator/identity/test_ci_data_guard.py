"""A CI credential can create backups, but cannot destroy the data from which a project could be recovered."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.standbys.volume_protection import ProtectionHandlers
from cloudless.coordinator.api.volumes.volumes import VolumeHandlers
from cloudless.core import keys
from cloudless.core.backups.volumes import catalog
from cloudless.core.identity.authorization import Allowed, Caller, authorize_method
from cloudless.core.model import NamespaceRecord, PreviewRecord, Role
from cloudless.core.plan import Change, PutRecord
from cloudless.core.protection.ci_data_guard import authorize_write
from cloudless.core.tasks.node_features import RETAIN_VOLUMES
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Denied
from cloudless.rpc.v1.volume_pb2 import DeleteVolumeRequest, ReleaseVolumeRequest
from cloudless.rpc.v1.volume_protection_pb2 import UnprotectVolumeRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import BOUND, be
from tests.unit.coordinator.backups.volumes.backup_rig import backup_rig
from tests.unit.coordinator.standbys.protected_cluster import MANUAL, NAME, protected_cluster

CI = Caller("deploy", Role.OPERATOR, ("default",), is_ci=True)


@pytest.mark.parametrize(
    ("method", "is_allowed"),
    [
        ("VolumeBackupService/RunVolumeBackup", True),
        ("VolumeRestoreService/DownloadBackupFile", True),
        ("PreviewService/DeletePreview", True),
        ("VolumeBackupService/DeleteVolumeBackups", False),
        ("VolumeBackupService/DisableVolumeBackups", False),
    ],
)
def test_only_users_delete_or_disable_backups(method, is_allowed):
    assert isinstance(authorize_method(CI, f"cloudless.rpc.v1.{method}"), Allowed) == is_allowed
    assert authorize_method(BOUND, f"cloudless.rpc.v1.{method}") == Allowed()


@virtually
@pytest.mark.parametrize("volume", ["", "data"])
@pytest.mark.parametrize(
    "settings", [{"keep_last": 1}, {"keep_daily": 0}, {"keep_weekly": 1}, {"keep_monthly": 5}, {"schedule": "@yearly"}]
)
async def test_a_credential_cannot_weaken_the_policy_of_a_project(tmp_path, volume, settings):
    async with backup_rig(tmp_path) as rig:
        await rig.add_target()
        be(CI)
        await rig.enable("")
        await rig.enable("", keep_monthly=12)
        await rig.call("RunVolumeBackup", volume="data")
        policy = catalog.resolve_policy(rig.view, "default", "data")
        with pytest.raises(Denied, match="CI credential deploy cannot"):
            await rig.enable(volume, **settings)
        assert catalog.resolve_policy(rig.view, "default", "data") == policy
        be(BOUND)
        await rig.call("DisableVolumeBackups", namespace="default")
        be(CI)
        with pytest.raises(Denied):
            await rig.enable(volume, **settings)
        be(BOUND)
        await rig.enable(volume, **settings)


@virtually
async def test_a_credential_can_only_extend_point_in_time_recovery(tmp_path):
    async with backup_rig(tmp_path) as rig:
        key = keys.namespace("default")
        stored = NamespaceRecord(name="default", wal_window_s=7200, wal_volumes=("data", "deleted"))
        await rig.put(key, stored)
        for changes, is_allowed in (
            ({"wal_window_s": 9000, "wal_volumes": ("data",)}, True),
            ({"wal_window_s": 3600}, False),
            ({"wal_volumes": ()}, False),
        ):
            change = Change(puts=(PutRecord(key, replace(stored, **changes)),))
            assert isinstance(authorize_write(rig.view, change, CI), Allowed) == is_allowed


@virtually
@pytest.mark.parametrize(
    ("namespace", "purge", "unable", "is_allowed"),
    [
        ("default", False, (), True),
        ("default", True, (), False),
        ("default", False, (RETAIN_VOLUMES,), False),
        ("default--pr-1", True, (), True),
    ],
)
async def test_a_credential_deletes_only_what_can_be_undeleted(tmp_path, namespace, purge, unable, is_allowed):
    async with backup_rig(tmp_path) as rig:
        info = rig.view.nodes["n1"].info
        info = replace(info, unable=dict.fromkeys(unable, "the disk is full"))
        await rig.put(keys.node_info("n1"), info)
        await rig.put(keys.preview("default--pr-1"), PreviewRecord(namespace="default--pr-1", project="default"))
        await rig.put_volume("old", namespace)
        handlers = VolumeHandlers(rig.service.access, None)
        request = DeleteVolumeRequest(namespace=namespace, name="old", purge=purge)
        be(CI)
        if not is_allowed:
            with pytest.raises(Denied, match="delete volume old permanently"):
                await handlers.DeleteVolume(request, None)
            be(BOUND)
        await handlers.DeleteVolume(request, None)
        assert find_volume(rig.view, namespace, "old") is None


@virtually
async def test_a_credential_cannot_discard_a_standby_that_is_the_last_copy():
    async with protected_cluster(MANUAL) as cluster:
        access = cluster.workloads._access
        protection = ProtectionHandlers(SimpleNamespace(access=access))
        await cluster.set_online("n1", False)
        be(CI)
        with pytest.raises(Denied, match="discard the standby"):
            await protection.UnprotectVolume(UnprotectVolumeRequest(name=NAME), None)
        with pytest.raises(Denied, match="discard the standby"):
            await VolumeHandlers(access, None).ReleaseVolume(ReleaseVolumeRequest(name=NAME), None)
        await cluster.set_online("n1", True)
        await protection.UnprotectVolume(UnprotectVolumeRequest(name=NAME), None)
        assert cluster.volume.protection is None
