"""Tests for locating the command that a service uses to run cloudless."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from cloudless import __version__
from cloudless.cli.install.executable import find_program
from tests.waiting import DEADLINE_S


def test_the_fallback_command_runs_when_no_script_is_installed(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The fallback command names its module in a string, so only running the command detects a wrong name."""
    with monkeypatch.context() as patch:
        patch.setattr("sysconfig.get_path", lambda name: str(tmp_path))
        patch.setenv("PATH", str(tmp_path))
        command = find_program()
    assert command[:2] == (sys.executable, "-m")

    result = subprocess.run(
        [*command, "--version"], cwd=tmp_path, capture_output=True, text=True, timeout=DEADLINE_S, check=False
    )

    assert result.returncode == 0, result.stderr
    # A module without a `__main__` block also exits with 0, but prints nothing.
    assert __version__ in result.stdout


def test_units_do_not_refer_to_an_environment_that_an_upgrade_deletes(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(sys, "prefix", "/opt/cloudless/environments/env.abc123")
    assert find_program() == ("/opt/cloudless/bin/cloudless",)
