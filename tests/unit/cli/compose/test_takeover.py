"""Taking over a Docker Compose project, with a fake `docker` script that records its arguments."""

import json
import os
import signal
from contextlib import nullcontext
from types import SimpleNamespace

import pytest

import cloudless
from cloudless.adapters.host.procfs import boot_id
from cloudless.cli.options import confirmation
from cloudless.client.compose import docker_cli, project_resources, up
from cloudless.client.compose.migration.local_docker import docker_project
from cloudless.client.compose.migration.takeover import operation as takeover
from cloudless.client.compose.migration.takeover.local_project import find_local_project
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.names import PART_LENGTH_MAX, to_hashed_name
from cloudless.core.model import PreviewRecord
from cloudless.errors import Conflict, NoSpace
from cloudless.rpc.v1 import node_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import accept_manifests, asked, has_written, hold, service, write
from tests.waiting import NEVER_S

UP = ("compose", "up", "-d")


def container(name):
    return {
        "Name": f"/old-{name}",
        "Config": {"Labels": {"com.docker.compose.service": name}},
        "State": {"Running": True},
        "HostConfig": {"RestartPolicy": {"Name": "no"}},
        "Mounts": [{"Type": "bind", "Source": f"/srv/{name}", "RW": True}],
    }


@pytest.fixture
def orders(tmp_path, coordinator, monkeypatch):
    """Return a function that lists the containers that Docker has stopped and started so far."""
    (tmp_path / "bin/docker").write_text(
        f"""#!/bin/sh
        case "$1 $2" in
          "ps "*) echo 1 2;;
          "container inspect") echo '{json.dumps([container("web"), container("db")])}';;
          "volume ls") echo shop_a shop_b;;
          "image inspect") exit 1;;
          "stop "*|"start "*) echo "$@" >> {tmp_path}/orders;;
        esac"""
    )
    (tmp_path / "bin/docker").chmod(0o755)
    (tmp_path / "orders").touch()
    monkeypatch.setattr(takeover, "preload_images", lambda *_: None)
    db = {"image": "x", "volumes": ["a:/a", "b:/b"]}
    write({"web": {"image": "x", "depends_on": ["db"]}, "db": db}, volumes={"a": None, "b": None})
    plans = [{"name": "db", "starts": [{"node_id": "n2"}]}, {"name": "web"}]
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=plans))
    return lambda: (tmp_path / "orders").read_text().splitlines()


def fill_disk():
    raise NoSpace("the disk is full")


@pytest.mark.parametrize(
    ("mishap", "code"),
    [(fill_disk, 3), *((lambda n=n: signal.raise_signal(n), 130) for n in (signal.SIGINT, signal.SIGTERM))],
)
def test_a_copy_that_fails_brings_the_old_containers_back_and_removes_the_others(
    coordinator, orders, monkeypatch, mishap, code
):
    def import_volume(client, namespace, claim, archive, node_id, say):
        assert (orders(), node_id) == (["stop old-web", "stop old-db"], "n2")
        if claim == "b":
            mishap()
        hold(coordinator, volumes=["a"])
        return node_id

    monkeypatch.setattr(takeover, "import_volume", import_volume)
    assert run(coordinator, *UP, "--take-over").exit_code == code
    assert orders()[-2:] == ["start old-db", "start old-web"]
    assert [one.name for one in asked(coordinator, rpc_catalog.DELETE_VOLUME)] == ["a"]
    assert not asked(coordinator, rpc_catalog.SET_CONFIG)


def test_once_a_new_service_is_reached_from_outside_its_data_are_not_deleted(coordinator, orders, monkeypatch):
    web = service("web", ports=[{"name": "http", "host_port": 81}])
    web.summary.ready = 1

    def apply(request):
        if request.dry_run:
            return accept_manifests(request)
        hold(coordinator, web, volumes=["a", "b"])
        return NoSpace("the answer is lost")

    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
    monkeypatch.setattr(takeover, "import_volume", lambda *_: None)
    done = run(coordinator, *UP, "--take-over")
    assert orders() == ["stop old-web", "stop old-db"]
    assert not asked(coordinator, rpc_catalog.DELETE_VOLUME)
    assert "`docker start old-db old-web`" in done.stderr


def test_a_second_move_at_the_same_time_touches_nothing(coordinator, orders, monkeypatch):
    def import_volume(*_):
        second.append(run(coordinator, *UP, "--take-over").exit_code)
        assert orders() == ["stop old-web", "stop old-db"]
        fill_disk()

    second = []
    monkeypatch.setattr(takeover, "import_volume", import_volume)
    assert (run(coordinator, *UP, "--take-over").exit_code, second) == (3, [5])


@pytest.mark.parametrize("words", [UP, ("compose", "run", "web")])
def test_without_a_terminal_no_empty_database_is_started(coordinator, orders, words):
    done = run(coordinator, *words)
    assert (done.exit_code, has_written(coordinator), orders()) == (2, False, [])
    assert "--no-take-over" in done.stderr


def test_the_user_is_prompted_and_must_respond(coordinator, orders, monkeypatch):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    done = run(coordinator, *UP, stdin="\n")
    assert "volumes to take over: shop_a, shop_b" in done.stderr
    assert (done.exit_code, has_written(coordinator), orders()) == (130, False, [])


def test_a_copy_of_a_try_that_was_killed_is_neither_used_nor_deleted_unasked(coordinator, orders):
    hold(coordinator, volumes=["a"])
    done = run(coordinator, *UP, "--take-over")
    assert (done.exit_code, has_written(coordinator), orders()) == (5, False, [])
    assert "cloudless volume delete -n shop a" in done.stderr


@pytest.fixture
def on_a_path(coordinator, orders):
    write({"db": {"image": "x", "volumes": ["/srv/db:/db"]}, "web": {"image": "x"}})
    here = node_pb2.Node(id="n2", info={"boot_id": boot_id(), "executors": ["docker"]})
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=[here]))


def test_no_service_starts_on_the_files_of_its_running_container(coordinator, on_a_path):
    done = run(coordinator, *UP, "--no-take-over")
    assert (done.exit_code, has_written(coordinator)) == (5, False)
    assert "/srv/db at the same time as Docker container old-db" in done.stderr


def test_no_container_starts_again_on_the_files_of_a_service_that_may_run(coordinator, orders, on_a_path):
    def apply(request):
        if request.dry_run:
            return accept_manifests(request)
        coordinator.answer(rpc_catalog.LIST_WORKLOADS, NoSpace("no answer"))
        return NoSpace("the answer is lost")

    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
    assert "old-db was not restarted" in run(coordinator, *UP, "--take-over").stderr
    assert [one for one in orders() if one.startswith("start")] == ["start old-web"]


@pytest.mark.parametrize("is_deletable", [True, False])
def test_an_interrupted_rollback_leaves_no_copy_unnoticed(coordinator, orders, monkeypatch, is_deletable):
    def import_volume(*_):
        hold(coordinator, volumes=["a"])
        coordinator.answer(rpc_catalog.LIST_WORKLOADS, NoSpace("no answer"))
        if not is_deletable:
            coordinator.answer(rpc_catalog.DELETE_VOLUME, NoSpace("no answer"))
        fill_disk()

    monkeypatch.setattr(takeover, "import_volume", import_volume)
    stderr = run(coordinator, *UP, "--take-over").stderr
    assert [request.name for request in asked(coordinator, rpc_catalog.DELETE_VOLUME)] == ["a"]
    assert ("`cloudless volume delete -n shop a b`" in stderr) is not is_deletable


def test_a_folder_that_only_docker_may_read_is_taken_over_and_then_left_alone(coordinator, orders, folder, monkeypatch):
    def import_volume(client, namespace, claim, archive, node_id, say):
        hold(coordinator, volumes=[claim])

    def push_folder(client, namespace, name, tree, pending):
        pushed.append(tree.paths)
        return PushedArtifact(kind=None, namespace=namespace, name=name, digest="")

    pushed, access = [], os.access
    (folder / "pg").mkdir()
    (folder / "pg/closed").touch()
    write({"db": {"image": "x", "volumes": ["./pg:/pg"]}, "web": {"image": "x"}})
    monkeypatch.setattr(os, "access", lambda path, *rest: not str(path).endswith("/closed") and access(path, *rest))
    monkeypatch.setattr(takeover, "import_volume", import_volume)
    monkeypatch.setattr(project_resources, "push_folder_tree", push_folder)
    assert f"volumes to take over: {folder}/pg" in run(coordinator, *UP, "--take-over").stderr
    assert pushed == [{}]


def test_nothing_is_stopped_for_a_service_that_no_node_can_run(coordinator, orders):
    plans = [{"name": "db", "unplaced": [{"text": "no node has Docker"}]}, {"name": "web"}]
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse(workloads=plans))
    assert "db: no node has Docker" in run(coordinator, *UP, "--take-over").stderr
    assert orders() == []


def test_an_anonymous_volume_is_taken_over_by_a_named_volume_at_its_path(coordinator, orders, tmp_path):
    script = tmp_path / "bin/docker"
    anonymous = json.dumps({"Type": "volume", "Name": "f" * 64, "Destination": "/pg"})
    script.write_text(script.read_text().replace(json.dumps(container("db")["Mounts"][0]), anonymous))
    write({"db": {"image": "x", "volumes": ["pg:/pg"]}}, volumes={"pg": None})
    message = run(coordinator, *UP).stderr
    assert f"volumes to take over: {'f' * 64}" in message
    assert "will not be copied" not in message


PG = "f" * 64


@pytest.fixture
def take_over(coordinator, orders, tmp_path, monkeypatch):
    """The old `db` has data in an anonymous volume at /pg/data. Return the Docker volumes of each import."""

    def prepare(db, labels=None, declared=("/pg/data",)):
        old = container("db") | {"Image": "old", "Mounts": [{"Type": "volume", "Name": PG, "Destination": "/pg/data"}]}
        old["Config"]["Labels"] |= {f"com.docker.compose.{key}": value for key, value in (labels or {}).items()}
        script = tmp_path / "bin/docker"
        script.write_text(script.read_text().replace(json.dumps(container("db")), json.dumps(old)))
        image = {"Config": {"Volumes": dict.fromkeys(declared)}}
        monkeypatch.setattr(docker_cli, "find_image", lambda name: image if name == "old" else None)
        write({"db": {"image": "x", **db}, "web": {"image": "x"}}, volumes={"a": None, "new": None})
        return imports

    def import_volume(client, namespace, name, sources, node_id, say):
        imports[name] = sources
        assert node_id == "n2"
        return node_id

    imports = {}
    monkeypatch.setattr(docker_project, "contains_data", lambda *_: True)
    monkeypatch.setattr(docker_project, "read_volumes", nullcontext)
    monkeypatch.setattr(takeover, "import_volume", import_volume)
    monkeypatch.setattr(up, "wait_for_services", lambda *_: None)
    return prepare


@pytest.mark.parametrize(
    ("db", "labels", "expected"),
    [
        ({}, {}, {"db.image-volumes.0": {"%2Fpg%2Fdata": PG}}),
        ({"scale": 2}, {"container-number": "2"}, {"db.image-volumes.1": {"%2Fpg%2Fdata": PG}}),
        ({"volumes": ["a:/pg"]}, {}, {"a": {".": "shop_a", "data": PG}}),
        ({"volumes": ["/pg/data"]}, {}, {f"db.{to_hashed_name('/pg/data', PART_LENGTH_MAX)}.0": {".": PG}}),
        ({"volumes": ["new:/pg/data"]}, {}, {"new": {".": PG}}),
        ({"volumes": ["new:/pg/data"]}, {"oneoff": "True"}, {}),
        ({"tmpfs": ["/pg/data"]}, {}, {}),
    ],
)
def test_an_anonymous_volume_is_copied_to_where_the_new_task_finds_it(coordinator, take_over, db, labels, expected):
    imports = take_over(db, labels=labels)
    done = run(coordinator, *UP, "--take-over")
    assert (done.exit_code, imports) == (0, expected), done.output


def test_an_anonymous_volume_that_the_service_no_longer_has_is_only_listed(coordinator, take_over):
    imports = take_over({}, declared=())
    done = run(coordinator, *UP, "--take-over")
    assert (done.exit_code, imports) == (0, {})
    assert "the data at /pg/data in container old-db will not be copied" in done.stderr


def test_an_anonymous_volume_that_cannot_be_copied_needs_a_confirmation(coordinator, orders, take_over, monkeypatch):
    take_over({"volumes": ["new:/pg"]})
    done = run(coordinator, *UP, "--take-over")
    assert (done.exit_code, has_written(coordinator), orders()) == (5, False, [])
    assert "mount a new named volume at the same path in the Compose file" in done.stderr
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
    assert (run(coordinator, *UP, "--take-over", stdin="n\n").exit_code, orders()) == (130, [])
    assert run(coordinator, *UP, "--take-over", "--accept=empty-volume").exit_code == 0


def test_an_image_volume_of_a_killed_take_over_is_not_used_unasked(coordinator, orders, take_over):
    take_over({})
    hold(coordinator, volumes=["db.image-volumes.0"])
    done = run(coordinator, *UP, "--take-over")
    assert (done.exit_code, has_written(coordinator), orders()) == (5, False, [])
    assert "cloudless volume delete -n shop db.image-volumes.0" in done.stderr


def test_old_anonymous_volumes_are_not_offered_for_a_deployed_service(coordinator, take_over):
    imports = take_over({})
    hold(coordinator, service("db"), service("web"))
    assert (run(coordinator, *UP).exit_code, imports) == (0, {})


def test_the_library_does_not_leave_data_in_the_local_docker_behind_without_a_confirmation(
    coordinator, cluster, orders
):
    events = []
    with cloudless.connect(coordinators=coordinator.address, timeout=NEVER_S, on_progress=events.append) as connection:
        with pytest.raises(Conflict, match=r"without the data .* shop_a, shop_b") as raised:
            connection.compose.up()
        assert "--take-over" in raised.value.message
        assert not has_written(coordinator)
        connection.compose.up(accept=["empty-volume"])
        assert not any("to take over" in event.message for event in events)
        assert any("shop_a, shop_b (accepted)" in event.message for event in events)
        connection.compose.up()
    assert (cluster.volume_names(), orders()) == (["a", "b"], [])


def test_a_preview_ignores_the_data_in_the_local_docker(orders):
    assert find_local_project(None, SimpleNamespace(preview=PreviewRecord(namespace="shop--pr-1"))) is None


@pytest.mark.parametrize(("options", "code"), [((), 5), (("--take-over",), 3), (("--no-take-over",), 0)])
def test_a_new_project_does_not_start_empty_because_docker_denies_access(
    compose, cluster, tmp_path, monkeypatch, options, code
):
    (tmp_path / "bin/docker").write_text('#!/bin/sh\n[ "$1" = context ] && echo "$DOCKER_HOST"')
    (tmp_path / "bin/docker").chmod(0o755)
    (tmp_path / "none.sock").touch()
    access = os.access
    monkeypatch.setattr(os, "access", lambda path, mode: not str(path).endswith(".sock") and access(path, mode))
    write({"db": {"image": "x", "volumes": ["data:/data"]}}, volumes={"data": None})
    compose("up", "-d", *options, code=code)
    assert bool(cluster.workloads) == (code == 0)
