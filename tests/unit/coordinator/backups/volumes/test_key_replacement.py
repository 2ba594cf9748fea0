"""The replacement of the recovery key never leaves a repository that the admin cannot open."""

import asyncio
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.backups.recovery.cluster_recovery import ClusterRecovery
from cloudless.coordinator.backups.recovery.key_replacer import KeyReplacer
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.core import keys
from cloudless.core.backups.recovery.state_backups import get_status
from cloudless.core.backups.restores.backup_selection import select_newest
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot, SnapshotTags, format_tags
from cloudless.core.backups.volumes.suspicious_backups import sign_run_id
from cloudless.core.backups.volumes.targets import TargetCredentials, derive_password
from cloudless.core.monitoring.problems.recovery_problems import find_recovery_problems
from cloudless.core.text.recovery_keys import KEY_BYTES, encode_recovery_key
from cloudless.errors import BackupError, Conflict, InvalidSpec
from cloudless.offline.state_repositories import RecoverySource
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.backups.volumes.backup_rig import APPENDER, DAY_S, backup_rig
from tests.unit.coordinator.backups.volumes.move_steps import copy_files, delete_old_files, move, pause
from tests.unit.coordinator.leading import CLOCK

NEW, NEWER = (encode_recovery_key(bytes([number]) * KEY_BYTES) for number in (1, 2))


class Backups:
    def __init__(self, rig):
        self.rig = rig
        self.repositories = Repositories(rig.view, rig.service.issuer, SimpleNamespace(open=nullcontext))
        self.target = catalog.get_target(rig.view, "offsite")
        self.old = self.repositories.decrypt_keys().current

    async def save_state(self, name):
        self.target = catalog.get_target(self.rig.view, "offsite")
        generation = catalog.get_generation(self.rig.view)
        states = self.repositories.open_states(self.target, generation)
        await states.initialize()
        await states.back_up(None, ("target=offsite", "namespace=default"))
        await self.repositories.open_artifacts(self.target, "default", generation).initialize()
        status = replace(get_status(self.rig.view, self.target), saved_at_ms=self.rig.now_ms())
        await self.rig.put(keys.state_backup(name), status)

    async def lead(self, duration_s=60):
        cluster = self.rig.service.cluster
        replacer = KeyReplacer(cluster.replica, self.repositories, self.save_state, self.rig.service.clock)
        async with running(replacer.run(1, cluster.committer)):
            await CLOCK.sleep(duration_s)

    async def replace_key(self, key=NEW, **fields):
        await self.rig.call("ReplaceRecoveryKey", recovery_key=key, **fields)

    async def finish(self, key=NEW):
        await self.rig.call("ConfirmRecoveryKey", recovery_key=key)
        await self.rig.settle()
        await self.lead()

    def list_opened(self, key):
        """Return the repositories that a key opens, directly or with the password for agents."""
        return {
            location
            for location, stored in self.rig.storage.items()
            if stored.passwords & {key, derive_password(key, location.partition("/prefix/")[2])}
        }


@asynccontextmanager
async def protected(directory, **target):
    async with backup_rig(directory) as rig:
        await rig.add_target(**target)
        await rig.enable()
        await rig.settle()
        backups = Backups(rig)
        await backups.save_state("offsite")
        yield rig, backups


@virtually
async def test_the_old_key_works_until_the_admin_has_proved_possession_of_the_new_one(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        existing = set(rig.storage)
        await backups.replace_key()
        await backups.replace_key()
        await backups.lead(3700)
        assert backups.list_opened(backups.old) == backups.list_opened(NEW) == existing
        assert not (await rig.call("RevealRecoveryKey")).recovery_key
        (problem,) = find_recovery_problems(rig.view, rig.now_ms(), restricted=False)
        assert "no admin has tested" in problem.message
        with pytest.raises(InvalidSpec):
            await rig.call("ConfirmRecoveryKey", recovery_key=backups.old)
        await backups.finish()
        assert (backups.list_opened(backups.old), backups.list_opened(NEW)) == (set(), existing)
        assert len(rig.list_events("RecoveryKeyReplaced")) == len(rig.list_events("RecoveryKeyRetired")) == 1


@pytest.mark.extended
@pytest.mark.parametrize("is_finished", [False, True])
@virtually
async def test_a_copy_from_before_the_replacement_gets_the_new_key(tmp_path, is_finished):
    async with protected(tmp_path) as (rig, backups):
        copy_files(rig)
        await backups.replace_key()
        await (backups.finish() if is_finished else backups.lead())
        delete_old_files(rig)
        async with rig.lead():
            assert "keep both keys" in (await move(rig, force=True)).warnings[-1]
        await backups.finish()
        assert (backups.list_opened(backups.old), backups.list_opened(NEW)) == (set(), set(rig.storage))


@pytest.mark.extended
@virtually
async def test_a_replacement_waits_for_a_pause_and_continues_right_after_it(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        await backups.replace_key()
        await pause(rig, 3600)
        replacing = asyncio.create_task(backups.lead(730))
        await CLOCK.sleep(700)
        assert not backups.list_opened(NEW)
        assert "offsite is paused" in (await rig.call("GetKeyReplacement")).error
        await pause(rig, 0)
        await replacing
        assert backups.list_opened(NEW) == set(rig.storage)


@virtually
async def test_a_leaked_key_opens_no_later_backup_and_is_removed_only_after_a_complete_one(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        existing, snapshots = set(rig.storage), rig.stored_snapshots
        await backups.replace_key(leaked=True)
        rig.faults["verify"] = BackupError("the disk is full")
        await backups.finish()
        assert (await rig.call("GetKeyReplacement")).pending == ["volume data needs a new verified backup"]
        assert backups.list_opened(backups.old) == existing
        assert len(rig.storage) == len(existing) + 3
        rig.faults.clear()
        await rig.settle(DAY_S)
        await backups.lead()
        assert (backups.list_opened(backups.old), backups.list_opened(NEW)) == (set(), set(rig.storage))
        assert len(snapshots) == 1


@pytest.mark.extended
@pytest.mark.parametrize("leaked", [False, True])
@virtually
async def test_backups_and_one_key_work_after_an_interruption_at_any_step(tmp_path, leaked):
    async with protected(tmp_path) as (rig, backups):
        existing = set(rig.storage)
        rig.durations_s["key"] = 1
        await backups.replace_key(leaked=leaked)
        await rig.call("ConfirmRecoveryKey", recovery_key=NEW)
        for duration_s in (0.5, *[1.5] * 7, *(step + 0.5 for step in range(1, 8))):
            await backups.lead(duration_s)
            assert backups.list_opened(backups.old) == existing or backups.list_opened(NEW) == set(rig.storage)
            await rig.settle(DAY_S)
            assert not rig.problems
        assert not (await rig.call("GetKeyReplacement")).phase


@virtually
async def test_a_failure_is_reported_and_a_second_replacement_removes_both_earlier_keys(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        rig.faults["key"] = BackupError("the target is full")
        await backups.replace_key()
        await backups.finish()
        assert (await rig.call("GetKeyReplacement")).error == "the target is full"
        assert "does not open" in (await rig.call("CheckRecoveryKey", recovery_key=NEW)).targets[0].error
        rig.faults.clear()
        await backups.replace_key(NEWER)
        await backups.lead()
        assert backups.list_opened(backups.old) == set(rig.storage)
        await backups.finish(NEWER)
        assert backups.list_opened(backups.old) | backups.list_opened(NEW) == set()
        checked = await rig.call("CheckRecoveryKey", recovery_key=NEWER.lower())
        assert (checked.is_current, checked.targets[0].error) == (True, "")


@virtually
async def test_an_exposed_key_cannot_become_the_new_key(tmp_path):
    async with protected(tmp_path) as (_, backups):
        with pytest.raises(Conflict, match="had before"):
            await backups.replace_key(backups.old)
        await backups.replace_key()
        for key in (backups.old, NEW):
            with pytest.raises(Conflict, match="had before"):
                await backups.replace_key(key, leaked=True)


@virtually
async def test_an_append_only_target_keeps_the_old_key_and_the_notification_says_so(tmp_path):
    async with protected(tmp_path, credentials=APPENDER, append_only=True) as (rig, backups):
        await backups.replace_key()
        await backups.finish()
        assert backups.list_opened(backups.old) == backups.list_opened(NEW) == set(rig.storage)
        assert rig.list_events("RecoveryKeyRetired")[0].endswith("append-only targets: offsite")


@pytest.mark.parametrize("is_recovery", [False, True])
@virtually
async def test_a_state_from_before_a_leak_continues_in_the_new_repositories(tmp_path, is_recovery):
    async with protected(tmp_path) as (rig, backups):
        earlier = catalog.find_recovery_key(rig.view)
        await backups.replace_key(leaked=True)
        await backups.finish()
        await rig.put(keys.RECOVERY_KEY, earlier)
        if is_recovery:
            await rig.put(keys.CLUSTER, replace(rig.view.cluster, restored_from="offsite", recovering=True))
            service = rig.service
            context = SimpleNamespace(
                access=service.access, issuer=service.issuer, backup_repositories=backups.repositories
            )
            await ClusterRecovery(context)._adopt_key(RecoverySource(backups.target, TargetCredentials(), NEW))
        else:
            await backups.replace_key()
        assert (backups.repositories.decrypt_keys().current, catalog.get_generation(rig.view)) == (NEW, 1)


@virtually
async def test_a_state_from_before_a_leak_writes_no_backup_that_the_leaked_key_opens(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        earlier = catalog.find_recovery_key(rig.view)
        await backups.replace_key(leaked=True)
        await backups.lead()
        await rig.put(keys.RECOVERY_KEY, earlier)
        await rig.settle(DAY_S)
        assert "still uses the old key" in rig.problems["failed"].message
        assert len(rig.stored_snapshots) == 1


@virtually
async def test_a_backup_that_is_being_prepared_does_not_reach_the_leaked_repository(tmp_path):
    async with protected(tmp_path) as (rig, backups):
        snapshots = rig.stored_snapshots
        rig.durations_s["list"] = 5
        await rig.call("RunVolumeBackup", volume="data")
        async with rig.lead():
            await CLOCK.sleep(2)
            await backups.replace_key(leaked=True)
            await CLOCK.sleep(60)
        assert (len(snapshots), len(rig.agents.backups)) == (1, 2)


@pytest.mark.parametrize("attack", ["keys", "snapshot"])
@virtually
async def test_tampering_with_the_old_repositories_affects_neither_the_replacement_nor_a_recovery(tmp_path, attack):
    async with protected(tmp_path) as (rig, backups):
        if attack == "keys":
            for stored in rig.storage.values():
                stored.passwords.clear()
        future_ms = rig.now_ms() + 600_000
        run_id = sign_run_id(backups.old, "default", "run", future_ms)
        tags = format_tags(SnapshotTags(volume_name="data", run_id=run_id, method="freeze", captured_at_ms=future_ms))
        rig.stored_snapshots["forged"] = ResticSnapshot(id="forged", time_ms=0, tags=tags)
        await backups.replace_key(leaked=True)
        await backups.finish()
        assert not (await rig.call("GetKeyReplacement")).phase
        rig.skipped_s += 3600
        await rig.put(keys.CLUSTER, replace(rig.view.cluster, restored_from="offsite"))
        recovery = ClusterRecovery(SimpleNamespace(access=rig.service.access, backup_repositories=backups.repositories))
        await recovery._list_repositories(*catalog.list_volumes_with_data(rig.view))
        assert select_newest(rig.view, "default", "data")[0].repository.generation == 1
