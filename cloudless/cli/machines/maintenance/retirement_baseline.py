"""Remember the defects from before a retirement, so that a repeated run does not tolerate those that it caused."""

from __future__ import annotations

import json
import shlex

from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.maintenance.health import Baseline

BASELINE_FILE = "/run/cloudless-retire"
"""This file can be written even if the host's disk is full."""


def save_baseline(machine: Machine, baseline: Baseline) -> None:
    machine.run_script(f"echo {shlex.quote(json.dumps(baseline))} >{BASELINE_FILE}", f"write {BASELINE_FILE}")


def restrict_to_saved(machine: Machine, current: Baseline) -> Baseline:
    """Return the part of a baseline that an interrupted run also tolerated, or all of it if there was no such run."""
    text = machine.run_script(f"[ ! -e {BASELINE_FILE} ] || cat {BASELINE_FILE}", f"read {BASELINE_FILE}")
    try:
        saved = json.loads(text.strip().rpartition("\n")[2])
    except ValueError:
        return current
    return {subject: min(severity, saved[subject]) for subject, severity in current.items() if subject in saved}
