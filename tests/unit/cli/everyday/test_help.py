"""The two levels of help, and the aliases of commands."""

import click
import pytest
from click.testing import CliRunner

from cloudless.cli.command_table import COMMANDS, GROUP_BY_VERB
from cloudless.cli.main import cli
from cloudless.cli.overview import SECTIONS
from tests.unit.cli.typed_commands import find_command


def read_help(command):
    result = CliRunner().invoke(cli, command.split())
    assert result.exit_code == 0, result.output
    return result.stdout


def resolve(path):
    return find_command(["cloudless", *path.split()])[0]


def test_the_overview_fits_on_one_screen():
    lines = read_help("--help").splitlines()
    assert len(lines) <= 45
    assert max(map(len, lines)) <= 80


def test_the_overview_and_the_suggestions_name_existing_commands():
    listed = [path for rows in SECTIONS.values() for paths in rows for path in paths.split(", ")]
    for path in (*listed, *(f"{group} {verb}" for verb, group in GROUP_BY_VERB.items())):
        assert isinstance(resolve(path), click.Command)


def test_the_full_help_lists_every_command():
    text = read_help("--help-all")
    assert [name for name in COMMANDS if f"\n  {name} " not in text] == []


@pytest.mark.parametrize(
    ("command", "flag"),
    [("", "--consistency"), ("secret set", "--request-id"), ("node cordon", "--if-revision"), ("ps", "--context")],
)
def test_only_the_full_help_lists_expert_options(command, flag):
    assert flag not in read_help(f"{command} --help")
    assert "--help-all" in read_help(f"{command} --help")
    assert flag in read_help(f"{command} --help-all")


@pytest.mark.parametrize(
    ("alias", "path"),
    [
        ("node rm", "node remove"),
        ("secret rm", "secret delete"),
        ("token rm", "token revoke"),
        ("volume inspect", "volume get"),
        ("node ls", "node list"),
        ("workload create", "workload apply"),
        ("workload describe", "workload explain"),
        ("task describe", "task get"),
    ],
)
def test_common_names_are_aliases(alias, path):
    assert resolve(alias) is resolve(path)
