"""Selection, retention and repair of the cluster states and artifacts in real restic repositories."""

import asyncio
from dataclasses import replace

import pytest

from cloudless.adapters.restic.repository import Repository
from cloudless.cli.local_admin.state_restore import fetch_state
from cloudless.cli.machines.recovery_source import check_source
from cloudless.coordinator.backups.recovery.target_maintenance import maintain_target
from cloudless.core.backups.recovery import state_backups
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.state import RetentionPolicy
from cloudless.core.backups.volumes.snapshot_tags import SnapshotTags, format_tags
from cloudless.core.model import SkippedPeriod
from cloudless.errors import BackupError, CorruptBackup, NotFound, WrongKey
from tests.processes.state_repository_fixtures import Target
from tests.restic_binary import needs_restic
from tests.restic_repository import add_snapshot, create_repository

pytestmark = needs_restic


@pytest.fixture
def target(tmp_path):
    return Target(tmp_path)


def test_an_unusable_source_is_rejected(target):
    with pytest.raises(WrongKey, match="does not open"):
        check_source(replace(target.source, recovery_key="another-key"))
    with pytest.raises(CorruptBackup, match="no intact cluster state"):
        check_source(target.source)
    target.add_state(1000, version="99.0.0")
    with pytest.raises(BackupError, match="upgrade cloudless"):
        check_source(target.source)


@pytest.mark.parametrize("name", [".", "cluster"])
def test_the_first_host_checks_a_directory_that_the_user_cannot_read(target, monkeypatch, capsys, name):
    monkeypatch.setattr("os.access", lambda path, mode: path != target.root / name)  # Root can read everything.
    assert check_source(target.source) is None
    assert "the first host checks the backup" in capsys.readouterr().err


def test_a_damaged_state_is_skipped_with_a_warning_and_removed_only_on_request(target, capsys):
    target.add_state(1000)
    for pack in target.add_state(2000):
        pack.unlink()
    assert fetch_state(target.source, target.root).manifest.created_at_ms == 1000
    assert "skipping the damaged cluster state" in capsys.readouterr().err
    intact, damaged = asyncio.run(target.open("cluster").list_snapshots())
    assert (target.maintain(), target.list_times()) == ({damaged.id}, [1000, 2000])
    assert not target.maintain(deleting_ids={intact.id, damaged.id})
    assert target.list_times() == [1000]


def test_an_artifact_is_kept_as_long_as_a_retained_state_refers_to_it(target, monkeypatch):
    monkeypatch.setattr(state_backups, "RETENTION", RetentionPolicy(last=2, daily=0, weekly=0))
    artifacts = target.open("artifacts/shop")
    for time_ms, digest in ((1000, "a"), (2000, "b"), (3000, "c")):
        asyncio.run(artifacts.back_up(target.root / "key", layout.format_artifact_tags(digest, 1)))
        target.add_state(time_ms, digest)
    target.maintain()
    assert target.list_times() == [2000, 3000]
    assert set(layout.index_artifacts(asyncio.run(artifacts.list_snapshots()))) == {"b", "c"}


def test_an_append_only_target_is_checked_but_not_changed(target):
    packs = target.add_state(1000)
    asyncio.run(maintain_target(target.open, target.root, 9000, prune=False))
    packs.pop().unlink()
    files = set(target.root.glob("cluster/*/**/*"))
    with pytest.raises(CorruptBackup, match="was not repaired"):
        asyncio.run(maintain_target(target.open, target.root, 9000, prune=False))
    assert set(target.root.glob("cluster/*/**/*")) == files


@pytest.mark.parametrize(("content", "times"), [('{"shop/db": 500}', {"shop/db": 500}), ("[", {})])
def test_the_check_returns_the_readable_volume_times(target, content, times):
    (target.root / layout.STATE_DIR).mkdir()
    (target.root / layout.STATE_DIR / layout.VOLUME_TIMES_FILE).write_text(content)
    target.add_state(1000)
    assert check_source(target.source).volume_times_ms == times


def select_time(target, **selection):
    return check_source(replace(target.source, **selection)).manifest.created_at_ms


def test_a_time_selects_an_earlier_state_and_a_future_state_is_not_the_default(target, capsys):
    future_ms = 4_000_000_000_000
    for time_ms in (1000, 2000, future_ms):
        target.add_state(time_ms)
    assert select_time(target) == 2000
    assert "state from the future (2096" in capsys.readouterr().err
    assert select_time(target, at_ms=future_ms) == future_ms
    earlier = check_source(replace(target.source, at_ms=1999))
    assert "work again" in capsys.readouterr().err
    assert select_time(target, state_id=earlier.snapshot_id) == 1000
    with pytest.raises(NotFound, match="oldest state"):
        select_time(target, at_ms=999)


def test_the_plan_for_an_earlier_time_shows_the_backups_that_still_exist(target):
    create_repository(target.root / "volumes/shop/db", "the-key")
    for time_ms in (400, 1600):
        tags = SnapshotTags(volume_name="db", run_id="r", method="freeze", captured_at_ms=time_ms)
        add_snapshot(target.root / "volumes/shop/db", format_tags(tags))
    (target.root / layout.STATE_DIR).mkdir()
    (target.root / layout.STATE_DIR / layout.VOLUME_TIMES_FILE).write_text('{"shop/db": 900}')
    (target.root / layout.STATE_DIR / layout.VOLUME_PATHS_FILE).write_text('{"shop/db": ["volumes/shop/db"]}')
    target.add_state(1000)
    assert check_source(replace(target.source, at_ms=1500)).volume_times_ms == {"shop/db": 400}


def test_a_later_generation_is_preferred_and_an_unreadable_one_is_reported(target, capsys):
    create_repository(target.root / "cluster-2", "the-key")
    target.add_state(2000, generation=2)
    target.add_state(3000)
    assert select_time(target) == 2000
    assert select_time(target, state_id=check_source(target.source).snapshot_id) == 2000
    assert "warning" not in capsys.readouterr().err
    (target.root / "cluster/config").write_bytes(bytes(200))
    create_repository(target.root / "cluster-3", "a-newer-key")
    assert select_time(target) == 2000
    assert "only the new key opens" in capsys.readouterr().err


def test_the_states_that_a_recovery_has_skipped_never_expire(target, monkeypatch):
    monkeypatch.setattr(state_backups, "RETENTION", RetentionPolicy(last=1, daily=0, weekly=0))
    for time_ms in (1000, 2000, 3000):
        target.add_state(time_ms)
    target.maintain(skipped=[SkippedPeriod(after_ms=1000, before_ms=2500)])
    assert target.list_times() == [2000, 3000]


def test_a_key_is_removed_only_if_the_new_password_works(tmp_path):
    access = create_repository(tmp_path, "old", "old", "other")
    repository = Repository(replace(access, password="new"), fallback_passwords=["unknown", "other"])
    with pytest.raises(WrongKey):
        asyncio.run(repository.remove_keys("old"))
    asyncio.run(repository.add_key("new"))
    asyncio.run(repository.remove_keys("old"))
    assert [asyncio.run(repository.accepts(password)) for password in ("old", "other", "new")] == [False, True, True]


@pytest.mark.slow
def test_an_unpruned_target_with_50_000_states_can_be_recovered(target):
    target.add_state(2000)
    tags = layout.format_state_tags("offsite", [f"project-{number:030}" for number in range(20)], free_ports=False)
    for _ in range(50_000):
        add_snapshot(target.root / "cluster", tags)
    assert select_time(target) == 2000
