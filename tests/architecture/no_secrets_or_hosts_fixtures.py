"""The setup that `test_no_secrets_or_hosts` shares with other test modules."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path

from tests.architecture.tree import ROOT

_IGNORED_FOLDERS = {".git", ".venv", "__pycache__", "build", "dist", ".cloudless", ".hypothesis"}
_IGNORED_FOLDERS |= {"node_modules", "console_vendor"}
_IGNORED_ENDS = ("_cache", ".egg-info")


def project_files() -> list[Path]:
    """Return every file that is or could be committed, with git's help where there is git."""
    if shutil.which("git") and (ROOT / ".git").exists():
        listed = subprocess.run(
            ["git", "-c", "safe.directory=*", "ls-files", "-z", "--cached", "--others", "--exclude-standard"],
            cwd=ROOT,
            capture_output=True,
            text=True,
            check=True,
        )
        found = [ROOT / name for name in listed.stdout.split("\0") if name]
    else:
        found = [path for path in ROOT.rglob("*") if not _is_ignored(path)]
    return sorted(path for path in found if path.is_file())


def _is_ignored(path: Path) -> bool:
    parts = path.relative_to(ROOT).parts
    return any(part in _IGNORED_FOLDERS or part.endswith(_IGNORED_ENDS) for part in parts)


def text_of(path: Path) -> str:
    return path.read_bytes().decode("utf-8", errors="replace")


FILES = project_files()
