"""The plugins that select tiers, reject unlisted skips and seed Hypothesis, each run on a small project."""

import os
import re
import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT

TIERS = """
import pytest
def test_plain(): pass
@pytest.mark.system
def test_system(): pass
@pytest.mark.docker
def test_docker(): pass
@pytest.mark.root
def test_root(): pass
@pytest.mark.any_user
def test_any_user(): pass
@pytest.mark.extended
def test_extended(): pass
"""
SKIPS = """
import pytest
def test_listed(): pytest.skip("needs a GPU")
def test_listed_for_another_reason(): pytest.skip("needs Caddy")
@pytest.mark.skipif(True, reason="needs a GPU")
def test_unlisted(): pass
@pytest.mark.xfail
def test_known_failure(): assert False
"""
EXAMPLES = """
from hypothesis import given, strategies
@given(strategies.text(), strategies.integers())
def test_examples(text, number): print("example", ascii(text), number)
"""


@pytest.fixture
def run_pytest(tmp_path):
    def run(plugin, files, *arguments):
        for name, text in files.items():
            (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
            (tmp_path / name).write_text(text)
        (tmp_path / "pytest.ini").touch()
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-m", "pytest", "-p", f"tests.plugins.{plugin}", *arguments]
        return subprocess.run(command, cwd=tmp_path, env=environment, capture_output=True, text=True, check=False)

    return run


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ([], "any_user plain"),
        (["--tier=system"], "any_user cluster docker root system"),
        (["--tier=extended"], "extended seeds"),
        (["--tier=all"], "any_user cluster docker extended plain root seeds system"),
        (["tests/integration"], "cluster"),
    ],
)
def test_each_test_belongs_to_a_tier(run_pytest, arguments, expected):
    files = {"tests/unit/test_a.py": TIERS, "tests/integration/test_b.py": "def test_cluster(): pass"}
    files["tests/simulation/test_c.py"] = "def test_seeds(): pass"
    result = run_pytest("tiers", files, "--collect-only", "-q", *arguments)
    assert sorted(re.findall(r"::test_(\w+)", result.stdout)) == expected.split()


def test_a_name_from_another_tier_gets_a_hint(run_pytest):
    result = run_pytest("tiers", {"tests/unit/test_a.py": TIERS}, "-k", "extended")
    assert "No test of the fast tier matches. Name its file, or use --all." in result.stdout


def test_a_system_test_that_its_tier_would_not_find_is_rejected(run_pytest):
    files = {
        "needs.py": "import pytest\nprogram = pytest.mark.system",
        "tests/unit/test_a.py": "import needs\n@needs.program\ndef test_hidden(): pass",
    }
    result = run_pytest("tiers", files)
    assert result.returncode == pytest.ExitCode.INTERRUPTED
    assert "test_hidden is in the system tier" in result.stdout


def test_two_cores_run_at_most_two_clusters(run_pytest, tmp_path):
    test = "import os\ndef test_a(): open(__file__ + '.worker', 'w').write(os.environ['PYTEST_XDIST_WORKER'])"
    files = {f"tests/{name}/test_{name}_{number}.py": test for name in ("smoke", "unit") for number in range(9)}
    files["conftest.py"] = "import os\nos.sched_getaffinity = lambda pid: {0, 1}"
    plugins = ("-p", "xdist", "-p", "tests.plugins.parallelism")
    result = run_pytest("tiers", files, *plugins, "-n", "auto", "--dist=loadgroup")
    assert "3 workers [18 items]" in result.stdout
    assert "18 passed" in result.stdout
    assert len({path.read_text() for path in tmp_path.glob("tests/smoke/*.worker")}) == 2


def test_only_listed_skips_are_accepted(run_pytest):
    files = {
        "tests/test_a.py": SKIPS,
        "tests/test_b.py": "import pytest\npytest.importorskip('missing_module')",
        "tests/allowed_skips.toml": '[[skip]]\ntest = "tests/test_a.py::test_listed*"\nreason = "needs a GPU"',
    }
    assert run_pytest("strict_skips", files).returncode == 0
    result = run_pytest("strict_skips", files, "--strict-skips", "--continue-on-collection-errors", "-v")
    assert result.returncode == 1
    assert dict(re.findall(r"^tests/test_a.py::test_(\w+) ([A-Z]+)", result.stdout, re.MULTILINE)) == {
        "listed": "SKIPPED",
        "listed_for_another_reason": "FAILED",
        "unlisted": "ERROR",
        "known_failure": "XFAIL",
    }
    assert "Unexpected skip: could not import 'missing_module'" in result.stdout


def test_hypothesis_examples_do_not_depend_on_the_run_or_on_imported_modules(run_pytest):
    def generate_examples(files):
        return re.findall(r"example .*", run_pytest("hypothesis_profiles", files, "-s").stdout)

    first = generate_examples({"test_a.py": EXAMPLES})
    literals = f"VALUES = {[*range(7001, 7050), *(f'word{number}' for number in range(50))]}"
    second = generate_examples({"test_a.py": f"import literals\n{EXAMPLES}", "literals.py": literals})
    assert len(first) == 100
    assert first == second
