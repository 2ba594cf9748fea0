"""Which paths of a volume count as data when a mount changes."""

import hashlib

from cloudless.agent.api.data_paths import check_paths
from cloudless.agent.state.folder_sync import SyncState, sync_folder
from cloudless.core.artifacts.file_index import Entry, EntryKind


def test_a_directory_has_data_if_it_contains_a_nonempty_file(tmp_path):
    (tmp_path / "volume/uploads/2027").mkdir(parents=True)
    (tmp_path / "volume/uploads/2027/photo").write_text("photo")
    (tmp_path / "volume/empty/nested").mkdir(parents=True)
    (tmp_path / "volume/empty/mount-point").touch()
    (tmp_path / "volume/outside").symlink_to(tmp_path)
    paths = [".", "uploads", "empty", "missing", "uploads/2027/photo/x", "outside", "../volume"]
    expected = {".": True, "uploads": True, "empty": False, "missing": False, "uploads/2027/photo/x": False}
    assert check_paths(tmp_path / "volume", paths, is_claim=True) == expected
    assert check_paths(tmp_path / "gone", ["."], is_claim=True) == {}


def test_a_pushed_file_is_data_only_after_a_task_has_changed_it(tmp_path):
    volume = tmp_path / "data"
    volume.mkdir()
    root = Entry(path=".", kind=EntryKind.DIRECTORY, mode=0o755)
    file = Entry(path="conf", kind=EntryKind.FILE, sha256=hashlib.sha256(b"one").hexdigest(), size_bytes=3)
    sync_folder(volume, SyncState("digest", 1, (root, file)), lambda entry: [b"one"])
    assert check_paths(volume, ["conf"], is_claim=True) == {"conf": False}
    (volume / "conf").write_text("two")
    assert check_paths(volume, ["conf"], is_claim=True) == {"conf": True}
