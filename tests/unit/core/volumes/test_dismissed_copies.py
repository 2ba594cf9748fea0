"""A volume that a user has deleted starts empty, and its earlier copies remain."""

from dataclasses import replace

import pytest

from cloudless.core import keys
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.imports import build_import_directory, require_new
from cloudless.core.volumes.lifecycle_operations import adopt, delete, release
from cloudless.core.volumes.volume_lookup import find_copies
from tests.unit.core.orchestration.volumes_fixtures import DataStage, text_of
from tests.unit.core.volumes.user_operations_fixtures import NAME, PLACE, carry_out


def directory(volume_id, created_at_ms=1):
    return HeldVolume(id=volume_id, namespace="default", name=NAME, created_at_ms=created_at_ms)


def delete_restored_volume(*, purge=False, nodes=1):
    """Return a stage whose volume was deleted, and the volume's ID. Each node has a copy from an earlier restore."""
    stage = DataStage.holding(nodes=nodes)
    scale(stage, 0)
    volume = stage.volume()
    for node_id in stage.cluster.machine.nodes:
        current = [directory(volume.id)] if node_id == volume.node_id else []
        stage.hold(node_id, directory(f"copy-{node_id}"), *current)
    carry_out(stage, delete(stage.cluster.machine, *PLACE, stage.now_ms, volume_id=volume.id, purge=purge).change)
    return stage, volume.id


def scale(stage, replicas):
    stage.cluster.update_workload(replicas=replicas)
    return stage.go_on()


def list_copy_ids(stage):
    return [copy.held.id for copy in find_copies(stage.cluster.machine, *PLACE)]


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("purge", [False, True])
def test_a_deleted_volume_starts_empty_and_keeps_its_copies(purge, nodes):
    stage, deleted_id = delete_restored_volume(purge=purge, nodes=nodes)
    scale(stage, 1)
    copies = [f"copy-n{number}" for number in range(nodes)]
    assert stage.only().desired.volume_ids["data"] not in (deleted_id, *copies)
    assert list_copy_ids(stage) == copies
    scale(stage, 0)
    carry_out(stage, adopt(stage.cluster.machine, *PLACE, stage.now_ms, volume_id="copy-n0"))
    scale(stage, 1)
    assert stage.only().desired.volume_ids["data"] == "copy-n0"


def test_a_deleted_volume_can_be_imported_next_to_its_copies():
    stage, _ = delete_restored_volume()
    require_new(stage.cluster.machine, build_import_directory(stage.cluster.machine, *PLACE, "r1", stage.now_ms))


def test_a_volume_that_was_created_after_the_restored_state_still_blocks_the_task():
    stage, _ = delete_restored_volume()
    stage.hold("n0", directory("copy-n0"), directory("later"))
    assert "has a leftover copy" in text_of(scale(stage, 1))
    assert stage.active() == []


def test_deleting_one_copy_dismisses_no_other_copy():
    stage = DataStage.holding(replicas=0, nodes=1)
    stage.hold("n0", directory("old"), directory("unrecorded"))
    carry_out(stage, delete(stage.cluster.machine, *PLACE, stage.now_ms, volume_id="old").change)
    assert "has a leftover copy" in text_of(scale(stage, 1))


def test_a_release_starts_the_volume_empty_without_deleting_a_copy_that_was_never_dismissed():
    stage, _ = delete_restored_volume()
    stage.cluster.put(keys.node_spec("n0"), replace(stage.cluster.machine.nodes["n0"].spec, dismissed_copies=()))
    advice = text_of(scale(stage, 1))
    assert (f"`cloudless volume release {NAME}`" in advice, "volume delete" in advice) == (True, False)
    carry_out(stage, release(stage.cluster.machine, *PLACE, stage.now_ms))
    stage.go_on()
    assert (len(stage.active()), list_copy_ids(stage)) == (1, ["copy-n0"])


def test_a_release_also_overrides_a_copy_that_is_newer_than_an_earlier_release():
    stage, _ = delete_restored_volume()
    carry_out(stage, release(stage.cluster.machine, *PLACE, stage.now_ms))
    assert release(stage.cluster.machine, *PLACE, stage.now_ms) is None
    stage.hold("n0", directory("later", stage.now_ms + 1))
    assert "volume delete" not in text_of(scale(stage, 1))
    carry_out(stage, release(stage.cluster.machine, *PLACE, stage.now_ms))
    stage.go_on()
    assert (len(stage.active()), list_copy_ids(stage)) == (1, ["later"])
