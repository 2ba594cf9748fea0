"""The mounts and ports of the one-off task that `compose run` creates."""

import os
from contextlib import nullcontext

import pytest

from cloudless.cli.compose import run as terminal_run
from cloudless.client.compose.releases import uploads
from cloudless.client.compose.service_tasks import run_volumes
from cloudless.rpc.v1.workload_pb2 import Task
from tests.unit.cli.commands_fixtures import run as run_cli
from tests.unit.cli.compose.bind_mounts_fixtures import set_local_node
from tests.unit.cli.compose.projects import hold, service, write


@pytest.fixture
def pushed(monkeypatch):
    paths = {}
    for module in (uploads, run_volumes):
        monkeypatch.setattr(
            module, "push_folders", lambda *args, **_: paths.update({f.name: f.path for f in args[2]}) or []
        )
    return paths


@pytest.fixture
def run(compose, cluster, pushed, monkeypatch):
    """Return the spec of the one-off task and the command's error output. The task is not started."""
    specs = []
    monkeypatch.setattr(terminal_run, "start_one_off", lambda *args, **_: nullcontext(specs.append(args[-1]["spec"])))
    monkeypatch.setattr(terminal_run, "follow_task", lambda *_: 0)

    def run_command(*words):
        stderr = compose("run", "--no-interactive", *words, "web", "true").stderr
        return specs[-1], stderr

    return run_command


def list_mounts(spec):
    return {mount["mountPath"]: mount for mount in spec["volumes"]}


def test_a_volume_is_selected_by_key_or_docker_name_and_replaces_a_mount(run):
    write({"web": {"image": "x", "volumes": ["data:/a", "data:/kept"]}}, volumes={"data": None})
    spec, _ = run("-v", "scratch:/a", "-v", "data:/b:ro", "-v", "shop_data:/c")
    claims = {path: (mount["claim"], mount.get("readOnly", False)) for path, mount in list_mounts(spec).items()}
    assert claims == {"/a": ("scratch", False), "/b": ("data", True), "/c": ("data", False), "/kept": ("data", False)}


def test_a_local_path_is_relative_to_the_working_directory(run, pushed, folder, monkeypatch):
    write({"web": {"image": "x"}})
    (folder / "sub/input").mkdir(parents=True)
    monkeypatch.chdir(folder / "sub")
    spec, stderr = run("-v", "./input:/in:ro")
    mount = list_mounts(spec)["/in"]
    assert (pushed[mount["folder"]], "claim" in mount, "is a copy" in stderr) == (
        str(folder / "sub/input"),
        False,
        False,
    )


def test_a_writable_path_gets_a_volume_that_the_services_never_adopt(run, compose, cluster, folder):
    write({"web": {"image": "x", "volumes": ["./conf:/conf:ro"]}})
    (folder / "conf").mkdir()
    plain, _ = run()
    spec, stderr = run("-v", ".:/src")
    claim = list_mounts(spec)["/src"]["claim"]
    assert f"stored in volume {claim}, not on this machine" in stderr
    assert list_mounts(spec)["/conf"] == list_mounts(plain)["/conf"]
    cluster.add_volume(claim)
    assert run()[0] == plain


def test_a_writable_path_of_the_project_uses_the_volume_of_the_project(run, folder):
    write({"web": {"image": "x", "volumes": ["./files:/files"]}})
    (folder / "files").mkdir()
    mounts = list_mounts(run("-v", "./files:/other")[0])
    assert mounts["/other"]["claim"] == mounts["/files"]["claim"]


def test_a_project_with_bind_mounts_mounts_the_local_path_itself(run, compose, coordinator, folder):
    set_local_node(coordinator, "n1")
    write({"web": {"image": "x"}, "db": {"image": "x", "volumes": ["./data:/data"]}})
    compose("up", "-d", "--bind-mounts")
    spec, stderr = run("-v", "./backup:/backup")
    assert list_mounts(spec)["/backup"]["hostPath"] == str(folder / "backup")
    assert list(spec["placement"]["nodeSelector"].values()) == ["n1"]
    assert (folder / "backup").is_dir()
    assert "is a copy" not in stderr


@pytest.mark.parametrize("mount", ["a:b:c:d", "data:relative", "./pipe:/f:ro"])
def test_an_invalid_mount_is_rejected_before_any_change(compose, cluster, mount):
    os.mkfifo("pipe")
    write({"web": {"image": "x"}})
    assert "--volume" in compose("run", "-v", mount, "web", "true", code=2).stderr


def test_ports_are_published_only_on_request(run):
    write({"web": {"image": "x", "ports": ["8000:80"]}})
    assert "ports" not in run()[0]
    assert run("--service-ports")[0]["ports"] == [{"name": "tcp-80", "containerPort": 80, "publish": 8000}]


def test_the_ports_of_a_deployed_service_are_not_taken(compose, cluster, coordinator):
    write({"web": {"image": "x", "ports": ["8000:80"]}})
    hold(coordinator, service("web", service={"ports": [{"name": "tcp-80", "published": 8000}]}))
    assert "`cloudless compose down web`" in compose("run", "-P", "web", code=5).stderr


def test_output_that_the_log_has_altered_is_an_error(coordinator, cluster, monkeypatch):
    def follow_task(client, task, write_output, timeout_s):
        write_output("stdout", "PGDMP\ufffd".encode())
        return 0

    write({"db": {"image": "x"}})
    monkeypatch.setattr(terminal_run, "start_one_off", lambda *_, **options: nullcontext())
    monkeypatch.setattr(terminal_run, "follow_task", follow_task)
    result = run_cli(coordinator, "compose", "run", "db", "pg_dump")
    assert (result.exit_code, "its output is corrupt" in result.stderr) == (7, True)


@pytest.mark.parametrize(
    ("image", "command", "warns"),
    [
        ("wordpress", ["sh", "-c", "wp core version"], False),
        ("postgres:17", ["psql", "-h", "db"], False),
        ("postgres:17", ["bash"], True),
        ("mariadb:11", ["/scripts/repair.sh"], True),
    ],
)
def test_only_a_script_in_a_database_service_warns_about_a_second_writer(
    compose, cluster, monkeypatch, image, command, warns
):
    write({"db": {"image": image, "volumes": ["data:/data"]}}, volumes={"data": None})
    cluster.warnings = ["spec.volumes: volume data will have more than one writer"]
    monkeypatch.setattr("cloudless.client.compose.run.wait_for", lambda *_: Task())
    monkeypatch.setattr(terminal_run, "follow_task", lambda *_: 0)
    assert ("more than one writer" in compose("run", "--no-interactive", "db", *command).stderr) == warns


@pytest.mark.parametrize("command", [("up", "-d"), ("run", "web", "true")])
def test_an_interrupted_build_reports_that_no_service_was_changed(coordinator, cluster, monkeypatch, command):
    def interrupt(*_, **__):
        raise KeyboardInterrupt

    write({"web": {"image": "x"}})
    monkeypatch.setattr(uploads, "build_images", interrupt)
    done = run_cli(coordinator, "compose", *command)
    assert (done.exit_code, cluster.workloads, done.stderr.count("no service was changed")) == (130, {}, 1)
