"""The data of a major upgrade switches only together with the image."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from cloudless.core import keys
from cloudless.core.backups.restores import data_upgrades as upgrades
from cloudless.core.compose.releases.data_switches import (
    describe_rollback_switch,
    plan_rollback_switch,
    plan_upgrade_switch,
)
from cloudless.core.model import ClusterRecord
from cloudless.core.model.storage.data_upgrade import DatabaseVersion, DataUpgrade
from cloudless.core.model.storage.wal_archive import DatabaseImage
from cloudless.core.orchestration import rollout_operations
from cloudless.core.standbys.undo_snapshots import plan_revert
from cloudless.core.volumes.volume_lookup import find_volume
from cloudless.errors import Conflict
from tests.unit.core.backups.restores.restores import NAME, RestoreStage

OLD, NEW = (DatabaseVersion(major=major, image=DatabaseImage(reference=f"postgres:{major}")) for major in ("15", "18"))
UPGRADE = DataUpgrade(workload="web", old=OLD, new=NEW)


class UpgradeStage(RestoreStage):
    @property
    def stored(self):
        return upgrades.get_upgrading(self.view, "default", NAME, "order")

    def plan_upgrade(self, after_ms=0):
        return upgrades.plan_upgrade_step(self.view, self.stored, self.now_ms + after_ms)

    def confirm(self):
        self.store(upgrades.record_rehearsal(self.stored, 3))
        self.store(upgrades.renew_upgrade(self.stored, self.now_ms, convert=True))

    def convert(self):
        self.confirm()
        self.go_on()
        restore = self.stored.record.restore
        self.add_directory(restore.node_id, restore.id, NAME, restore.ordered_at_ms)
        self.store(self.plan_upgrade().change)

    def with_image(self, version):
        record = self.view.workloads["default", "web"].record
        return replace(record, spec=replace(record.spec, image=version.image.reference))

    def switch(self, version=NEW):
        self.store(plan_upgrade_switch(self.view, self.stored, [self.with_image(version)], self.now_ms))


@pytest.fixture
def stage():
    stage = UpgradeStage.backed_up()
    stage.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level="0.13"))
    stage.store(upgrades.start_upgrade(stage.view, "default", NAME, UPGRADE, "order", stage.now_ms)[0])
    return stage


def test_the_conversion_waits_for_the_rehearsal_and_for_the_writers(stage):
    assert upgrades.renew_upgrade(stage.stored, stage.now_ms, convert=True) is None
    assert upgrades.start_upgrade(stage.view, "default", NAME, UPGRADE, "again", stage.now_ms) == (None, "order")
    stage.confirm()
    assert not stage.plan_upgrade().needs_agent
    stage.go_on()
    assert stage.plan_upgrade().needs_agent
    with pytest.raises(Conflict, match="was not converted"):
        stage.switch()


def test_without_the_client_the_old_version_restarts_and_a_late_apply_fails(stage):
    old_id = stage.volume(NAME).id
    stage.convert()
    stage.advance()
    stage.store(stage.plan_upgrade(upgrades.LEASE_MS + 1).change)
    stage.go_on()
    assert (stage.volume(NAME).id, stage.states()) == (old_id, ["IN_USE"])
    with pytest.raises(Conflict, match="interrupted"):
        stage.switch()


def test_a_rollback_asks_and_switches_back_and_deletes_nothing(stage):
    old_id = stage.volume(NAME).id
    stage.convert()
    with pytest.raises(Conflict, match="for this image"):
        stage.switch(OLD)
    stage.switch()
    assert stage.volume(NAME).id != old_id
    assert plan_rollback_switch(stage.view, stage.with_image(NEW), stage.now_ms) is None
    assert "PostgreSQL 15 data" in next(describe_rollback_switch(stage.view, stage.with_image(OLD)))
    stage.store(plan_rollback_switch(stage.view, stage.with_image(OLD), stage.now_ms))
    stage.go_on()
    assert (stage.volume(NAME).id, sorted(stage.states())) == (old_id, ["COPY", "IN_USE"])


def test_a_rollback_without_the_old_data_is_refused(stage):
    stage.convert()
    stage.switch()
    stage.hold(stage.volume(NAME).node_id)
    with pytest.raises(Conflict, match="no longer exists"):
        plan_rollback_switch(stage.view, stage.with_image(OLD), stage.now_ms)


def test_an_undone_restore_of_older_data_keeps_the_rollback_available(stage):
    stage.convert()
    stage.switch()
    stage.go_on()
    other = stage.volume(NAME).other_version
    stage.request()
    stage.finish()
    assert stage.volume(NAME).other_version is None
    assert stage.volume(NAME).restore.displaced_version == other


def test_neither_the_image_nor_the_data_can_be_reverted_alone(stage, monkeypatch):
    stage.convert()
    stage.switch()
    monkeypatch.setattr(rollout_operations, "find_revision", Mock(return_value=stage.with_image(OLD)))
    with pytest.raises(Conflict, match="another major version"):
        rollout_operations.undo(stage.view, stage.with_image(NEW), 99, stage.now_ms)
    group = Mock(volumes=[find_volume(stage.view, "default", NAME)])
    with pytest.raises(Conflict, match="another major version"):
        plan_revert(stage.view, group, Mock(captured_at_ms=stage.now_ms - 1), "revert", stage.now_ms)
