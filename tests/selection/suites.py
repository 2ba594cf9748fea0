"""Suites, which are selected, scheduled and timed as a whole, and their recorded durations."""

from __future__ import annotations

import json
from collections.abc import Mapping
from pathlib import Path
from typing import NamedTuple

import pytest

DURATIONS_FILE = "tests/durations.json"
CLUSTER_DIRECTORIES = ("tests/cluster/", "tests/integration/", "tests/smoke/")
UNRECORDED_S = 60.0
"""The assumed duration of a suite without a record."""
WORKERS, CLUSTER_WORKERS = 3, 2
"""How many tests run concurrently on the reference machine, which has two cores."""

Durations = dict[str, dict[str, float]]
"""The seconds that each suite takes on one worker, by tier and by the name of the suite."""


class Suite(NamedTuple):
    """The tests of a file. The tests for one earlier release form a separate suite."""

    path: str
    release: str = ""

    def __str__(self) -> str:
        return f"{self.path}[{self.release}]" if self.release else self.path


def get_suite(item: pytest.Item) -> Suite:
    marker = item.get_closest_marker("release")
    return Suite(item.nodeid.partition("::")[0], marker.args[0] if marker else "")


def estimate_elapsed_s(suite_name: str, recorded: Mapping[str, float]) -> float:
    """Return the time that a suite adds to a parallel run on the reference machine."""
    workers = CLUSTER_WORKERS if suite_name.startswith(CLUSTER_DIRECTORIES) else WORKERS
    return recorded.get(suite_name, UNRECORDED_S) / workers


def load_durations(root: Path) -> Durations:
    path = root / DURATIONS_FILE
    return json.loads(path.read_text(encoding="utf-8")) if path.exists() else {}


def save_durations(root: Path, durations: Durations) -> None:
    temporary = root / f"{DURATIONS_FILE}.new"
    temporary.write_text(json.dumps(durations, indent=1, sort_keys=True) + "\n", encoding="utf-8")
    temporary.replace(root / DURATIONS_FILE)
