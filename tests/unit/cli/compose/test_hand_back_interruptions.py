"""Interrupted, repeated and concurrent hand-backs, and the takeovers that follow them."""

# ruff: noqa: F811
import hashlib
import os
from dataclasses import replace

import pytest

from cloudless.client.compose import up
from cloudless.client.compose.migration.hand_back import archives, local_folder
from cloudless.client.compose.migration.hand_back.resumption import list_changed_volumes, record_sources
from cloudless.client.compose.migration.local_docker.docker_project import Container
from cloudless.client.compose.migration.takeover import operation as takeover
from cloudless.client.transport import rpc_catalog
from cloudless.core.artifacts.file_index import Entry, EntryKind
from cloudless.core.compose.hand_back.record import HandBackRecord
from cloudless.core.compose.plan.project_workloads import group_workloads
from cloudless.core.compose.project_record import RECORD_CONFIG, ProjectRecord, encode_record
from cloudless.errors import Denied, NotFound
from cloudless.rpc.v1.artifact_pb2 import Artifact
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.hand_back_fixtures import docker, record, store  # noqa: F401
from tests.unit.cli.compose.projects import asked, service, write

HAND_BACK = ("down", "--hand-back")
TAKE_OVER = ("up", "-d", "--take-over")


@pytest.fixture(autouse=True)
def project(docker, record, store):
    services = {
        "db": {"image": "x", "volumes": ["a:/a", "b:/b"]},
        "search": {"image": "x", "volumes": ["index:/index"], "profiles": ["search"]},
    }
    write(services, volumes={"a": None, "b": None, "index": None})
    for name in "ab":
        store(name, {"rows": "cluster"})
        docker.fill(f"shop_{name}", {"rows": "old"})


@pytest.fixture
def compose(coordinator):
    def run_command(*words, code=0):
        done = run(coordinator, "compose", *words)
        assert done.exit_code == code, (done.output, done.exception)
        return done.output

    return run_command


@pytest.fixture
def interrupted(compose, docker):
    """Volume a is installed, and the disk has become full during volume b."""
    docker.full = {"shop_b"}
    assert "unfinished" in compose(*HAND_BACK, code=3)


@pytest.fixture
def handed_back(compose, cluster, monkeypatch):
    compose(*HAND_BACK)
    monkeypatch.setattr(takeover.Takeover, "_copy", lambda *_: None)
    monkeypatch.setattr(takeover, "plan_volume_placement", lambda *_: [])


def test_repeats_on_a_full_disk_add_no_copies(compose, docker, interrupted):
    compose(*HAND_BACK, code=3)
    docker.full = set()
    compose(*HAND_BACK)
    assert docker.list_kept() == [{"rows": "old"}] * 2
    assert docker.read("shop_b") == {"rows": "cluster"}


def test_data_that_was_written_between_two_attempts_is_kept(compose, docker, interrupted):
    docker.full = set()
    docker.fill("shop_b", {"rows": "written meanwhile"})
    compose(*HAND_BACK)
    assert {"rows": "written meanwhile"} in docker.list_kept()


def test_volumes_that_were_restored_since_the_interruption_are_downloaded_again(compose, docker, store, interrupted):
    docker.full = set()
    for name in "ab":
        store(name, {"rows": "restored"})
    compose(*HAND_BACK)
    assert [docker.read("shop_a"), docker.read("shop_b")] == [{"rows": "restored"}] * 2


def test_the_volumes_of_a_workload_that_was_scaled_count_as_changed():
    workload = service("db", volumes=[{"name": "a", "claim": "a", "persistent": True}])
    deployed = group_workloads("shop", [workload])
    volumes = {name: PersistentVolume(id=name) for name in "ab"}
    stopped = record_sources(HandBackRecord(id="1", host="h", directory="/d", engine_id="e"), deployed, volumes)
    assert list_changed_volumes(stopped, deployed, volumes) == set()
    workload.record.generation += 2
    assert list_changed_volumes(stopped, deployed, volumes) == {"a"}


def test_a_container_that_starts_during_the_installation_stops_it(compose, docker, record):
    started = Container(name="shop-db-1", service="db", is_running=True, restarts_always=False)
    docker.after_write = lambda location: docker.containers.extend([started] * (location == "shop_a"))
    assert "docker stop shop-db-1" in compose(*HAND_BACK, code=5)
    assert record.read().installed == ()
    assert docker.read("shop_b") == {"rows": "old"}


def test_a_concurrent_choice_of_the_clusters_data_is_not_overridden(compose, docker, record):
    docker.after_write = lambda location: record.write(None)
    assert "abandoned" in compose(*HAND_BACK, code=5)
    assert record.read() is None


def test_the_record_of_a_concurrent_hand_back_is_not_replaced_or_deleted(compose, docker, record, monkeypatch):
    other = HandBackRecord(id="1", host="other", directory="/shop", engine_id="other")
    monkeypatch.setattr(archives.Archives, "download", lambda *_: record.write(other))
    assert "another one has started" in compose(*HAND_BACK, code=5)
    assert record.read() == other
    assert docker.read("shop_a") == {"rows": "old"}


def test_the_volume_of_a_disabled_profile_needs_a_confirmation_and_can_be_added(compose, cluster, docker, store):
    store("index", {"terms": "cluster"})
    cluster.configs["shop", RECORD_CONFIG] = [encode_record(ProjectRecord(name="shop", volumes=frozenset({"index"})))]
    assert "volume index, which no enabled service mounts" in compose(*HAND_BACK, code=5)
    compose(*HAND_BACK, "--accept=detached-data")
    docker.fill("shop_a", {"rows": "newer"})
    store("a", {"rows": "restored"})
    compose("--profile", "search", *HAND_BACK)
    assert [docker.read("shop_index"), docker.read("shop_a")] == [{"terms": "cluster"}, {"rows": "newer"}]
    assert "already been handed back" in compose("--profile", "search", *HAND_BACK)


def test_a_truncated_file_is_neither_deployed_nor_mistaken_for_an_edit(compose, docker, store, folder, coordinator):
    write({"web": {"image": "x", "volumes": ["./files:/files"]}})
    (folder / "files").mkdir()
    name = compose("convert").partition("claim: ")[2].split()[0]
    store(name, {"page": "cluster"})
    docker.full = {str(folder / "files")}
    compose(*HAND_BACK, code=3)
    assert "may have left incomplete files" in compose("up", "-d", "--no-take-over", code=5)
    docker.full = set()
    compose(*HAND_BACK)
    assert docker.read(folder / "files") == {"page": "cluster"}
    assert docker.list_kept() == [{}]


OLD = {"app.py": "1"}
NEW = {"app.py": "2", "new.py": "2"}


@pytest.fixture
def unapplied(compose, docker, folder, monkeypatch):
    """The local folder has the version that was pushed last. Return the name of its volume."""
    write({"web": {"image": "x", "volumes": ["./files:/files"]}})
    docker.fill(folder / "files", NEW)
    for path in (folder / "files").iterdir():
        os.utime(path, (1, 1))
    name = compose("convert").partition("claim: ")[2].split()[0]

    def read_index(client, namespace, digest):
        if (files := {"old": OLD, "new": NEW}.get(digest)) is None:
            raise NotFound("no such version")
        hashes = {path: hashlib.sha256(text.encode()).hexdigest() for path, text in files.items()}
        return tuple(Entry(path=path, kind=EntryKind.FILE, sha256=sha256) for path, sha256 in hashes.items())

    newest = Artifact(name=name, digest="new", pushed_at_ms=5000)
    monkeypatch.setattr(local_folder, "list_artifacts", lambda *_: [newest])
    monkeypatch.setattr(local_folder, "read_index", read_index)
    return name


@pytest.mark.parametrize(("files", "digest"), [(OLD, "old"), ({}, "")])
def test_files_that_were_pushed_but_never_reached_the_volume_stay(
    compose, docker, store, folder, unapplied, files, digest
):
    store(unapplied, files, {"digest": digest, "since_ms": 3000})
    assert "stay unchanged: app.py, new.py" in compose(*HAND_BACK)
    assert docker.read(folder / "files") == NEW


def test_a_service_may_change_the_version_that_the_volume_has_applied(compose, docker, store, folder, unapplied):
    store(unapplied, OLD, {"digest": "new", "since_ms": 6000})
    assert "replaced or deleted" not in compose(*HAND_BACK)
    assert docker.read(folder / "files") == OLD


@pytest.mark.parametrize("applied", [None, {"digest": "deleted"}, {"digest": "old"}])
def test_files_that_the_volume_may_not_have_received_are_never_replaced_silently(
    compose, docker, store, unapplied, applied
):
    store(unapplied, {"app.py": "changed by a service"}, applied)
    assert "has not received: app.py, new.py" in compose(*HAND_BACK)
    assert docker.list_kept() == [NEW]


def test_the_record_remains_until_the_takeover_is_final(compose, record, handed_back, monkeypatch):
    seen = []
    monkeypatch.setattr(up, "wait_for_services", lambda *_: seen.append(record.read().is_imported))
    compose(*TAKE_OVER)
    assert (seen, record.read()) == ([True], None)


def test_a_takeover_that_cannot_be_rolled_back_leaves_the_choice(
    compose, coordinator, record, handed_back, monkeypatch
):
    def lose_cluster(*_):
        coordinator.answer(rpc_catalog.LIST_WORKLOADS, Denied("no access"))
        raise Denied("no access")

    monkeypatch.setattr(up, "apply_submission", lose_cluster)
    assert "the next `up` asks which data to use" in compose(*TAKE_OVER, code=6)
    assert record.read().is_imported


def test_the_imported_data_of_a_killed_takeover_is_the_clusters_data(compose, coordinator, record, handed_back):
    record.write(replace(record.read(), is_imported=True, displaced=(("a", "previous"),)))
    assert "takeover of project shop" in compose(*HAND_BACK, code=5)
    compose("up", "-d", "--no-take-over")
    assert (asked(coordinator, rpc_catalog.ADOPT_VOLUME), record.read()) == ([], None)


def test_leftover_services_never_lead_to_another_hand_back(compose, docker, record, handed_back):
    complete = record.read()
    compose("up", "-d", "--no-take-over")
    record.write(complete)
    docker.fill("shop_a", {"rows": "newer"})
    output = compose(*TAKE_OVER, code=5)
    assert "`cloudless compose down`" in output
    assert "--hand-back" not in output
    assert "choose which data to use" in compose(*HAND_BACK, code=5)
    assert docker.read("shop_a") == {"rows": "newer"}
