"""Distinguish a service restart from a shutdown or a reboot of the whole host.

systemd reports when the host is shutting down. Without systemd that information is unavailable, so neither a restart
nor a shutdown is assumed.
"""

from __future__ import annotations

import subprocess
from enum import Enum
from pathlib import Path

SYSTEMD_RUN_DIR = Path("/run/systemd/system")
"""This directory exists if the host was booted with systemd."""
PLANNED_REBOOT_FILE = Path("/run/cloudless-planned-reboot")
"""`node reboot` creates this file, which the reboot removes."""
SYSTEMCTL_TIMEOUT_S = 5.0
_RUNNING_STATES = frozenset({"running", "degraded", "starting", "initializing", "maintenance"})
_REBOOT_TARGETS = frozenset({"reboot.target", "kexec.target", "soft-reboot.target"})


class HostState(Enum):
    """The state of the host. RUNNING means that systemd is likely to restart a service that exits."""

    UNKNOWN = "unknown"
    RUNNING = "running"
    REBOOTING = "rebooting"
    POWERING_OFF = "powering off"


def detect_host_state(booted: Path = SYSTEMD_RUN_DIR, program: str = "systemctl") -> HostState:
    """Query systemd for the state of the host. This call blocks."""
    state = " ".join(_query(program, "is-system-running")) if booted.is_dir() else ""
    if state != "stopping":
        return HostState.RUNNING if state in _RUNNING_STATES else HostState.UNKNOWN
    jobs = _query(program, "list-jobs", "--no-legend", "--full")
    return HostState.POWERING_OFF if _REBOOT_TARGETS.isdisjoint(jobs) else HostState.REBOOTING


def is_reboot_planned() -> bool:
    return PLANNED_REBOOT_FILE.exists()


def _query(*command: str) -> list[str]:
    """Run a command and return the words of its output, or no words if it fails."""
    try:
        result = subprocess.run(command, capture_output=True, timeout=SYSTEMCTL_TIMEOUT_S, check=False)
    except (OSError, subprocess.TimeoutExpired):
        return []
    return result.stdout.decode(errors="replace").split()
