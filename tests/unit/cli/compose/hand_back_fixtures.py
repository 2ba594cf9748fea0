"""A Docker engine whose volumes are directories, and a coordinator that stores the record of a hand-back."""

import io
import shutil
import tarfile
from contextlib import contextmanager

import pytest

from cloudless.client.compose.migration.hand_back import archives, checks
from cloudless.client.compose.migration.local_docker import docker_project, docker_storage, tar_entries
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG, decode_hand_back, encode_hand_back
from cloudless.errors import Conflict, NotFound, Unavailable
from cloudless.rpc.v1 import secret_pb2
from cloudless.rpc.v1.volume_restore_pb2 import ExportVolumeResponse

KEY = ("shop", HAND_BACK_CONFIG)


def build_archive(files):
    output = io.BytesIO()
    with tarfile.open(fileobj=output, mode="w") as archive:
        for name, text in files.items():
            header = tarfile.TarInfo(name)
            header.size = len(text)
            archive.addfile(header, io.BytesIO(text.encode()))
    return output.getvalue()


class Docker:
    """`full` has the locations in which a write fails after the first byte."""

    def __init__(self, root):
        self.root, self.containers, self.full = root, [], set()
        self.after_write = lambda location: None
        root.mkdir()

    def list_volume_names(self):
        return sorted(path.name for path in self.root.iterdir())

    def read(self, location):
        return {path.name: path.read_text() for path in (self.root / location).iterdir()}

    def list_kept(self):
        return [self.read(name) for name in self.list_volume_names() if "-before-" in name]

    def recreate_volume(self, name, labels):
        shutil.rmtree(self.root / name, ignore_errors=True)
        (self.root / name).mkdir()

    def fill(self, name, files):
        self.recreate_volume(name, {})
        for path, text in files.items():
            (self.root / name / path).write_text(text)

    @contextmanager
    def read_entries(self, location):
        yield tar_entries.read_stream(iter([build_archive(self.read(location))]))

    def write_entries(self, location, entries):
        for header, content in entries:
            (self.root / location / header.name).write_bytes(content.read(1 if location in self.full else -1))
            if location in self.full:
                raise Unavailable("no space left on device")
        self.after_write(location)


class Record:
    """The stored record. Its writes are conditional, as on a coordinator."""

    def __init__(self, cluster, coordinator):
        self._cluster, self._revision = cluster, 1
        coordinator.answer(rpc_catalog.GET_CONFIG, self._get)
        coordinator.answer(rpc_catalog.SET_CONFIG, self._set)
        coordinator.answer(rpc_catalog.DELETE_CONFIG, self._delete)

    def read(self):
        return decode_hand_back("shop", self._cluster.configs[KEY][-1]) if KEY in self._cluster.configs else None

    def write(self, record):
        self._revision += 1
        self._cluster.configs.pop(KEY, None)
        if record is not None:
            self._cluster.configs[KEY] = [encode_hand_back(record)]

    def _get(self, request):
        if (versions := self._cluster.configs.get((request.namespace, request.name))) is None:
            return NotFound("no such config")
        return secret_pb2.GetConfigResponse(value=versions[-1], config={"revision": self._revision})

    def _set(self, request):
        if request.name != HAND_BACK_CONFIG:
            self._cluster.configs[request.namespace, request.name] = [request.value]
        elif request.if_absent if self.read() is None else request.options.if_revision == self._revision:
            self.write(decode_hand_back("shop", request.value))
        else:
            return Conflict("the revision does not match")
        return secret_pb2.SetConfigResponse()

    def _delete(self, request):
        assert request.options.if_revision == self._revision
        self.write(None)
        return secret_pb2.DeleteConfigResponse()


@pytest.fixture
def record(cluster, coordinator, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path / "state"))
    for method in (rpc_catalog.ADOPT_VOLUME, rpc_catalog.RELEASE_VOLUME):
        coordinator.answer(method, method.response())
    return Record(cluster, coordinator)


@pytest.fixture
def docker(tmp_path, monkeypatch):
    docker = Docker(tmp_path / "volumes")
    engine = docker_storage.Engine(id="e", is_local=True, data_directory="", user=0, group=0)
    monkeypatch.setattr(docker_storage, "inspect_engine", lambda: engine)
    monkeypatch.setattr(docker_storage, "flush", lambda: None)
    for name in ("read_entries", "write_entries", "recreate_volume"):
        monkeypatch.setattr(docker_storage, name, getattr(docker, name))
    monkeypatch.setattr(docker_project, "list_volume_names", docker.list_volume_names)
    monkeypatch.setattr(docker_project, "list_containers", lambda project: docker.containers)
    monkeypatch.setattr(docker_project, "list_all_containers", lambda: docker.containers)
    monkeypatch.setattr(docker_project, "remove_helpers", lambda: None)
    monkeypatch.setattr(checks, "require_space", lambda *_: None)
    return docker


@pytest.fixture
def store(cluster, monkeypatch):
    """Return a function that gives a cluster volume a new directory with files, and optionally a folder version."""
    contents = {}

    def store_files(name, files, applied=None):
        cluster.volumes.pop(("shop", name), None)
        cluster.add_volume(name)
        cluster.volumes["shop", name].state = "FREE"
        contents[name] = build_archive(files), ExportVolumeResponse.Summary(folder=applied)

    def export_volume(client, namespace, name, write):
        archive, summary = contents[name]
        write(archive)
        return summary

    monkeypatch.setattr(archives, "export_volume", export_volume)
    return store_files
