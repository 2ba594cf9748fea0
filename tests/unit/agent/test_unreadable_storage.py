"""A directory that cannot be read is an error. It never counts as empty, which would cause deletions."""

import os

import pytest

from cloudless.agent.backups.repository_files import RepositoryFiles
from cloudless.agent.standbys.snapshots import files
from cloudless.agent.state.artifacts import ArtifactStore
from cloudless.agent.state.volumes import VolumeMetadata, VolumeStore, encode_metadata, volume_path
from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.core.model import HeldVolume
from tests.unit.agent.artifacts_fixtures import count_blobs, give


def make_unreadable(path):
    """A symlink loop also affects root, and `glob` and `is_dir` hide the error in all versions of Python."""
    path.mkdir(parents=True, exist_ok=True)
    path.rename(path.with_name("moved"))
    os.symlink(path.name, path)


async def test_blobs_are_kept_while_their_indexes_are_unreadable(tmp_path):
    store = ArtifactStore(tmp_path)
    (tmp_path / "page").write_text("content")
    await give(store, read_folder(tmp_path / "page"))
    make_unreadable(store.files.root / "namespaces/team/indexes")
    with pytest.raises(OSError, match="symbolic links"):
        store.files.sweep()
    assert count_blobs(store) == 2


@pytest.mark.parametrize("path", ["snapshots", "snapshots/volume@1/data"])
def test_unreadable_snapshots_are_not_omitted(tmp_path, path):
    make_unreadable(tmp_path / path)
    with pytest.raises(OSError, match="symbolic links"):
        files.read_all(tmp_path / "snapshots")


def test_unreadable_packs_are_not_omitted(tmp_path):
    make_unreadable(tmp_path / "volumes/shop/id/data/ab")
    with pytest.raises(OSError, match="symbolic links"):
        RepositoryFiles(tmp_path, "volumes/shop/id").list_sizes("data")


async def test_a_received_copy_survives_a_start_without_its_disk(tmp_path):
    store, volume = VolumeStore(tmp_path, lambda: None), HeldVolume(id="copy", namespace="shop", name="db.data.0")
    store.prepare_import()
    (tmp_path / "volume-notes/copy.whole").write_text(encode_metadata(VolumeMetadata(volume, created=True)))
    await VolumeStore(tmp_path, lambda: None).load("agent")
    volume_path(tmp_path, "copy").mkdir()
    await store.load("agent")
    assert store.has("copy")
