"""The client works without Linux. The tests run natively on macOS, and in a simulation on Linux."""

import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.architecture.tree import ROOT
from tests.unit.cli.command_tree import RUNNABLE, build_arguments, prepare_directory, start_coordinator

ENVIRONMENT = {**os.environ, "PYTHONPATH": f"{Path(__file__).parent / 'simulation'}:{ROOT}"}
RUN_COMMANDS = """
import json, sys
from click.testing import CliRunner
from cloudless.cli.main import cli
assert sys.platform == "darwin"
results = [CliRunner().invoke(cli, words, catch_exceptions=False) for words in json.loads(sys.argv[1])]
print(json.dumps([(result.exit_code, result.output) for result in results]))
"""
IMPORT_ALL = """
import importlib, pkgutil
for package in map(importlib.import_module, ("cloudless.cli", "cloudless.client")):
    for module in pkgutil.walk_packages(package.__path__, f"{package.__name__}."):
        importlib.import_module(module.name)
"""
SUITES = [
    "doctor/test_http_client.py",
    "test_console_proxy.py",
    "compose/test_takeover.py::test_a_second_move_at_the_same_time_touches_nothing",
    "compose/test_short_forms.py",
    "everyday/test_users.py",
]
"""They cover TLS, `login`, the console and deployments, which the scripted coordinator does not support."""


def run_python(*arguments, cwd=ROOT, **variables):
    command = [sys.executable, *arguments]
    result = subprocess.run(command, cwd=cwd, env=ENVIRONMENT | variables, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture
def run_commands(tmp_path):
    coordinator = start_coordinator()
    variables = prepare_directory(tmp_path) | {"CLOUDLESS_COORDINATORS": coordinator.address}
    yield lambda commands: json.loads(run_python("-c", RUN_COMMANDS, json.dumps(commands), cwd=tmp_path, **variables))
    coordinator.stop()


@pytest.mark.extended
def test_every_module_of_the_client_can_be_imported():
    run_python("-c", IMPORT_ALL)


@pytest.mark.extended
def test_the_commands_of_a_laptop_run(run_commands):
    paths = [path for path in RUNNABLE if path != "context delete"]  # `logout` removes the same context
    commands = [*map(build_arguments, paths), ["doctor"], ["cluster", "debug"]]
    results = zip(commands, run_commands(commands), strict=True)
    assert [(words, output) for words, (code, output) in results if code not in (0, 1)] == []


@pytest.mark.extended
def test_the_commands_of_a_server_say_that_they_require_linux(run_commands):
    commands = ["dev status", "agent run", "coordinator run", "etcd show", "doctor --preflight agent"]
    commands += ["doctor --data-dir .", "cluster recover --data-dir . --dry-run"]
    for code, output in run_commands([command.split() for command in commands]):
        assert (code, "requires Linux" in output) == (2, True), output


@pytest.mark.extended
def test_the_suites_with_platform_specific_code_pass(tmp_path):
    paths = (f"tests/unit/cli/{suite}" for suite in SUITES)
    run_python("-m", "pytest", "--confcutdir=tests/unit", f"--basetemp={tmp_path}", "-pno:cacheprovider", "-q", *paths)
