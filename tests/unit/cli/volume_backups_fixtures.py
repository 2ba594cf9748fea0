"""The setup that `test_volume_backups` shares with other test modules."""

import shlex

import pytest
from click.testing import CliRunner

from cloudless.cli.main import cli
from tests.unit.cli.command_tree import start_coordinator

S3 = {"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "secret"}


@pytest.fixture
def coordinator():
    coordinator = start_coordinator()
    yield coordinator
    coordinator.stop()


@pytest.fixture
def run(coordinator, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)

    def run(line, stdin=None, **variables):
        arguments = ["-c", coordinator.address, *shlex.split(line)]
        return CliRunner().invoke(cli, arguments, input=stdin, env=dict.fromkeys(S3) | variables)

    return run


def answer(coordinator, method, **fields):
    coordinator.answer(method, method.response(**fields))


def restoring(phase="DOWNLOADING", **fields):
    restore = {"order": "o", "phase": f"RESTORE_PHASE_{phase}", "source": {"snapshot_id": "abc"}, **fields}
    state = "RESTORING" if phase in ("DOWNLOADING", "UNDOING") else "IN_USE"
    return {"namespace": "default", "name": "data", "state": state, "restore": restore}
