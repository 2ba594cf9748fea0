"""The setup that `test_volume_backups` shares with other test modules."""

import shlex

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from cloudless.client.transport import rpc_catalog as rpc
from tests.unit.cli.command_tree import start_coordinator

S3 = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}


@pytest.fixture
def coordinator():
    """The cluster has a target, and an admin has saved the recovery key."""
    coordinator = start_coordinator()
    answer(coordinator, rpc.REVEAL_RECOVERY_KEY)
    answer(coordinator, rpc.LIST_BACKUP_TARGETS, targets=[{"name": "t"}])
    answer(coordinator, rpc.LIST_VOLUME_BACKUPS)
    answer(coordinator, rpc.LIST_WORKLOADS)
    yield coordinator
    coordinator.stop()


@pytest.fixture
def run(coordinator, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(line, stdin=None, **variables):
        arguments = ["-c", coordinator.address, *shlex.split(line)]
        return CliRunner().invoke(cli, arguments, input=stdin, env=dict.fromkeys(S3) | variables)

    return run


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr("cloudless.cli.options.confirmation.is_interactive", lambda: True)


def answer(coordinator, method, **fields):
    coordinator.answer(method, method.response(**fields))


def restoring(phase="DOWNLOADING", **fields):
    restore = {"order": "o", "phase": f"RESTORE_PHASE_{phase}", "source": {"snapshot_id": "abc"}, **fields}
    state = "RESTORING" if phase in ("DOWNLOADING", "UNDOING") else "IN_USE"
    return {"namespace": "default", "name": "data", "state": state, "restore": restore}
