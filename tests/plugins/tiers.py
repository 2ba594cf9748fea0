"""Select the tests of a tier.

The fast tier needs only what `scripts/setup` installs. The system tier contains the tests that need root, Docker, a
browser or other programs, and the suites of real processes. Without a path, pytest runs the fast tier. With a path, it
runs every test under that path.
"""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Generator
from pathlib import Path

import pytest

SYSTEM_DIRECTORIES = ("tests/cluster", "tests/faults", "tests/integration", "tests/processes")
SYSTEM_MARKERS = ("system", "root", "docker", "cluster")
_MARKER_PATTERN = re.compile(rf"mark\.({'|'.join(SYSTEM_MARKERS)}|any_user)\b")


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier", choices=("fast", "system", "all"), help="the tests to run (default: fast, or all if a path is given)"
    )


def pytest_report_header(config: pytest.Config) -> str:
    return f"tier: {selected_tier(config)}"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save each tier the time that it takes to import the files of the other tier."""
    tier = selected_tier(config)
    if tier == "fast" and _is_system_path(collection_path, config):
        return True
    if tier == "system" and collection_path.match("test_*.py") and not _has_system_tests(collection_path, config):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector) -> Generator[None, object, object]:
    """Reject a system test that the system tier would not find, because its marker is defined in another file."""
    found = yield
    items = found if isinstance(found, list) and not _has_system_tests(collector.path, collector.config) else ()
    for item in items:
        if _is_in_tier(item, "system"):
            raise collector.CollectError(f"{item.name} is a system test; mark it with pytest.mark.system in its file.")
    return found


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier = selected_tier(config)
    config.hook.pytest_deselected(items=[item for item in items if not _is_in_tier(item, tier)])
    items[:] = [item for item in items if _is_in_tier(item, tier)]
    if os.geteuid() != 0:
        for item in items:
            if item.get_closest_marker("root"):
                item.add_marker(pytest.mark.skip(reason="needs root"))


def selected_tier(config: pytest.Config) -> str:
    return config.getoption("tier") or ("all" if config.getoption("file_or_dir") else "fast")


def _is_in_tier(item: pytest.Item, tier: str) -> bool:
    if tier == "all":
        return True
    if _is_system_path(item.path, item.config) or any(map(item.get_closest_marker, SYSTEM_MARKERS)):
        return tier == "system"
    return tier == "fast" or item.get_closest_marker("any_user") is not None


@functools.cache
def _has_system_tests(path: Path, config: pytest.Config) -> bool:
    return _is_system_path(path, config) or bool(_MARKER_PATTERN.search(path.read_text(encoding="utf-8")))


@functools.cache
def _is_system_path(path: Path, config: pytest.Config) -> bool:
    return any(path.is_relative_to(config.rootpath / directory) for directory in SYSTEM_DIRECTORIES)
