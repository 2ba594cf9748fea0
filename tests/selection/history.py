"""Read the changed files from git."""

from __future__ import annotations

import subprocess
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

COMMITS_MAX = 300
"""The budget is full long before the selection has walked this many commits."""
RECENT_S = 24 * 3600
MAIN_BRANCHES = ("origin/HEAD", "origin/main", "main")


class HistoryError(Exception):
    """git is missing, the directory is not a full clone, or a revision does not exist."""


@dataclass(frozen=True)
class Commit:
    id: str
    time_s: int
    paths: tuple[str, ...]


def read_commits(root: Path) -> list[Commit]:
    """Return the commits from HEAD backward. A merge contains all changes of the merged branch."""
    if _run_git(root, "rev-parse", "--is-shallow-repository").strip() == "true":
        raise HistoryError("the clone is shallow; run `git fetch --unshallow`")
    options = ("--first-parent", "--diff-merges=first-parent", "--no-renames", "--no-show-signature", "--name-only")
    output = _run_git(root, "log", *options, "-z", "--format=%x01%H %ct", f"--max-count={COMMITS_MAX}", "HEAD")
    commits = []
    for entry in output.split("\x01")[1:]:
        header, _, names = entry.partition("\0")
        commit_id, time_s = header.split()
        commits.append(Commit(commit_id, int(time_s), _split_paths(names.removeprefix("\n"))))
    return commits


def list_recent(commits: list[Commit]) -> list[Commit]:
    """Return the commits of the 24 hours before HEAD. The current time does not affect the result."""
    return [commit for commit in commits if commits[0].time_s - commit.time_s <= RECENT_S]


def list_changed_paths(root: Path, base: str) -> tuple[str, ...]:
    """Return the files that differ from the last commit that HEAD shares with `base`, including uncommitted files."""
    shared = _run_git(root, "merge-base", "--end-of-options", base, "HEAD").strip()
    changed = _run_git(root, "diff", "--name-only", "--no-renames", "-z", shared, "--")
    untracked = _run_git(root, "ls-files", "--others", "--exclude-standard", "-z")
    return _split_paths(changed + untracked)


def find_main_branch(root: Path) -> str:
    """Return the branch that changes are merged into, or HEAD if the clone has none."""
    for branch in MAIN_BRANCHES:
        with suppress(HistoryError):
            _run_git(root, "rev-parse", "--verify", branch)
            return branch
    return "HEAD"


def _split_paths(text: str) -> tuple[str, ...]:
    return tuple(filter(None, text.split("\0")))


def _run_git(root: Path, *arguments: str) -> str:
    # git rejects a checkout that another user owns. This checkout is trusted: the tests already run its code.
    command = ["git", "-c", f"safe.directory={root}", *arguments]
    try:
        result = subprocess.run(command, cwd=root, capture_output=True, text=True, errors="replace", check=False)
    except FileNotFoundError as error:
        raise HistoryError("git is not installed") from error
    if result.returncode:
        raise HistoryError(result.stderr.strip() or f"git {arguments[0]} found nothing")
    return result.stdout
