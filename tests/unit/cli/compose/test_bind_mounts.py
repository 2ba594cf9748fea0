"""`compose up` mounts local paths from a node or copies them, and a switch between the two never hides data."""

import shutil
from pathlib import Path

import pytest

from cloudless.client.compose.placement import large_copies
from cloudless.client.transport import rpc_catalog
from cloudless.core.compose.convert.placement import NODE_LABEL
from cloudless.errors import Denied
from tests.unit.cli.compose.bind_mounts_fixtures import set_local_node
from tests.unit.cli.compose.projects import write

ARCHIVE = {"image": "x", "restart": "always", "volumes": ["./inbox:/inbox", "~/Movies:/media:ro"]}


@pytest.fixture(autouse=True)
def project(cluster, coordinator, folder, monkeypatch):
    """The project is checked out on node n1 of a cluster at feature level 0.7. Folders are not really uploaded."""
    monkeypatch.setenv("HOME", str(folder.parent / "home"))
    (folder.parent / "home/Movies").mkdir(parents=True)
    (folder.parent / "home/Movies/film").write_bytes(bytes(3_000))
    monkeypatch.setattr("cloudless.client.compose.releases.uploads.push_folders", lambda *_, **__: [])
    set_local_node(coordinator, "n1")
    write({"archive": ARCHIVE})


def move_to_laptop(coordinator, folder, monkeypatch):
    set_local_node(coordinator, "")
    (folder.parent / "laptop/shop").mkdir(parents=True)
    shutil.copy("compose.yaml", folder.parent / "laptop/shop")
    monkeypatch.chdir(folder.parent / "laptop/shop")
    monkeypatch.setenv("HOME", str(folder.parent / "laptop"))


def list_host_paths(cluster, service="archive"):
    return [mount.get("hostPath") for mount in cluster.workloads["shop", service]["spec"]["volumes"]]


def list_bound_paths(folder):
    return [str(folder / "inbox"), str(folder.parent / "home/Movies")]


def test_without_a_terminal_the_paths_are_copied_and_their_size_is_reported(compose, cluster, folder):
    done = compose("up", "-d")
    assert list_host_paths(cluster) == [None, None]
    assert f"copied to the cluster: {folder.parent}/home/Movies (3.0 kB)" in done.stderr
    assert "--bind-mounts" in done.stderr
    assert "will be stored in the cluster" in done.stderr


def test_the_flag_mounts_the_paths_from_this_node_and_creates_missing_directories(compose, cluster, folder):
    done = compose("up", "-d", "--bind-mounts")
    assert list_host_paths(cluster) == list_bound_paths(folder)
    assert cluster.workloads["shop", "archive"]["spec"]["placement"]["nodeSelector"] == {NODE_LABEL: "n1"}
    assert (folder / "inbox").is_dir()
    assert "copied" not in done.stderr


@pytest.mark.parametrize("flags", [(), ("--bind-mounts",)])
def test_another_machine_keeps_the_bind_mounts_even_after_down(
    compose, cluster, coordinator, folder, monkeypatch, flags
):
    compose("up", "-d", "--bind-mounts")
    manifest = cluster.workloads["shop", "archive"]
    compose("down")
    move_to_laptop(coordinator, folder, monkeypatch)
    done = compose("up", "-d", "--same-project", *flags)
    assert cluster.workloads["shop", "archive"] == manifest
    assert f"mounts its paths from {folder} on node n1" in done.stderr
    assert not Path("inbox").exists()


def test_a_terminal_on_a_node_copies_the_paths_without_a_question(compose, cluster, terminal):
    compose("up", "-d", stdin="\n")
    assert list_host_paths(cluster) == [None, None]


def test_a_user_who_may_not_mount_host_paths_can_copy_them(compose, cluster, coordinator):
    def apply(request):
        if "hostPath" in request.manifest:
            raise Denied("hostPath is a privilege")
        return cluster._apply(request)

    coordinator.answer(rpc_catalog.APPLY_WORKLOAD, apply)
    assert "hostPath is a privilege" in compose("up", "-d", "--bind-mounts", code=6).stderr
    compose("up", "-d")
    assert list_host_paths(cluster) == [None, None]


def test_the_flag_needs_a_node(compose, coordinator):
    set_local_node(coordinator, "")
    assert "this machine is not a node" in compose("up", "-d", "--bind-mounts", code=2).stderr


def test_a_matching_boot_id_alone_does_not_allow_bind_mounts(compose, coordinator):
    set_local_node(coordinator, "n1", address="")
    assert "this machine is not a node" in compose("up", "-d", "--bind-mounts", code=2).stderr


def test_bind_mounts_are_rejected_while_a_volume_contains_a_copy(compose, cluster, folder):
    compose("up", "-d")
    compose("down")
    assert "volume delete shop/./inbox" in compose("up", "-d", "--bind-mounts", "--yes", code=5).stderr
    cluster.volumes.clear()
    compose("up", "-d", "--bind-mounts")
    assert list_host_paths(cluster) == list_bound_paths(folder)


def test_bind_mounts_are_rejected_if_a_volume_of_the_service_is_on_another_node(compose, cluster, coordinator):
    write({"archive": ARCHIVE | {"volumes": ["./inbox:/inbox", "db:/db"]}}, volumes={"db": {}})
    cluster.add_volume("db")
    set_local_node(coordinator, "n2")
    assert "volume move shop/db --to n2" in compose("up", "-d", "--bind-mounts", code=5).stderr


def test_switching_to_copies_needs_stopped_services_and_is_remembered(compose, cluster):
    compose("up", "-d", "--bind-mounts")
    assert "is still writing to" in compose("up", "-d", "--no-bind-mounts", code=5).stderr
    compose("down")
    compose("up", "-d", "--no-bind-mounts")
    compose("up", "-d")
    assert list_host_paths(cluster) == [None, None]


def test_switching_to_copies_from_another_machine_needs_a_confirmation(compose, coordinator, folder, monkeypatch):
    compose("up", "-d", "--bind-mounts")
    compose("down")
    move_to_laptop(coordinator, folder, monkeypatch)
    done = compose("up", "-d", "--same-project", "--no-bind-mounts", code=5)
    assert f"would no longer see the data in {folder}/inbox on node n1" in done.stderr


def test_moving_the_bind_mounts_to_another_node_needs_a_confirmation(compose, cluster, coordinator):
    compose("up", "-d", "--bind-mounts")
    set_local_node(coordinator, "n2")
    assert "would no longer see the data" in compose("up", "-d", "--bind-mounts", code=5).stderr
    compose("up", "-d", "--bind-mounts", "--accept=detached-data")
    assert cluster.workloads["shop", "archive"]["spec"]["placement"]["nodeSelector"] == {NODE_LABEL: "n2"}


@pytest.mark.parametrize("deploy", [{"mode": "global"}, {"placement": {"constraints": ["node.id == n2"]}}])
def test_a_service_that_runs_elsewhere_gets_a_copy_of_a_read_only_path(compose, cluster, deploy):
    write({"archive": ARCHIVE, "other": {"image": "x", "deploy": deploy, "volumes": ["~/Movies:/media:ro"]}})
    assert "the service gets a copy" in compose("up", "-d", "--bind-mounts").stderr
    assert list_host_paths(cluster, "other") == [None]
    write({"archive": ARCHIVE, "other": {"image": "x", "deploy": deploy, "volumes": ["./inbox:/inbox:ro"]}})
    assert "and a service writes to" in compose("up", "-d", code=2).stderr


def test_only_a_terminal_is_asked_before_a_large_copy(compose, coordinator, monkeypatch, request):
    set_local_node(coordinator, "")
    monkeypatch.setattr(large_copies, "UNCONFIRMED_COPY_BYTES_MAX", 2_999)
    compose("up", "-d")
    request.getfixturevalue("terminal")
    assert "3.0 kB would be copied to the cluster" in compose("up", "-d", stdin="n\n", code=130).stderr
    assert "Copy the files?" not in compose("up", "-d", "--yes").stderr
    monkeypatch.setattr(large_copies, "UNCONFIRMED_COPY_BYTES_MAX", 3_000)
    assert "Copy the files?" not in compose("up", "-d").stderr


@pytest.mark.extended
@pytest.mark.parametrize("is_removed", [True, False])
@pytest.mark.parametrize("is_switch_recorded", [True, False])
def test_after_a_rollback_to_bind_mounts_the_older_copy_needs_a_confirmation(
    compose, cluster, is_switch_recorded, is_removed
):
    write({"archive": ARCHIVE, "other": {"image": "x", "restart": "always"}})
    compose("up", "-d", "--bind-mounts")
    bound = cluster.workloads["shop", "archive"]
    compose("up", "-d", "--no-bind-mounts", "--accept=detached-data", *(() if is_switch_recorded else ("archive",)))
    cluster.workloads["shop", "archive"] = bound
    if is_removed:
        compose("down")
    done = compose("up", "-d", *(() if is_switch_recorded else ("--no-bind-mounts",)), code=5)
    assert "would use the older data in volume ./inbox" in done.stderr
    compose("up", "-d", "--no-bind-mounts", "--accept=detached-data")
    compose("down")
    assert "older data" not in compose("up", "-d").stderr


def test_after_a_rollback_to_another_checkout_the_recorded_checkout_needs_a_confirmation(
    compose, cluster, coordinator, folder
):
    compose("up", "-d", "--bind-mounts")
    first = cluster.workloads["shop", "archive"]
    set_local_node(coordinator, "n2")
    compose("up", "-d", "--bind-mounts", "--accept=detached-data")
    cluster.workloads["shop", "archive"] = first
    assert f"would no longer see the data in {folder}/inbox on node n1" in compose("up", "-d", code=5).stderr
