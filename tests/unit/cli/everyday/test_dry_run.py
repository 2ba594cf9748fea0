"""A command either changes nothing with `--dry-run`, or rejects the option."""

from unittest.mock import Mock

import pytest
from click.testing import CliRunner

from cloudless.cli.install.installer import Installer
from cloudless.cli.local_admin import recovery
from tests.unit.cli.test_commands import cli


@pytest.mark.parametrize("flags", [(), ("--plan",), ("--dry-run",)])
def test_a_preview_does_not_complete_an_interrupted_recovery(tmp_path, monkeypatch, flags):
    monkeypatch.setattr(recovery, "find_ready", Mock())
    monkeypatch.setattr(recovery, "finish", finish := Mock())
    result = CliRunner().invoke(cli, ["cluster", "recover", "--data-dir", str(tmp_path), *flags])
    assert (result.exit_code, finish.called) == (0, not flags)


def test_the_installation_check_is_no_dry_run_because_it_downloads_etcd(monkeypatch):
    monkeypatch.setattr(Installer, "check", check := Mock())
    assert (CliRunner().invoke(cli, ["coordinator", "install", "--dry-run"]).exit_code, check.called) == (2, False)
