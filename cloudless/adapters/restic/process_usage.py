"""Read the resource counters of a process from /proc. Each function raises OSError if the process has exited."""

from __future__ import annotations

import os
from pathlib import Path


def read_io_bytes(pid: str) -> int:
    counters = dict(line.split(": ") for line in Path(f"/proc/{pid}/io").read_text().splitlines())
    return int(counters["rchar"]) + int(counters["wchar"])


def read_cpu_s(pid: str) -> float:
    ticks = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[11:13]
    return sum(map(int, ticks)) / os.sysconf("SC_CLK_TCK")


def read_cpu_wait_s(pid: str) -> float:
    """Return how long the threads of a process and of its descendants were ready to run, but had no CPU."""
    wait_s = 0.0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        wait_ns = int((thread / "schedstat").read_text().split()[1])
        wait_s += wait_ns / 1e9
        children = (thread / "children").read_text().split()
        wait_s += sum(map(read_cpu_wait_s, children))
    return wait_s
