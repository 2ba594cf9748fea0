"""The Git checkouts of a team, and ordinary releases from them."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

import yaml

from tests.faults.apps.project import Project

_GIT = ("git", "-c", "user.name=test", "-c", "user.email=test@example.com")


def git(directory: Path, *arguments: str) -> str:
    return subprocess.check_output([*_GIT, *arguments], cwd=directory, text=True).strip()


def create_repository(project: Project) -> None:
    (project.directory / ".gitignore").write_text(".env\ncompose.override.yaml\n")
    git(project.directory, "init", "-q", "--initial-branch=main")
    git(project.directory, "remote", "add", "origin", _build_remote(project))
    git(project.directory, "add", ".")
    git(project.directory, "commit", "-qm", "Add the project")


def clone(project: Project, owner: str, *options: str) -> Path:
    """Clone the project, and copy its `.env`."""
    directory = project.directory.parent / owner / project.name
    git(project.directory, "clone", "-q", *options, project.directory.as_uri(), str(directory))
    git(directory, "remote", "set-url", "origin", _build_remote(project))
    shutil.copy(project.directory / ".env", directory)
    return directory


def commit_change(project: Project, label: str) -> str:
    """Change a variable of the first service, and return the commit."""
    path = project.directory / "compose.yaml"
    document = yaml.safe_load(path.read_text())
    service = next(iter(document["services"].values()))
    service["environment"] = {**service.get("environment", {}), "RELEASE": label}
    path.write_text(yaml.safe_dump(document, sort_keys=False))
    git(project.directory, "commit", "-qam", f"Release {label}")
    return git(project.directory, "rev-parse", "HEAD")


def release_from_each_checkout(project: Project) -> None:
    create_repository(project)
    _release(project, commit_change(project, "own"), project.directory)
    for owner, options in {"ci": ("--depth=1",), "colleague": ()}.items():
        commit = commit_change(project, owner)
        _release(project, commit, clone(project, owner, *options))


def _release(project: Project, commit: str, directory: Path) -> None:
    number = int(project.list_releases()[0]["number"])
    output = project.run("up", directory=directory)
    assert "never from this directory" not in output, "a terminal would have asked"  # Other risks stop the command.
    newest = project.list_releases()[0]
    assert (int(newest["number"]), newest["status"], newest["source"]["commit"]) == (number + 1, "HEALTHY", commit)


def _build_remote(project: Project) -> str:
    return f"https://git.example.com/team/{project.name}.git"
