"""Run the host's network tools."""

from __future__ import annotations

import os
import shutil
import subprocess

RUN_S = 20.0
_WORDS_MAX = 300


def find_program(name: str) -> str | None:
    """Return the path of a tool, also where PATH lacks the directories of root's."""
    return shutil.which(name) or shutil.which(name, path="/usr/sbin:/sbin")


def run_program(name: str, *arguments: str, given: str = "") -> str:
    """Return what a tool prints. Raises OSError with the first line of its complaint."""
    path = find_program(name)
    if path is None:
        raise OSError(f"{name} is not installed")
    try:
        done = subprocess.run(
            [path, *arguments],
            input=given,
            capture_output=True,
            encoding="utf-8",
            errors="replace",
            timeout=RUN_S,
            env={**os.environ, "LC_ALL": "C"},
            check=False,
        )
    except subprocess.TimeoutExpired as error:
        raise OSError(f"{name} did not end within {RUN_S:g} s") from error
    if done.returncode:
        complaint = done.stderr.strip().partition("\n")[0].rpartition("Error: ")[2][:_WORDS_MAX]
        raise OSError(f"{name}: {complaint or f'exit code {done.returncode}'}")
    return done.stdout
