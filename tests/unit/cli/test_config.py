"""`config …`: files are stored from a file or a pipe, and printed as they are."""

import json

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import secret_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    yield made
    made.stop()


def test_a_file_is_stored_and_says_who_gets_it(coordinator, tmp_path):
    asked = []

    def answer(request):
        asked.append((request.namespace, request.name, request.value))
        return pb.SetConfigResponse(version=2, created=True, workloads=["web"])

    coordinator.answer(rpc_catalog.SET_CONFIG, answer)
    (tmp_path / "a").write_bytes(b"\xff\n")
    done = run(coordinator, "config", "set", "team/app.conf", "-f", str(tmp_path / "a"), "--no-wait")
    assert done.stdout == "config/team/app.conf set (version 2); rolling out: web\n"
    run(coordinator, "config", "set", "app.conf", "-f", "-", "--no-wait", stdin="x")
    assert asked == [("team", "app.conf", b"\xff\n"), ("default", "app.conf", b"x")]


def test_a_file_that_is_too_large_is_not_read_to_its_end(coordinator):
    done = run(coordinator, "config", "set", "a", "-f", "/dev/zero")
    assert done.exit_code == 2
    assert "value: the value exceeds the limit of 262144 bytes" in done.stderr


def test_its_content_is_printed_as_it_is(coordinator):
    found = pb.GetConfigResponse(config=pb.Config(name="app.conf", version=3), version=1, value=b"\xff\n\n")
    coordinator.answer(rpc_catalog.GET_CONFIG, found)
    assert run(coordinator, "config", "get", "app.conf").stdout_bytes == b"\xff\n\n"
    shown = json.loads(run(coordinator, "config", "get", "app.conf", "-o", "json").stdout)
    assert (shown["name"], shown["version"], shown["value"]) == ("app.conf", 1, "/woK")


def test_files_are_listed_and_deleted(coordinator):
    found = pb.Config(namespace="default", name="app.conf", version=2, size_bytes=7)
    coordinator.answer(rpc_catalog.LIST_CONFIGS, pb.ListConfigsResponse(configs=[found]))
    coordinator.answer(rpc_catalog.DELETE_CONFIG, pb.DeleteConfigResponse())
    assert run(coordinator, "config", "list").stdout.splitlines()[1].split()[:4] == ["default", "app.conf", "2", "7"]
    assert run(coordinator, "config", "delete", "app.conf").stdout == "config/app.conf deleted\n"
