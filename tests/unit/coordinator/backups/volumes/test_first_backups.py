"""The first backups of a project prepare together, and cause no upload of the cluster state during `protect`."""

from dataclasses import replace

from cloudless.adapters.grpc.operations import ABANDONED_AFTER_S
from cloudless.core import keys
from cloudless.core.backups.recovery.project_changes import DEFERRAL_MS, defer_state
from cloudless.core.backups.recovery.state_backups import hash_volumes, is_backup_due
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.model import NamespaceRecord, StateBackupStatus
from cloudless.errors import BackupError
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.backups.volumes.backup_rig import backup_rig, claim
from tests.unit.coordinator.leading import CLOCK

NAMESPACE = NamespaceRecord(name="default")


@virtually
async def test_the_repositories_of_a_node_are_created_together_but_its_uploads_take_turns(tmp_path):
    async with backup_rig(tmp_path) as rig:
        for name in ("b", "c", "d"):
            await rig.put_volume(name)
            await rig.put_workload(claim(name), name=name)
        await rig.add_target()
        await rig.enable("")
        rig.durations_s = {"initialize": 5, "backup": 5}
        seen = []
        async with rig.lead():
            for _ in range(60):
                await CLOCK.sleep(1)
                seen.append(list(rig.active))
        assert max(active.count("initialize") for active in seen) == 3
        assert max(active.count("backup") for active in seen) == 1
        assert [len(repository.snapshots) for repository in list_repositories(rig.view)] == [1, 1, 1, 1]


@virtually
async def test_the_state_is_due_only_when_the_deferral_ends(tmp_path):
    async with backup_rig(tmp_path) as rig:
        started_ms = rig.now_ms()
        status = StateBackupStatus(
            target="offsite", attempted_at_ms=started_ms, saved_at_ms=started_ms, volumes_hash=hash_volumes(rig.view)
        )
        deferred = defer_state(rig.view, NAMESPACE, started_ms)
        await rig.put(keys.namespace("default"), deferred)
        rig.faults["save_state"] = BackupError("the state must not be uploaded")
        await rig.protect()
        assert rig.repository.snapshots[0].verified_at_ms
        assert not rig.repository.backup.error
        assert not is_backup_due(rig.view, status, rig.now_ms())
        assert is_backup_due(rig.view, replace(status, volumes_hash="of another project"), rig.now_ms())
        assert is_backup_due(rig.view, status, started_ms + DEFERRAL_MS)
        assert defer_state(rig.view, deferred, rig.now_ms()) == deferred


@virtually
async def test_the_state_of_a_project_with_backups_is_never_deferred(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.protect()
        assert defer_state(rig.view, NAMESPACE, rig.now_ms()) == NAMESPACE


@virtually
async def test_a_new_leader_adopts_the_running_upload_before_a_waiting_one_starts(tmp_path):
    async with backup_rig(tmp_path) as rig:
        await rig.put_volume("b")
        await rig.put_workload(claim("b"), name="b")
        await rig.add_target()
        await rig.enable("")
        work, delays_s = rig.work, [20]

        async def delay_first_repository(step):
            await CLOCK.sleep(delays_s.pop() if step == "initialize" and delays_s else 0)
            await work(step)

        rig.work, rig.durations_s = delay_first_repository, {"backup": 2 * ABANDONED_AFTER_S}
        for _ in range(2):
            async with rig.lead():
                await CLOCK.sleep(40)
            assert rig.active == ["backup"]
