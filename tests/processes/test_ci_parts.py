"""Together, the parts of the full run in the GitHub workflow contain every test, and each takes less than an hour."""

import functools
import re
import shlex
import subprocess
import sys
from collections import Counter

import pytest

from tests.architecture.tree import ROOT
from tests.selection.budget import RUN_S, compute_budget_s
from tests.selection.parts import split_into_parts
from tests.selection.suites import Suite, estimate_elapsed_s, load_durations

PARTS = re.findall(r"--full --part (\d+/\d+)", (ROOT / ".github/workflows/ci.yml").read_text())
PURE_LOGIC = tuple(f"tests/{name}/" for name in ("architecture", "properties", "scenarios", "simulation", "unit/core"))
HOUR_S = 3600


def run(*command):
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout.splitlines()


def list_commands(*options):
    return [line.partition(": ")[2] for line in run(".ci/run", "--list", *options)]


def to_test_ids(lines):
    return [line for line in lines if line.startswith("tests/") and "::" in line]


@functools.cache
def collect(*runners):
    """Count the tests that the parts run with one of these shell functions, or as root with "scripts/test"."""
    tests = Counter()
    for part in PARTS:
        for command in map(shlex.split, list_commands("--full", "--part", part)):
            if command[0] in runners and "scripts/test" in command:
                tests.update(to_test_ids(run(*command[command.index("scripts/test") :], "--collect-only")))
    return tests


def collect_with_pytest(markers):
    return set(to_test_ids(run(sys.executable, "-m", "pytest", "tests", "--collect-only", "-q", "-m", markers)))


@pytest.mark.timeout(900)
def test_the_parts_contain_every_test_except_the_slow_tests_and_the_fault_scenarios():
    unprivileged, privileged, oldest = collect("as_nobody"), collect("scripts/test"), collect("on_oldest_python")
    assert unprivileged.keys() | privileged.keys() == collect_with_pytest("not slow and not fault")
    repeated = {test for tests in (unprivileged, privileged) for test, count in tests.items() if count > 1}
    assert repeated == {test for test in privileged if "test_agent_memory.py" in test}  # The stage `memory` has it too.
    assert unprivileged.keys() & privileged.keys(), "the tests with the marker any_user run as both users"
    assert oldest.keys() == {test for test in unprivileged if not test.startswith(PURE_LOGIC)}


@pytest.mark.timeout(900)
def test_the_parts_repeat_each_docker_test_once_on_the_newest_engine():
    assert collect("on_newest_docker") == Counter(collect_with_pytest("docker and not slow and not fault"))
    assert not any("on_newest_docker" in command for command in list_commands())


def test_the_parts_contain_every_other_stage_of_the_full_run():
    in_parts = [command for part in PARTS for command in list_commands("--full", "--part", part)]
    assert {re.sub(r" --shard=\S+", "", command) for command in in_parts} == set(list_commands("--full"))


@pytest.mark.timeout(900)
def test_each_part_is_expected_to_take_less_than_an_hour():
    """If this test fails, add a part to the workflow."""
    durations = load_durations(ROOT)
    other_stages_s = RUN_S - compute_budget_s(durations)
    assert 2 * other_stages_s < HOUR_S, "part 1 repeats most tests on the oldest Python"
    recorded = durations["system"]
    docker_files = {test.partition("::")[0] for test in collect("on_newest_docker")}
    docker_suites = [name for name in recorded if name.partition("[")[0] in docker_files]
    stages = [split_into_parts(map(Suite, names), recorded, len(PARTS) - 1) for names in (recorded, docker_suites)]
    for system, docker in zip(*stages, strict=True):
        assert sum(estimate_elapsed_s(str(suite), recorded) for suite in (*system, *docker)) < HOUR_S


def test_a_normal_run_has_the_checks_the_manual_and_the_command_of_the_readme():
    commands = [re.sub(r" --(quiet|strict-skips|durations=\d+)", "", command) for command in list_commands()]
    expected = {"as_nobody scripts/test", "scripts/test --system --budget", "nice scripts/check", "nice scripts/docs"}
    assert expected <= set(commands)
    assert list_commands("--only", "manual") == ["nice scripts/docs"]


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--part 1/3", "Add --full"),
        ("--full --part 4/3", "K at most N"),
        ("--full --part=two", "Write K/N"),
        ("--only", "needs a value"),
        ("--full --part 1/3 --only system", "has no stage system. Its stages are: fast"),
        ("--only fast --only checks", "only once"),
        ("--ful", "Unknown argument: --ful"),
    ],
)
def test_bad_options_are_rejected(options, message):
    command = [".ci/run", "--list", *options.split()]
    result = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert result.returncode == 2
    assert message in result.stderr
