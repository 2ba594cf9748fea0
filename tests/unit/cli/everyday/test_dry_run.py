"""A command either changes nothing with `--dry-run`, or rejects the option."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from cloudless.cli.install.installer import Installer
from cloudless.cli.local_admin import recovery
from cloudless.cli.root_command import cli
from cloudless.client.transport import rpc_catalog
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.mark.parametrize("flags", [(), ("--plan",), ("--dry-run",)])
def test_a_preview_does_not_complete_an_interrupted_recovery(tmp_path, monkeypatch, flags):
    monkeypatch.setattr(recovery, "find_ready", Mock())
    monkeypatch.setattr(recovery, "finish", finish := Mock())
    result = CliRunner().invoke(cli, ["cluster", "recover", "--data-dir", str(tmp_path), *flags])
    assert (result.exit_code, finish.called) == (0, not flags)


def test_the_installation_check_is_no_dry_run_because_it_downloads_etcd(monkeypatch):
    monkeypatch.setattr(Installer, "check", check := Mock())
    assert (CliRunner().invoke(cli, ["coordinator", "install", "--dry-run"]).exit_code, check.called) == (2, False)


@pytest.fixture
def coordinator():
    fake = FakeCoordinator()
    yield fake
    fake.stop()


@pytest.mark.parametrize(
    ("command", "is_busy", "expected"),
    [
        ("node remove n1 -y", False, "would be removed, leaving this data on its disk: volume data"),
        ("node remove n1", True, "while its agent runs"),
        ("volume delete data -y", False, "would be moved to the trash on node n1"),
        ("volume delete data", True, "in use by container db-a"),
        ("volume delete data --node n2", True, "no data that matches"),
        ("volume move data --cancel", True, "cannot be combined with --cancel"),
        ("workload delete db --wait", False, "would be stopped and deleted"),
    ],
)
def test_the_preview_of_a_deletion_only_reads(coordinator, command, is_busy, expected):
    node = {"id": "n1", "phase": "READY" if is_busy else "OFFLINE"}
    volume = {"namespace": "default", "name": "data", "id": "v1", "node_id": "n1", "revision": 1}
    volume |= {"state": "IN_USE", "task_ids": ["db-a"]} if is_busy else {"state": "FREE"}
    for method, fields in (
        (rpc_catalog.GET_NODE, {"node": node}),
        (rpc_catalog.LIST_NODES, {"nodes": [node]}),
        (rpc_catalog.GET_VOLUME, {"volume": volume}),
        (rpc_catalog.LIST_VOLUMES, {"volumes": [volume]}),
        (rpc_catalog.INSPECT_VOLUMES, {"volumes": [{"id": "v1", "node_id": "n1", "undoable": True}]}),
        (rpc_catalog.GET_WORKLOAD, {}),
        (rpc_catalog.LIST_VOLUME_BACKUPS, {}),
    ):
        coordinator.answer(method, method.response(**fields))
    writes = (rpc_catalog.REMOVE_NODE, rpc_catalog.DELETE_VOLUME, rpc_catalog.DELETE_WORKLOAD)
    for method in writes:
        coordinator.answer(method, method.response())
    result = run(coordinator, *command.split(), "--dry-run")
    assert expected in result.output
    assert bool(result.exit_code) == is_busy
    assert not any(asked(coordinator, method) for method in writes)


def test_the_preview_of_a_move_does_not_set_its_target(coordinator):
    method, command = rpc_catalog.MOVE_VOLUME, ("volume", "move", "data", "--to", "n2", "--dry-run", "--wait")
    coordinator.answer(method, method.response(volumes=[{"name": "data", "node_id": "n1"}]))
    assert "would be moved from node n1 to node n2" in run(coordinator, *command).stdout
    assert {request.node_id for request in asked(coordinator, method)} == {""}
