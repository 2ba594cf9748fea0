"""The setup that `test_dev_cluster` shares with other test modules."""

from __future__ import annotations

import os
import random
from pathlib import Path

import psutil

from cloudless.adapters.host import procfs
from cloudless.cli.dev.cluster_layout import build_layout
from tests.claims import claim_all

OFFSETS = (6_100, 7_000)
"""These offsets put the dev cluster's ports above the HA stack's ports and outside those of `free_ports`."""


def leftovers(state_dir: Path) -> list[str]:
    """Return every process that works in or names the state directory."""
    found = []
    for pid in psutil.pids():
        argv = " ".join(procfs.argv_of(pid))
        try:
            here = os.readlink(f"/proc/{pid}/cwd")
        except OSError:
            continue
        if pid != os.getpid() and (str(state_dir) in argv or here.startswith(str(state_dir))):
            found.append(f"{pid}: {argv}")
    return found


def ports_of(offset: int) -> list[int]:
    return [port for plan in build_layout(Path("unused"), offset).plans for port in plan.ports.values()]


def ports_in_use(offset: int) -> list[int]:
    return [port for port in ports_of(offset) if procfs.listener_of(port)]


def free_offset() -> int:
    """Return a port offset of which no port is in use now, or will be given to another test."""
    offsets = range(*OFFSETS)
    for offset in random.sample(offsets, len(offsets)):
        if claim_all(ports_of(offset)) and not ports_in_use(offset):
            return offset
    raise AssertionError("no port offset is free for a dev cluster")
