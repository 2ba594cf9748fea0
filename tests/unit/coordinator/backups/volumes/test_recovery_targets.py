"""The recovery of a volume that has backups in an unreachable target."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.backups.recovery.cluster_recovery import ClusterRecovery
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core import keys
from cloudless.core.backups.volumes.catalog import list_volumes_with_data
from cloudless.errors import TargetUnreachable, WrongKey
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import DAY_S, backup_rig


@pytest.mark.parametrize(("restored_from", "has_backup"), [("offsite", True), ("offsite", False), ("other", True)])
@virtually
async def test_another_target_is_ignored_if_it_is_unreadable(tmp_path, restored_from, has_backup):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        working, snapshots = rig.repository, rig.stored_snapshots
        await rig.add_target(name="other", url="s3://other/prefix")
        await rig.enable(target="other")
        await rig.settle(DAY_S)
        for location, stored in rig.storage.items():
            if "/other/" in location:
                stored.passwords.clear()
        if not has_backup:
            snapshots.clear()
        await rig.put(keys.CLUSTER, replace(rig.view.cluster, restored_from=restored_from))
        await rig.put_volume(node_id="lost_n1")
        repositories = Repositories(rig.view, rig.service.issuer, SimpleNamespace(open=nullcontext))
        recovery = ClusterRecovery(SimpleNamespace(access=rig.service.access, backup_repositories=repositories))
        (volume,) = list_volumes_with_data(rig.view)
        if restored_from == "offsite" and has_backup:
            await recovery._request_restore(volume, await recovery._list_repositories(volume))
            assert list_volumes_with_data(rig.view)[0].restore.source.repository_id == working.id
            assert "in target other were ignored" in recovery._warnings[0]
        else:
            with pytest.raises(WrongKey):
                await recovery._list_repositories(volume)


@virtually
async def test_the_backups_of_another_target_that_has_moved_are_not_reported_as_lost(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        await rig.add_target(name="other", url="s3://other/prefix")
        rig.storage = {location: stored for location, stored in rig.storage.items() if "/other/" in location}
        await rig.put(keys.CLUSTER, replace(rig.view.cluster, restored_from="other"))
        await rig.put_volume(node_id="lost_n1")
        repositories = Repositories(rig.view, rig.service.issuer, SimpleNamespace(open=nullcontext))
        recovery = ClusterRecovery(SimpleNamespace(access=rig.service.access, backup_repositories=repositories))
        with pytest.raises(TargetUnreachable, match="may have moved"):
            await recovery._list_repositories(*list_volumes_with_data(rig.view))
        assert not rig.repository.snapshots[0].damage
