"""A restore selects the backup that the user means, and a repeated command has one effect."""

import pytest

from cloudless.core import keys
from cloudless.core.backups.restores.backup_selection import select_by_id, select_newest
from cloudless.core.backups.volumes.requests import request_verification
from cloudless.core.model import BackupPolicy
from cloudless.errors import Conflict, NotFound
from tests.unit.core.backups.restores.restores import NAME, RestoreStage, snapshot


@pytest.fixture
def stage():
    stage = RestoreStage.backed_up()
    stage.set_backups(snapshot("a1", 1_000), snapshot("a2", 2_000))
    return stage


def selected(stage):
    return stage.volume().restore.source.snapshot_id


@pytest.mark.parametrize(
    ("options", "expected"),
    [({}, "a2"), ({"at_ms": 1_999}, "a1"), ({"at_ms": 2_000}, "a2"), ({"backup_id": "a1"}, "a1")],
)
def test_a_repeated_command_has_one_effect(stage, options, expected):
    order = stage.request(**options).order
    for act in (stage.advance, stage.finish, lambda: stage.set_backups(snapshot("automatic", 3_000))):
        act()
        repeated = stage.request(**options)
        assert (repeated.change, repeated.order, selected(stage)) == (None, order, expected)
    assert stage.request(**options, again=True).change is not None


@pytest.mark.parametrize(
    ("options", "error"),
    [
        ({"at_ms": 999}, NotFound),
        ({"backup_id": "a"}, Conflict),
        ({"namespace": "other"}, NotFound),
        ({"namespace": "other", "backup_id": "a1"}, NotFound),
        ({"node_id": "missing"}, NotFound),
    ],
)
def test_an_invalid_selection_is_rejected(stage, options, error):
    with pytest.raises(error):
        stage.request(**options)


def test_another_backup_cannot_be_restored_at_the_same_time(stage):
    stage.request()
    with pytest.raises(Conflict, match="--cancel"):
        stage.request(backup_id="a1")


def test_bad_backups_are_skipped_with_a_warning(stage):
    stage.set_backups(snapshot("a"), snapshot("b", 2_000, check_failed=True), snapshot("c", 3_000, damage="lost pack"))
    with pytest.raises(Conflict, match="lost pack"):
        stage.request(backup_id="c")
    assert (len(stage.request().warnings), selected(stage)) == (2, "a")
    stage.finish()
    assert "failed its verification" in stage.request(backup_id="b").warnings[0]


def test_the_backup_of_an_empty_replacement_is_never_the_default(stage):
    stage.release()
    stage.go_on()
    stage.set_backups(snapshot("empty", 9_000))
    with pytest.raises(Conflict, match=r"backup a2 .* of replaced data, backup empty .* of the current data"):
        stage.request()
    stage.request(backup_id="a1")
    stage.finish()
    stage.request()
    assert selected(stage) == "a2"


def test_a_dump_replaces_data_only_through_a_restore_command(stage):
    stage.set_backups(snapshot("dump", method="dump"))
    with pytest.raises(Conflict, match="no restore command"):
        stage.request()
    assert "a single file" in stage.request(new_name="file").warnings[0]
    policy = BackupPolicy(namespace="default", volume=NAME, restore_command=("load",), privileged=True)
    stage.cluster.put(keys.backup_policy("default", NAME), policy)
    assert stage.request().change is not None


def test_a_repeated_command_has_one_effect_after_a_skipped_and_an_interrupted_backup(stage):
    stage.set_backups(snapshot("good"), snapshot("bad", 2_000, check_failed=True))
    stage.request()
    stage.finish()
    stage.set_backups(snapshot("interrupted", 3_000, adopted=True), snapshot("automatic", 4_000))
    assert stage.request().change is None


def test_a_misspelled_name_is_not_reported_as_a_missing_backup(stage):
    for select in (select_newest, lambda *volume: select_by_id(*volume, "a1"), request_verification):
        with pytest.raises(NotFound, match="volume typo does not exist in project default") as caught:
            select(stage.cluster.machine, "default", "typo")
        assert caught.value.hint == f"these volumes have backups: {NAME}"
