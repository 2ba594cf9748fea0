"""The setup that `test_commands` shares with other test modules."""

from __future__ import annotations

from click.testing import CliRunner, Result

from cloudless.cli.root_command import cli
from tests.unit.cli.scripted_coordinator import FakeCoordinator


def run(coordinator: FakeCoordinator, *words: str, stdin: str | None = None) -> Result:
    return CliRunner().invoke(cli, ["--coordinator", coordinator.address, *words], input=stdin)
