"""A binding distinguishes a cluster from its recovery drill, although both have the same ID."""

from pathlib import Path

import pytest

import cloudless
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Conflict
from tests.unit.cli.compose.projects import write

CLUSTER_ID, DRILL_ID = "c0ffee", "c0ffee-drill"
CHANGES = ["up -d -y", "up --preview a", "down -y", "down -y -p shop", "stop", "restart", "rollback -y", "exec web ls"]
DRILL_PROBLEM_OF_0_14 = (
    "this cluster is a recovery drill: tasks have no outbound access, and schedules, backups, certificate orders and "
    "notifications are disabled"
)


@pytest.fixture
def connect(cluster, coordinator, folder):
    write({"web": {"image": "x"}}, **{"x-cloudless": {"cluster": CLUSTER_ID}})

    def answer(**fields):
        status = rpc_catalog.GET_STATUS.response(header={"cluster_id": CLUSTER_ID}, **fields)
        coordinator.answer(rpc_catalog.GET_STATUS, status)

    return answer


@pytest.mark.parametrize("command", CHANGES)
def test_a_project_of_production_does_not_change_a_drill(compose, connect, command):
    connect(drill=True)
    assert f"set the variable CLOUDLESS_CLUSTER_ID={DRILL_ID}" in compose(*command.split(), code=5).stderr


def test_a_drill_that_runs_release_0_14_is_recognized(compose, connect):
    connect(problems=[DRILL_PROBLEM_OF_0_14])
    assert "this is its recovery drill" in compose("up", "-d", code=5).stderr


@pytest.mark.parametrize("command", ["ps", "plan", "up --dry-run", "down --dry-run"])
def test_a_project_of_production_can_read_a_drill(compose, connect, command):
    connect(drill=True)
    assert "this is its recovery drill" in compose(*command.split()).stderr


@pytest.mark.parametrize("command", [*CHANGES, "ps", "plan"])
def test_the_shell_of_a_drill_cannot_use_production(compose, connect, monkeypatch, command):
    connect()
    monkeypatch.setenv("CLOUDLESS_CLUSTER_ID", DRILL_ID)
    assert "to a recovery drill, but this is the real cluster" in compose(*command.split(), code=5).stderr


def test_the_variable_selects_the_drill_despite_the_files(compose, connect, monkeypatch):
    connect(drill=True)
    Path(".env").write_text(f"CLOUDLESS_CLUSTER_ID={CLUSTER_ID}")
    monkeypatch.setenv("CLOUDLESS_CLUSTER_ID", DRILL_ID)
    assert f"(ID {DRILL_ID}), project shop" in compose("up", "-d").stderr
    monkeypatch.setenv("CLOUDLESS_CLUSTER_ID", "other-drill")
    assert "to cluster ID other-drill" in compose("up", "-d", code=5).stderr


def test_a_project_without_a_binding_is_deployed_to_a_drill(compose, connect):
    connect(drill=True)
    write({"web": {"image": "x"}})
    assert "recovery drill" not in compose("up", "-d").stderr


@pytest.mark.parametrize("is_drill", [True, False])
def test_a_terminal_asks_despite_yes(compose, connect, terminal, is_drill):
    connect(drill=is_drill)
    Path(".env").write_text("" if is_drill else f"CLOUDLESS_CLUSTER_ID={DRILL_ID}")
    compose("up", "-d", "-y", stdin="n\n", code=130)
    assert compose("up", "-d", "-y", stdin="y\n").stderr.count("Use this cluster anyway?") == 1


def test_the_library_reads_a_drill_and_deploys_to_it_only_on_request(coordinator, connect):
    connect(drill=True)
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, rpc_catalog.PLAN_WORKLOAD.response(workloads=[{"name": "web"}]))
    with cloudless.connect(coordinators=coordinator.address) as connection:
        assert [change.service for change in connection.compose.plan().changes] == ["web"]
        with pytest.raises(Conflict, match="its recovery drill"):
            connection.compose.up(assume_yes=True)
        connection.compose.up(variables={"CLOUDLESS_CLUSTER_ID": DRILL_ID})
        assert [service.name for service in connection.compose.ps("shop")] == ["web"]
        with pytest.raises(Conflict, match="its recovery drill"):
            connection.compose.down("shop")
