"""After any failed write of a hand-back, the old local data survives, and the report names the next step."""

# ruff: noqa: F811
import hashlib
import os
import shutil
from types import SimpleNamespace

import pytest

from cloudless.client.compose.migration.hand_back import local_folder
from cloudless.client.compose.migration.local_docker import docker_storage
from cloudless.client.compose.releases import uploads
from cloudless.client.transport.sync_client import Client
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.errors import Unavailable
from cloudless.rpc.v1.artifact_pb2 import Artifact
from tests.harness.failing_writes import FailingWrites, Fault
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.hand_back_fixtures import docker, record, store  # noqa: F401
from tests.unit.cli.compose.projects import write

pytestmark = pytest.mark.extended

HAND_BACK = ("compose", "down", "--hand-back")
OLD_ROWS, NEW_ROWS = {"rows": "old"}, {"rows": "cluster"}
APPLIED = {"code": "applied", "page": "applied", "gone": "applied"}
LOCAL = APPLIED | {"code": "edited", "draft": "edited"}
STORED = {"code": "applied", "page": "service", "upload": "service"}
MERGED = STORED | {"code": "edited", "draft": "edited"}


@pytest.fixture
def files(folder, coordinator, store, record, monkeypatch):
    """Return the writable folder of a project that also has a named volume."""
    write({"web": {"image": "x", "volumes": ["data:/data", "./files:/files"]}}, volumes={"data": None})
    (folder / "files").mkdir()
    name = "dir-" + run(coordinator, "compose", "convert").output.partition("claim: dir-")[2].split()[0]
    store("data", NEW_ROWS)
    store(name, STORED, {"digest": "applied"})
    hashes = {path: hashlib.sha256(text.encode()).hexdigest() for path, text in APPLIED.items()}
    index = tuple(Entry(path=path, kind=EntryKind.FILE, sha256=sha256) for path, sha256 in hashes.items())
    monkeypatch.setattr(local_folder, "list_artifacts", lambda *_: [Artifact(name=name, digest="applied")])
    monkeypatch.setattr(local_folder, "read_index", lambda *_: index)
    return folder / "files"


@pytest.fixture
def writes(docker, monkeypatch):
    """A write can also fail in the middle of a file that Docker copies, and before or after a change to the cluster."""
    engine, network = SimpleNamespace(write=lambda: None), SimpleNamespace(send=lambda: None)
    call = Client.call

    def write_entries(location, entries):
        for header, content in entries:
            engine.write()
            with (docker.root / location / header.name).open("wb") as file:
                file.write(content.read(1))
                engine.write()
                file.write(content.read())

    def call_unreliably(client, method, request, **options):
        if not method.writes:
            return call(client, method, request, **options)
        network.send()
        response = call(client, method, request, **options)
        network.send()
        return response

    monkeypatch.setattr(os, "fsync", lambda descriptor: None)
    monkeypatch.setattr(docker_storage, "write_entries", write_entries)
    monkeypatch.setattr(Client, "call", call_unreliably)
    writes = FailingWrites(monkeypatch)
    writes.watch(engine, "write", error=Unavailable("no space left on device"))
    writes.watch(network, "send", error=Unavailable("the connection was lost"))
    return writes


@pytest.fixture
def fail_each_write(coordinator, cluster, docker, record, files, writes, tmp_path):
    """Return a function that runs a hand-back for each write, fails that write, and yields its number."""

    def reset():
        record.write(None)
        cluster.workloads.clear()
        shutil.rmtree(tmp_path / "state", ignore_errors=True)
        for name in docker.list_volume_names():
            shutil.rmtree(docker.root / name)
        docker.fill("shop_data", OLD_ROWS)
        docker.fill(files, LOCAL)

    def fail(fault):
        reset()
        count = writes.count_writes(lambda: run(coordinator, *HAND_BACK))
        assert count > 40
        for number in range(1, count + 1):
            reset()
            done = None
            with writes.fail(number, fault):
                done = run(coordinator, *HAND_BACK)
            rows = docker.read("shop_data") if "shop_data" in docker.list_volume_names() else None
            is_unchanged = (rows, docker.read(files)) == (OLD_ROWS, LOCAL)
            if done is not None:
                assert isinstance(done.exception, SystemExit | None), (number, done.exception)
                assert "Traceback" not in done.output
                if done.exit_code == 0:
                    assert (rows, docker.read(files)) == (NEW_ROWS, MERGED), number
                elif "do not start Docker Compose" not in done.output:
                    assert is_unchanged, (number, done.output)
            assert record.read() is not None or is_unchanged, number
            assert OLD_ROWS in (rows, *docker.list_kept()), number
            assert LOCAL in (docker.read(files), *docker.list_kept()), number
            yield number

    return fail


@pytest.mark.parametrize("fault", [Fault.ONE_ERROR, Fault.KILL])
def test_a_repetition_completes_the_hand_back(coordinator, docker, record, files, fail_each_write, fault):
    for number in fail_each_write(fault):
        done = run(coordinator, *HAND_BACK)
        assert (done.exit_code, record.read().is_complete) == (0, True), (number, done.output)
        assert (docker.read("shop_data"), docker.read(files)) == (NEW_ROWS, MERGED), number
        reported = [docker.read(name) for name in docker.list_volume_names() if f"Docker volume {name}" in done.output]
        assert OLD_ROWS in reported, number
        assert LOCAL in reported, number


def test_a_return_to_the_cluster_never_deploys_incomplete_files(
    coordinator, cluster, docker, record, files, fail_each_write, monkeypatch
):
    pushed, volume_ids = [], {name: volume.id for name, volume in cluster.volumes.items()}
    monkeypatch.setattr(uploads, "push_folders", lambda *_, **__: pushed.append(docker.read(files)) or [])
    for number in fail_each_write(Fault.FULL_DISK):
        pushed.clear()
        done = run(coordinator, "compose", "up", "-d", "--no-take-over")
        if "may have left incomplete files" in done.output:
            assert (done.exit_code, pushed, record.read().is_complete) == (5, [], False)
            continue
        assert (done.exit_code, record.read()) == (0, None), (number, done.output)
        assert pushed[-1] in (LOCAL, MERGED), number
        assert {name: volume.id for name, volume in cluster.volumes.items()} == volume_ids
