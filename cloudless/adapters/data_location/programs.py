"""Run the system programs that copy and mount a data directory."""

from __future__ import annotations

import errno
import subprocess
from pathlib import Path


def run_program(*command: str | Path) -> None:
    """Run a program without a time limit. It is killed if this process exits. Raises OSError."""
    result = query_program("setpriv", "--pdeathsig", "KILL", *command)
    if result.returncode:
        reason = result.stderr.strip().partition("\n")[0].rstrip(".")
        raise OSError(errno.EIO, reason or f"{command[0]} exited with code {result.returncode}")


def query_program(*command: str | Path) -> subprocess.CompletedProcess[str]:
    return subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, errors="replace", check=False)
