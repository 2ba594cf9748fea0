"""Ordinary mistakes and deliberate risky changes in the quick start's project. No command has a terminal."""

from __future__ import annotations

import re
import shutil
import signal
import time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import requests

from tests.faults.apps.checkouts import clone, commit_change, git
from tests.faults.apps.project import COMMAND_TIMEOUT_S, PASSWORD, Project
from tests.faults.apps.quick_start import replace_text
from tests.waiting import wait_until

_REFUSED, _RELEASE_FAILED = 5, 10
_REQUEST_INTERVAL_S = 0.1
_BUILD_POLL_S = 0.01
_EDITS = (
    ("password", ".env", PASSWORD, "development"),
    ("database-version", "compose.yaml", "postgres:15", "postgres:16"),
    ("empty-volume", "compose.yaml", "db-data", "new-data"),
)


def make_mistakes(project: Project) -> None:
    for kind, name, old, new in _EDITS:
        directory = clone(project, kind)
        replace_text(directory / name, old, new)
        _require_refusal(project, directory, kind, "up")
    directory = clone(project, "fresh")
    (directory / ".env").unlink()
    _require_refusal(project, directory, "empty-value", "up")
    directory = clone(project, "private")
    (directory / "compose.override.yaml").write_text("services: {web: {environment: [DEBUG=1]}}")
    _require_refusal(project, directory, "override-file", "up")
    directory = clone(project, "unrelated")
    shutil.rmtree(directory / ".git")
    _require_refusal(project, directory, "--same-project", "down", "-v", "--yes")
    directory = _add_secret(clone(project, "secret"))
    project.run("secret", "set", f"{project.name}/token", "-f", ".gitignore")
    (directory / "token").write_text(PASSWORD)
    _require_refusal(project, directory, "--update-secrets", "up")
    directory = clone(project, "outdated")
    _deploy_concurrently(project)
    _require_refusal(project, directory, "older-commit", "up")


def release_errors(project: Project) -> None:
    """Release a version that answers with 500, while a visitor requests the home page."""
    directory = clone(project, "broken")
    replace_text(directory / "index.cgi", "200 OK", "500 Error")
    with ThreadPoolExecutor(1) as pool:
        release = pool.submit(project.run, "up", directory=directory, exit_code=_RELEASE_FAILED)
        while not release.done():
            project.request("GET", "/")
            time.sleep(_REQUEST_INTERVAL_S)
    assert "500" in release.result()


def follow_advice(project: Project) -> None:
    """Deploy an older commit. Then change the password in the database, and repair the site that this breaks."""
    git(project.directory, "checkout", "-q", "HEAD~")
    _repeat_with_printed_options(project)
    project.run("exec", "db", "psql", "-U", "postgres", "-c", "ALTER USER postgres PASSWORD 'rotated'")
    try:
        project.request("GET", "/")
    except requests.HTTPError:
        replace_text(project.directory / ".env", PASSWORD, "rotated")
        _repeat_with_printed_options(project)
    else:
        raise AssertionError("the site works with the old password")


def _repeat_with_printed_options(project: Project) -> None:
    output = project.run("up", exit_code=_REFUSED)
    project.run("up", *re.search("deliberate, add (.*)", output)[1].split())


def _require_refusal(project: Project, directory: Path, advice: str, *command: str) -> None:
    before = (project.list_releases(), project.list_processes())
    output = project.run(*command, directory=directory, exit_code=_REFUSED)
    assert advice in output.partition("deliberate, add")[2], f"the refusal does not name {advice}"
    assert PASSWORD not in output
    assert (project.list_releases(), project.list_processes()) == before, f"{advice}: the project has changed"


def _add_secret(directory: Path) -> Path:
    replace_text(directory / "compose.yaml", "    build: .\n", "    build: .\n    secrets: [token]\n")
    replace_text(directory / "compose.yaml", "\nvolumes:", "\nsecrets: {token: {file: token}}\nvolumes:")
    return directory


def _deploy_concurrently(project: Project) -> None:
    """Release a new commit while another `up` is suspended in its build."""
    directory = clone(project, "slow")
    log = directory.parent / "up.log"
    slow = project.spawn("up", log=log, cwd=directory)
    try:
        wait_until(lambda: "building web" in log.read_text(), _BUILD_POLL_S)
        slow.send_signal(signal.SIGSTOP)
        commit_change(project, "concurrent")
        project.run("up")
        releases = project.list_releases()
        slow.send_signal(signal.SIGCONT)
        assert slow.wait(COMMAND_TIMEOUT_S) == _REFUSED, log.read_text()
    finally:
        slow.kill()
    assert "--accept concurrent-release" in log.read_text()
    assert project.list_releases() == releases
