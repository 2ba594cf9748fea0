"""Which system tests a change, a budget and a part select, in a small project with a git history."""

import json
import os
import re
import shutil
import subprocess
import sys

import pytest

from tests.architecture.tree import ROOT
from tests.plugins.selection import LATEST_RELEASE
from tests.selection.budget import OTHER_STAGES_S, ROTATION_S, RUN_S, select_within_budget
from tests.selection.history import RECENT_S, Commit, HistoryError, list_changed_paths, read_commits
from tests.selection.subjects import load_subject_map, matches
from tests.selection.suites import WORKERS, Suite

pytestmark = pytest.mark.skipif(not shutil.which("git"), reason="needs git")

SUBJECTS = """
core = {deployment = "tests/processes/test_deploy.py", upgrade = "tests/processes/test_upgrade.py"}
[subjects]
formats = {sources = ["protos"], tests = ["tests/processes/test_upgrade"], all_releases = true}
proxy = {sources = ["src/*/proxy"], tests = ["tests/processes/test_{proxy,upgrade}"]}
volumes = {sources = ["src/{core,agent}/volumes"], tests = ["tests/processes/test_volume*"]}
backups = {sources = ["src/backups"], tests = ["tests/processes/test_backup*"]}
"""
PLAIN = "def test_a(): pass\ndef test_b(): pass\n"
UPGRADE = f"""
import pytest
@pytest.mark.parametrize("old", [pytest.param(r, marks=pytest.mark.release(r)) for r in ("0.1.0", "{LATEST_RELEASE}")])
def test_opens(old): pass
"""
MINUTES = {
    "deploy": 1, "upgrade[0.1.0]": 4, f"upgrade[{LATEST_RELEASE}]": 1, "proxy": 2, "volumes": 3, "volume_moves": 4,
    "backups": 1, "backup_faults": 30, **{f"other_{number}": 1 for number in range(20)},
}  # fmt: skip
CORE = {"deploy": "core: deployment", f"upgrade[{LATEST_RELEASE}]": "core: upgrade"}


def to_suite(name):
    stem, _, release = name.partition("[")
    return Suite(f"tests/processes/test_{stem}.py", release.removesuffix("]"))


def to_name(suite):
    return re.sub(r"tests/processes/test_|\.py", "", str(suite))


def build_durations(budget_minutes):
    """The fast tier takes the time that the system tests must not get."""
    fast_s = WORKERS * (RUN_S - OTHER_STAGES_S - 60 * budget_minutes)
    system = {str(to_suite(name)): WORKERS * 60 * minutes for name, minutes in MINUTES.items()}
    return {"fast": {"tests/unit/test_fast.py": fast_s}, "system": system}


class Project:
    def __init__(self, root):
        self.root = root
        self.git("init", "--initial-branch=main")
        files = {to_suite(name).path: UPGRADE if "[" in name else PLAIN for name in MINUTES}
        files["tests/unit/test_fast.py"] = PLAIN
        files["tests/subjects.toml"] = SUBJECTS
        files["tests/durations.json"] = json.dumps(build_durations(10))
        self.commit(files | {"pytest.ini": "", ".gitignore": "__pycache__\n.pytest_cache\n"})

    def git(self, *words):
        command = ["git", "-c", "user.name=test", "-c", "user.email=test@example.test", *words]
        environment = {"PATH": os.environ["PATH"]}
        subprocess.run(command, cwd=self.root, env=environment, capture_output=True, check=True)

    def write(self, files):
        for name, text in files.items():
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            (self.root / name).write_text(text)

    def commit(self, files):
        self.write(files)
        self.git("add", "--all")
        self.git("commit", "--message", "change")

    def run_pytest(self, *arguments):
        names = ("tiers", "selection", "durations", "repeat_commands")
        plugins = [f"-ptests.plugins.{name}" for name in names]
        environment = {"PATH": os.environ["PATH"], "PYTHONPATH": str(ROOT), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}
        command = [sys.executable, "-P", "-m", "pytest", "-pxdist", *plugins, *arguments]
        return subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, check=False)

    def select(self, *changes, minutes=10, age_s=0, head="head", new=()):
        """Return the reason for each selected suite. Each change is a commit, and the first one is HEAD."""
        commits = [Commit(f"{head}~{n}", -n * age_s, tuple(paths.split())) for n, paths in enumerate(changes)]
        suites = sorted(map(to_suite, (*MINUTES, *new)))
        subject_map = load_subject_map(self.root, LATEST_RELEASE)
        selection = select_within_budget(suites, subject_map, commits, build_durations(minutes))
        return {to_name(suite): reason for suite, reason in selection.reasons.items()}


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def without_rotation(reasons):
    return {name: reason for name, reason in reasons.items() if reason != "rotation"}


@pytest.mark.parametrize(
    ("pattern", "path", "expected"),
    [
        ("src/proxy", "src/proxy/routes/table.py", True),
        ("src/proxy", "src/proxy.py", True),
        ("src/proxy", "src/proxy_log.py", False),
        ("src/*.py", "src/proxy/table.py", False),
        ("src/{a,b}/{c,d*}", "src/b/data.py", True),
        ("src/{a,b}/{c,d*}", "src/c/c.py", False),
    ],
)
def test_a_pattern_names_files_and_directories(pattern, path, expected):
    assert matches((pattern,), path) is expected


def test_the_history_is_walked_until_a_commit_does_not_fit(project):
    reasons = project.select(
        "README.md", "src/agent/proxy/a.py", "src/core/volumes/a.py", "src/backups/a.py", minutes=11
    )
    assert without_rotation(reasons) == CORE | {
        "proxy": "subject: proxy, commit head~1",
        "volumes": "subject: volumes, commit head~2",
    }
    assert sum(MINUTES[name] for name in reasons) == 11


def test_the_core_some_changes_and_a_rotation_run_even_if_the_other_stages_use_the_whole_budget(project):
    reasons = project.select("src/backups/a.py", minutes=0)
    assert without_rotation(reasons) == CORE | {"backups": "subject: backups, commit head~0"}
    assert sum(MINUTES[name] for name, reason in reasons.items() if reason == "rotation") == ROTATION_S / 60


def test_a_recent_change_of_a_stored_format_selects_all_releases_before_the_newer_changes(project):
    changes = ("src/core/volumes/a.py src/backups/a.py", "protos/objects.proto")
    assert project.select(*changes, minutes=0, age_s=RECENT_S)["upgrade[0.1.0]"] == "subject: formats, commit head~1"
    assert "upgrade[0.1.0]" not in without_rotation(project.select(*changes, age_s=RECENT_S + 1))


def test_a_file_without_a_record_counts_as_changed(project):
    assert project.select("src/backups/a.py", new=["new"])["new"] == "no recorded duration"


def test_a_changed_fixture_selects_its_users(project):
    project.write({"tests/rig.py": "from tests import (\n    ports,\n)\nSCRIPT = 'server.mjs'"})
    project.write({"tests/processes/test_proxy.py": "from tests.rig import start"})
    for path in ("tests/rig.py", "tests/ports.py", "tests/server.mjs"):
        assert without_rotation(project.select(path)) == CORE | {"proxy": "changed fixture, commit head~0"}
    assert project.select("tests/processes/test_volumes.py")["volumes"] == "changed test, commit head~0"
    assert project.select("tests/processes/conftest.py")["backups"] == "changed fixture, commit head~0"


def test_the_rotation_depends_only_on_the_commit_and_reaches_every_suite_that_fits(project):
    assert project.select("", head="a") == project.select("", head="a") != project.select("", head="b")
    reached = {name for number in range(60) for name in project.select("", head=str(number))}
    assert reached == MINUTES.keys() - {"backup_faults"}


def test_the_history_has_both_names_of_a_moved_file_and_all_files_of_a_merge(project):
    project.commit({"src/old name é.py": "content"})
    project.git("checkout", "-b", "topic")
    project.git("mv", "src/old name é.py", "src/new.py")
    project.commit({})
    project.commit({"src/other.py": ""})
    project.git("checkout", "-")
    project.git("merge", "--no-ff", "--no-edit", "topic")
    merge, addition, _ = read_commits(project.root)
    assert set(merge.paths) == {"src/new.py", "src/old name é.py", "src/other.py"}
    assert addition.paths == ("src/old name é.py",)

    project.write({"src/other.py": "edited", "src/untracked.py": ""})
    assert set(list_changed_paths(project.root, "HEAD")) == {"src/other.py", "src/untracked.py"}


def test_parallel_workers_run_the_selection_and_report_what_they_left_out(project):
    project.commit({"src/backups/a.py": ""})
    output = project.run_pytest("--tier=system", "--budget", "-n2").stdout
    assert re.search(r"subject: backups, commit \w{9}\n  tests/processes/test_backups.py\n", output), output
    selected, left_out = map(int, re.findall(r"(?:Selected|Left out): (\d+) tests", output))
    assert f"{selected} passed" in output
    assert selected + left_out == 2 * len(MINUTES) - 2
    assert "which also affects 2 tests in 1 suites" in output
    assert "uncommitted" not in output
    project.write({"src/backups/a.py": "edited"})
    assert (
        "ignores your uncommitted changes" in project.run_pytest("--tier=system", "--budget", "--collect-only").stdout
    )


def test_changed_runs_the_other_tiers_and_all_tests_of_the_changed_subjects(project):
    def collect(*options):
        output = project.run_pytest("--tier=all", *options, "--collect-only", "-q").stdout
        return set(re.findall(r"test_(\w+)\.py::", output))

    project.git("checkout", "-b", "topic")
    project.commit({"src/backups/a.py": ""})
    project.write({"src/core/proxy/a.py": ""})
    assert collect("--changed") == {"fast", "proxy", "upgrade", "backups", "backup_faults"}
    assert collect("--changed", "HEAD") == {"fast", "proxy", "upgrade"}


def test_a_shallow_clone_is_rejected_because_it_would_select_other_tests(project, tmp_path_factory):
    project.commit({"src/backups/a.py": ""})
    clone = tmp_path_factory.mktemp("clone")
    project.git("clone", "--depth=1", f"file://{project.root}", str(clone))
    with pytest.raises(HistoryError, match="git fetch --unshallow"):
        read_commits(clone)


@pytest.mark.parametrize(
    ("arguments", "message"),
    [
        ("--tier=all --changed=nowhere", "Cannot compare the files with nowhere"),
        ("--tier=all --changed", "No file has changed since main"),
        ("--tier=all --changed --budget", "Use only one of"),
        ("--budget", "Add --system or --all"),
        ("--tier=system --shard=0/2", "Write K/N"),
        ("--record-durations -k a", "measures whole files"),
    ],
)
def test_bad_options_are_rejected(project, arguments, message):
    result = project.run_pytest(*arguments.split())
    assert result.returncode == pytest.ExitCode.USAGE_ERROR
    assert message in result.stderr


def test_a_failed_file_keeps_its_record_and_gets_a_command_that_repeats_it(project):
    project.write({"tests/processes/test_proxy.py": PLAIN + "def test_c(): assert False"})
    project.write({"tests/processes/test_new.py": PLAIN})
    (project.root / "tests/processes/test_volumes.py").unlink()
    output = project.run_pytest("--tier=system", "--record-durations", "-n2").stdout
    assert "\nscripts/test --tier=system tests/processes/test_proxy.py\n" in output

    before, after = build_durations(10), json.loads((project.root / "tests/durations.json").read_text())
    assert after["fast"] == before["fast"]
    unchanged = {to_name(name) for name, seconds in after["system"].items() if before["system"].get(name) == seconds}
    assert unchanged == {"proxy"}
    assert set(map(to_name, after["system"])) == MINUTES.keys() - {"volumes"} | {"new"}


def test_a_file_that_crashes_its_worker_keeps_its_record(project):
    """The crash comes last, because xdist fails if it sends further tests to a worker that has just exited."""
    path = "tests/processes/test_backups.py"
    project.write({path: PLAIN + "def test_c(): __import__('os')._exit(1)"})
    assert "1 failed, 2 passed" in project.run_pytest("--record-durations", "-n1", path).stdout
    assert json.loads((project.root / "tests/durations.json").read_text()) == build_durations(10)
