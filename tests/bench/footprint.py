"""What a process takes, read from /proc: a running one, its helpers, or one that only imports modules."""

from __future__ import annotations

import subprocess
import sys
from contextlib import suppress
from dataclasses import dataclass

import psutil

_MARKS = {
    "supervisor": "cloudless-task",
    "reader": "manifest_reader",
    "names": "cloudless-names",
    "watchdog": "watchdog/program.py",
}
"""What the command line of each kind of helper contains."""
_IMPORTER = "import sys\nfor line in sys.stdin: exec(line); print(flush=True)"


@dataclass(frozen=True, slots=True)
class Footprint:
    """`private_mb` is the anonymous part of `resident_mb`; the rest are pages of files."""

    resident_mb: float
    private_mb: float
    descriptors: int
    threads: int


def footprint_of(pid: int) -> Footprint:
    process = psutil.Process(pid)
    memory = process.memory_info()
    return Footprint(memory.rss / 2**20, (memory.rss - memory.shared) / 2**20, process.num_fds(), process.num_threads())


def find_helpers(pid: int) -> list[tuple[str, Footprint]]:
    """Return kind and footprint of each helper that a coordinator or an agent has started."""
    found = []
    for child in psutil.Process(pid).children():
        with suppress(psutil.NoSuchProcess):
            command = " ".join(child.cmdline())
            found += [(kind, footprint_of(child.pid)) for kind, mark in _MARKS.items() if mark in command]
    return found


def footprint_after(*imports: str) -> list[Footprint]:
    """Return what one Python process takes after each of these lists of modules."""
    found = []
    command = [sys.executable, "-c", _IMPORTER]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as child:
        assert child.stdin is not None
        assert child.stdout is not None
        for modules in imports:
            print(f"import {modules}", file=child.stdin, flush=True)
            if not child.stdout.readline():
                raise RuntimeError(f"{modules} cannot be imported")
            found.append(footprint_of(child.pid))
    return found
