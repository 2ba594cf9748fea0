"""After any failed write of a folder sync, each operation that can follow keeps the changes of tasks."""

import itertools
import os
from contextlib import suppress

import pytest

from cloudless.adapters.host import volume_files
from cloudless.agent.state.folder_sync import SyncState, read_sync_state, sync_folder
from tests.harness.failing_writes import FailingWrites, Fault
from tests.unit.agent.folder_sync_fixtures import CONTENTS, V1, V2, index_of, read

pytestmark = [pytest.mark.any_user, pytest.mark.extended]

FAULTS = [Fault.ONE_ERROR, Fault.KILL]
"""A sync stops at its first error, so a disk that stays full has the same effect as a kill."""
BY_TASK = {"settings": "task", "plugin": None, "plugin/main": "task", "conflict": "task", "late": "task", "own": "task"}
"""A task has written these files, and has deleted `installer`."""
WORKING = V1 | {"settings": "1", "installer": "1", "conflict": "1", "late": "1"}
FAILED = V2 | {"settings": "task", "plugin": None, "plugin/main": "task", "conflict": "2", "late": "1"}
"""This release contains most of the task's changes, and `NEXT` contains another one."""
NEXT = FAILED | {"a": "3", "late": "task"}


class Volume:
    """A claim that has `WORKING` and the task's changes. Each method returns the report of `_start_task`."""

    def __init__(self, root):
        self.path = root / "data"
        self.path.mkdir(parents=True)
        self.restart_old_task()
        (self.path / "installer").unlink()
        for name, text in BY_TASK.items():
            (self.path / name).mkdir() if text is None else (self.path / name).write_text(text)

    def restart_old_task(self):
        return self._start_task("working", WORKING, 1)

    def deploy(self):
        return self._start_task("failed", FAILED, 2)

    def deploy_next(self):
        return self._start_task("next", NEXT, 3)

    def roll_back(self):
        return self._start_task("working", WORKING, 4, reverted=("failed", "next"))

    def _start_task(self, digest, files, since_ms, reverted=()):
        """Return the paths that were kept, or None if no sync was due."""
        if not read_sync_state(self.path).needs_sync(digest, since_ms):
            return None
        target = SyncState(digest, since_ms, index_of(files))
        return sync_folder(self.path, target, lambda entry: [CONTENTS[entry.sha256]], {"one"}, reverted=reverted)

    def require_version(self, files, kept):
        """The report may name only what the task has changed."""
        assert read(self.path) == files | BY_TASK
        assert not read_sync_state(self.path).begun
        assert kept is None or set(kept) <= {*BY_TASK, "installer"}


@pytest.fixture
def fail_each_write(tmp_path, monkeypatch):
    """Return a function that yields a new volume for each write of an operation, after that write has failed."""
    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    monkeypatch.setattr(volume_files, "sync_filesystem", lambda path: None)
    writes, numbers = FailingWrites(monkeypatch), itertools.count()
    for name in ("sync_filesystem", "create_entry"):
        writes.watch(volume_files, name)
    writes.watch(volume_files.shutil, "copyfileobj")

    def run(operation, fault, prepare=lambda volume: None):
        def create_volume():
            volume = Volume(tmp_path / str(next(numbers)))
            prepare(volume)
            return volume

        clean = create_volume()
        count = writes.count_writes(lambda: operation(clean))
        assert count > 20
        for number in range(1, count + 1):
            volume = create_volume()
            with writes.fail(number, fault), suppress(OSError):
                operation(volume)
            yield volume

    return run


@pytest.mark.parametrize("fault", FAULTS)
def test_a_repetition_completes_the_sync_and_can_be_rolled_back(fail_each_write, fault):
    for volume in fail_each_write(Volume.deploy, fault):
        kept = volume.deploy()
        volume.require_version(V2, kept)
        assert kept in (None, ["conflict"])
        kept = volume.roll_back()
        volume.require_version(V1, kept)
        assert "settings" in kept


@pytest.mark.parametrize("fault", FAULTS)
def test_a_rollback_restores_only_what_the_release_has_changed(fail_each_write, fault):
    for volume in fail_each_write(Volume.deploy, fault):
        kept = volume.roll_back()
        volume.require_version(V1, kept)
        assert kept is None or {"settings", "installer", "plugin/main"} <= set(kept)


@pytest.mark.parametrize("fault", FAULTS)
def test_the_restart_of_an_old_task_leaves_one_complete_version(fail_each_write, fault):
    for volume in fail_each_write(Volume.deploy, fault):
        is_applied = read_sync_state(volume.path).digest == "failed"
        volume.require_version(V2 if is_applied else V1, volume.restart_old_task())
        volume.require_version(V2, volume.deploy())
        volume.require_version(V1, volume.roll_back())


@pytest.mark.parametrize("fault", FAULTS)
def test_the_next_release_applies_and_can_be_rolled_back(fail_each_write, fault):
    for volume in fail_each_write(Volume.deploy, fault):
        volume.require_version(V2 | {"a": "3"}, volume.deploy_next())
        volume.require_version(V1, volume.roll_back())


def deploy_without_finishing(volume):
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(volume_files.VolumeTree, "_rewrite", lambda *_: 1 / 0)
        with pytest.raises(ZeroDivisionError):
            volume.deploy()


@pytest.mark.parametrize("fault", FAULTS)
@pytest.mark.parametrize("prepare", [Volume.deploy, deploy_without_finishing])
def test_a_failed_rollback_can_be_repeated(fail_each_write, prepare, fault):
    for volume in fail_each_write(Volume.roll_back, fault, prepare):
        volume.require_version(V1, volume.roll_back())
