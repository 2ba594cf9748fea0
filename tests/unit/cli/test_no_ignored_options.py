"""Every option of every command takes effect, is rejected, causes a warning, or is listed here as harmless to ignore.

If a new command fails here, make it use the option or add a decorator from `cli/options/unsupported_options.py`.
"""

import ast
import inspect
import json
import re

import pytest
import yaml
from click.testing import CliRunner

from cloudless.cli.commands.compose.docker_options import IGNORED_OPTIONS
from cloudless.cli.commands.compose.options import ComposeCommand
from cloudless.cli.main import cli
from cloudless.cli.options.global_options import build_options
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE
from tests.unit.cli.command_tree import (
    ARGUMENTS,
    COMMANDS,
    NOT_RUN,
    RUNNABLE,
    build_arguments,
    prepare_directory,
    start_coordinator,
)

WITHOUT_NAMESPACE = {
    "ca", "cluster autopilot", "cluster bootstrap", "cluster digest", "cluster join", "cluster leader", "cluster leave",
    "cluster maintenance", "cluster members", "cluster promote", "cluster remove", "cluster replace", "cluster status",
    "cluster scheduler get", "cluster snapshot list", "cluster transfer-leader", "cluster update-member",
    "cluster upgrade", "certificate root", "completion", "compose config",
    "compose version", "context delete", "context list", "console status",
    "ingress explain", "logout", "namespace set", "network get", "node get", "node label", "node list", "node top",
    "status", "version", "whoami", "workload example",
}  # fmt: skip
"""Commands and groups whose result is the same in every namespace, and which `-n` does not appear to limit."""
TASK_COMMANDS = {"task get", "task logs", "task restart", "task stop"}
"""They compare the task's namespace with `-n` locally; see test_option_effects.py."""
ALWAYS_LINEARIZABLE = {
    "compose images",
    "compose kill",
    "compose rm",
    "compose top",
    "compose ls",
    "compose plan",
    "compose ps",
    "plan",
    "ps",
    "volume cleanup",
    "workload explain",
    "workload wait",
}
"""Read-only commands that ignore --consistency in some requests. Their result is never older than requested."""
FIXED_OUTPUT = {"completion"}
"""Its output is a shell script, whatever format a wrapper selects."""
COMPATIBILITY_FLAGS = {"--yes", "--rm", "--tty", "--all", "--detach"}
"""Flags that request what the command does anyway."""

_TEXT = ("--output json", "--output yaml", "--output name")
_CLUSTER = ("--coordinator", "--context")
REVIEWED = {
    "agent install": (*_TEXT, *_CLUSTER),
    "agent run": _CLUSTER,
    "agent uninstall": (*_TEXT, "--namespace"),
    "cluster debug": ("--output name", "--namespace"),
    "cluster resume": ("--output name", "--namespace"),
    "cluster free-ports": ("--output name", "--namespace"),
    "cluster recover": (*_TEXT, "--namespace"),
    "cluster snapshot restore": (*_TEXT, "--namespace"),
    "coordinator install": (*_TEXT, *_CLUSTER),
    "coordinator run": _CLUSTER,
    "coordinator uninstall": (*_TEXT, "--namespace"),
    "dev down": ("--output name", "--namespace"),
    "dev up": _TEXT,
}
"""The options that commands in NOT_RUN must reject or warn about."""


@pytest.fixture(scope="module")
def coordinator():
    coordinator = start_coordinator()
    yield coordinator
    coordinator.stop()


@pytest.fixture
def run(coordinator, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    environment = prepare_directory(tmp_path) | {"CLOUDLESS_COORDINATORS": coordinator.address}

    def run(path, *options, **variables):
        """Return the result, or None if the command rejected the options without sending a request, or warned."""
        coordinator.requests.clear()
        arguments = [*options, *build_arguments(path)]
        result = CliRunner().invoke(cli, arguments, env=environment | variables, catch_exceptions=False)
        rejections = ("cannot be used with this command", "does not support `--output name`")
        if result.exit_code == 2 and any(text in result.stderr for text in rejections) and not coordinator.requests:
            return None
        assert result.exit_code in (0, 1), result.stderr
        return None if "has no effect on this command" in result.stderr else result

    return run


def test_the_common_options_are_those_audited_here():
    """--timeout, --coordinator and --context reach every request through `Options.client`; --no-color is cosmetic."""
    names = {option.name for option in build_options(on_program=True)}
    assert names == {"namespace", "output", "consistency", "timeout", "coordinator", "context", "no_color"}


def test_the_lists_name_only_existing_commands():
    assert {*ARGUMENTS, *NOT_RUN, *TASK_COMMANDS, *ALWAYS_LINEARIZABLE, *REVIEWED} <= COMMANDS.keys()


@pytest.mark.extended
@pytest.mark.parametrize("path", RUNNABLE)
def test_the_namespace_option_is_used_or_rejected(coordinator, run, path):
    result = run(path, "-n", "audit")
    is_used = result is None or "audit" in f"{coordinator.requests} {result.stdout}" or path in TASK_COMMANDS
    assert is_used or any(f"{path} ".startswith(f"{prefix} ") for prefix in WITHOUT_NAMESPACE)


@pytest.mark.extended
@pytest.mark.parametrize("path", RUNNABLE)
def test_the_namespace_variable_is_never_rejected(run, path):
    assert run(path, CLOUDLESS_NAMESPACE="audit") is not None


@pytest.mark.extended
@pytest.mark.parametrize("output", ["json", "yaml", "name"])
@pytest.mark.parametrize("path", sorted(set(RUNNABLE) - FIXED_OUTPUT))
def test_the_output_format_is_used_or_rejected(run, path, output):
    result = run(path, "-o", output)
    text = result.stdout.strip() if result else ""
    if output == "name":
        assert not re.search(r"[ \t]", text)
    elif output == "yaml":
        assert all(isinstance(document, dict | list) for document in yaml.safe_load_all(text))
    while output == "json" and text:
        text = text[json.JSONDecoder().raw_decode(text)[1] :].strip()


@pytest.mark.extended
@pytest.mark.parametrize("path", sorted(set(RUNNABLE) - ALWAYS_LINEARIZABLE))
def test_commands_that_only_read_use_the_consistency(coordinator, run, path):
    run(path, "--consistency", "stale")
    reads = [request for request in coordinator.requests if hasattr(request, "read")]
    if len(reads) == len(coordinator.requests):
        assert [request for request in reads if request.read.consistency != CONSISTENCY_STALE] == []


@pytest.mark.parametrize("path", REVIEWED)
def test_commands_that_cannot_run_here_declare_what_they_reject(path):
    assert set(COMMANDS[path].callback.inapplicable_options) == set(REVIEWED[path])


def test_the_console_warns_about_the_format_only_without_a_subcommand(run):
    result = CliRunner().invoke(cli, ["console", "-o", "json", "--listen", "invalid"])
    assert "has no effect on this command" in result.stderr
    assert run("console link", "-o", "json") is not None


@pytest.mark.parametrize("path", COMMANDS)
def test_every_parameter_of_a_command_is_read(path):
    command = COMMANDS[path]
    discarded = [parameter for parameter in command.params if not parameter.expose_value and not parameter.callback]
    is_compose = isinstance(command, ComposeCommand)
    ignored = IGNORED_OPTIONS.get(command.name, "").replace("=", "").split() if is_compose else ()
    assert [
        parameter.name for parameter in discarded if not {*COMPATIBILITY_FLAGS, *ignored} & set(parameter.opts)
    ] == []

    function = ast.parse(inspect.getsource(inspect.unwrap(command.callback))).body[0]
    nodes = [node for statement in function.body for node in ast.walk(statement)]
    names = [node.id for node in nodes if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Load)]
    declared = {argument.arg for argument in (*function.args.args, *function.args.kwonlyargs)}
    assert declared - set(names) == set()
    if rest := function.args.kwarg:
        keys = [node.slice.value for node in nodes if _is_lookup(node, rest.arg)]
        if len(keys) == names.count(rest.arg):  # only single values are read; the dictionary is not passed on
            exposed = {parameter.name for parameter in command.params if parameter.expose_value}
            assert exposed - declared - set(keys) == set()


def _is_lookup(node, name):
    return isinstance(node, ast.Subscript) and getattr(node.value, "id", "") == name and hasattr(node.slice, "value")
