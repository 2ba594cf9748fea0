"""The selection of the files that `compose run` downloads from a volume."""

import io
import tarfile
from pathlib import PurePosixPath
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from cloudless.client.compose.writable_folders import generated_files
from cloudless.client.compose.writable_folders.volume_contents import VolumeContents, read_volume
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.errors import TooLarge
from cloudless.rpc.v1 import volume_pb2 as pb


@pytest.fixture
def download(tmp_path, folder, monkeypatch):
    """Download from a volume that has `files`, and return the local files."""

    def run(files, before=(), agrees=False):
        for name, text in files.items():
            path = tmp_path / "volume" / name
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text(text)
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w") as writer:
            writer.add(tmp_path / "volume", ".")
        monkeypatch.setattr(generated_files, "read_volume", lambda *_: VolumeContents(archive.getvalue()))
        hooks = SimpleNamespace(offer_to_replace=lambda *_: agrees)
        deployment = SimpleNamespace(client=None, namespace="shop", hooks=hooks)
        unchanged = {PurePosixPath(name): files[name].encode() for name in before}
        generated_files._download_changes(deployment, Folder(name="dir", path=str(folder)), unchanged, may_ask=True)
        return {str(path.relative_to(folder)): path.read_text() for path in folder.rglob("*") if path.is_file()}

    return run


def test_databases_and_earlier_files_stay_in_the_volume(download):
    databases = {"app.db": "SQLite format 3\0", "app.db-wal": "log", "pg/PG_VERSION": "17", "pg/base/1": "rows"}
    generated = {"conf.d/é x": "new", "empty": ""}
    assert download({**databases, **generated, "photo": "old"}, before=["photo"]) == generated


@pytest.mark.parametrize(("agrees", "expected"), [(False, "mine"), (True, "generated")])
def test_a_local_file_is_replaced_only_with_consent(download, folder, agrees, expected):
    (folder / "conf").write_text("mine")
    assert download({"conf": "generated", "key": "new"}, agrees=agrees) == {"conf": expected, "key": "new"}


def test_a_local_symlink_is_not_followed(download, folder, tmp_path):
    (folder / "keys").symlink_to(tmp_path / "bin")
    with pytest.raises(NotADirectoryError):
        download({"keys/key": "new"})
    assert not (tmp_path / "bin/key").exists()


def test_a_large_volume_is_not_exported():
    volume = pb.PersistentVolume(namespace="shop", name="dir", id="v1", node_id="n1")
    details = pb.VolumeDetails(id="v1", node_id="n1", size_bytes=10 << 30)
    client = Mock()
    client.call.side_effect = [pb.GetVolumeResponse(volume=volume), pb.InspectVolumesResponse(volumes=[details])]
    with pytest.raises(TooLarge, match="larger than 64 MiB"):
        read_volume(client, "shop", "dir")
    client.stream.assert_not_called()
