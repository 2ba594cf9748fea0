"""Query Git about the checkout of a project. Without a working `git` or a repository, every answer is "unknown"."""

from __future__ import annotations

import re
import subprocess
from dataclasses import replace

from cloudless.client.environment import copy_environment
from cloudless.core.model import ReleaseSource

ANCESTORS_MAX = 50
_ABBREVIATED_LENGTH = 12
_TIMEOUT_S = 10
_COMMIT = re.compile(r"[0-9a-f]{40,64}")


def add_commit(source: ReleaseSource, directory: str) -> ReleaseSource:
    commits = _run_git(directory, "rev-list", f"--max-count={ANCESTORS_MAX + 1}", "HEAD", "--")
    if not commits:
        return source
    commit, *ancestors = commits.split()
    changes = _run_git(directory, "status", "--porcelain", "--untracked-files=no", "--", ".")
    abbreviated = tuple(ancestor[:_ABBREVIATED_LENGTH] for ancestor in ancestors)
    return replace(source, commit=commit, is_modified=bool(changes), ancestors=abbreviated)


def is_older_commit(directory: str, commit: str, deployed: ReleaseSource) -> bool:
    """Return whether `commit` is known to be a proper ancestor of the deployed commit."""
    if commit in ("", deployed.commit) or not _COMMIT.fullmatch(deployed.commit):
        return False
    if commit[:_ABBREVIATED_LENGTH] in deployed.ancestors:
        return True
    return _run_git(directory, "merge-base", "--is-ancestor", commit, deployed.commit) is not None


def shares_history(directory: str, deployed: ReleaseSource) -> bool:
    """Return whether the deployed commit or one of its ancestors is among the checkout's recent commits."""
    local = add_commit(ReleaseSource(), directory)
    if not (local.commit and deployed.commit):
        return False
    return not _list_commits(local).isdisjoint(_list_commits(deployed))


def list_tracked_files(directory: str, deployed_commit: str) -> set[str]:
    """Return the files below `directory` that Git has, or had in the deployed commit. The paths are relative to it."""
    commits = ("HEAD", deployed_commit) if _COMMIT.fullmatch(deployed_commit) else ("HEAD",)
    listings = (_run_git(directory, "ls-tree", "-r", "-z", "--name-only", commit) for commit in commits)
    return {path for listing in listings if listing for path in listing.split("\0")}


def is_ignored(directory: str, path: str) -> bool:
    return _run_git(directory, "check-ignore", "--quiet", "--", path) is not None


def _list_commits(source: ReleaseSource) -> set[str]:
    return {source.commit[:_ABBREVIATED_LENGTH], *source.ancestors}


def _run_git(directory: str, *arguments: str) -> str | None:
    """Return the output, or None if Git fails. Git neither writes to the repository nor contacts a remote."""
    # A Git hook exports GIT_DIR for its own repository, which need not be the one in `directory`.
    environment = {name: value for name, value in copy_environment().items() if name != "GIT_DIR"}
    environment |= {"GIT_OPTIONAL_LOCKS": "0", "GIT_NO_LAZY_FETCH": "1", "GIT_ALLOW_PROTOCOL": ""}
    try:
        output = subprocess.check_output(
            ["git", "-C", directory, *arguments],
            stdin=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            env=environment,
            timeout=_TIMEOUT_S,
        )
    except (OSError, subprocess.SubprocessError):
        return None
    return output.decode(errors="replace")
