"""What `scripts/setup` asks pip for, with a Python in its way that installs nothing."""

from __future__ import annotations

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT
from tests.waiting import DEADLINE_S

PYTHON = """#!/bin/sh
case "$*" in
  *sys.executable*) echo "$0" ;;
  *sys.prefix*) echo "$PWD/.venv" ;;
  "-m venv"*) mkdir -p .venv/bin && cp "$0" .venv/bin/python && echo "$PWD/.venv" >.venv/bin/activate ;;
  *--editable*) echo "${*##*--editable }" >>asked ;;
esac
"""


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    (tmp_path / "scripts").mkdir()
    for name in ("scripts/setup", "scripts/constraints.txt", "setup.cfg", "pyproject.toml", ".python-version"):
        shutil.copy(ROOT / name, tmp_path / name)
    (tmp_path / "python").write_text(PYTHON)
    (tmp_path / "python").chmod(0o755)
    return tmp_path


def ask(checkout: Path, *arguments: str) -> list[str]:
    """Run the script and return what pip has been asked for since the beginning."""
    environment = {**os.environ, "PYTHON": str(checkout / "python")}
    subprocess.run([checkout / "scripts/setup", *arguments], env=environment, check=True, timeout=DEADLINE_S)
    return (checkout / "asked").read_text().split()


def test_who_only_runs_a_cluster_gets_the_tools_for_development_when_they_are_needed(checkout: Path):
    assert ask(checkout, "--to-run") == ["."]
    assert ask(checkout, "--to-run") == ["."]
    assert ask(checkout) == [".", ".[dev]"]
    assert ask(checkout, "--to-run") == [".", ".[dev]"]
    assert ask(checkout) == [".", ".[dev]"]


def test_the_first_command_of_a_new_user_leaves_the_tools_out():
    """Playwright is not there for musl: with it, scripts/run could not start on Alpine."""
    assert "scripts/setup --to-run\n" in (ROOT / "scripts/run").read_text()
