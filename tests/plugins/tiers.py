"""Select the tests of a tier.

The fast and the extended tier need only what `scripts/setup` installs. The extended tier contains the slow tests among
them. The system tier contains the tests that need root, Docker, a browser or other programs, and the tests of real
processes. Without a path, pytest runs the fast tier. With a path, it runs every test under that path.
"""

from __future__ import annotations

import functools
import os
import re
from collections.abc import Generator
from pathlib import Path

import pytest

TIERS = ("fast", "extended", "system")
DIRECTORIES = {
    "extended": ("tests/properties", "tests/simulation", "tests/unit/harness"),
    "system": ("tests/cluster", "tests/faults", "tests/integration", "tests/processes"),
}
SYSTEM_MARKERS = ("system", "root", "docker", "cluster")
_MARKER_PATTERNS = {
    "extended": re.compile(r"mark\.extended\b"),
    "system": re.compile(rf"mark\.({'|'.join(SYSTEM_MARKERS)}|any_user)\b"),
}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier", choices=(*TIERS, "all"), help="the tests to run (default: fast, or all if a path is given)"
    )


def pytest_report_header(config: pytest.Config) -> str:
    return f"tier: {selected_tier(config)}"


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """Save each tier the time that it takes to import the files of the other tiers."""
    tier = selected_tier(config)
    if tier == "all":
        return None
    if tier == "fast":
        return _find_directory_tier(collection_path, config.rootpath) != "fast" or None
    if collection_path.match("test_*.py") and not may_contain(collection_path, tier, config.rootpath):
        return True
    return None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector) -> Generator[None, object, object]:
    """Reject a test that its tier would not find, because its marker is defined in another file."""
    found = yield
    for item in found if isinstance(found, list) else ():
        for tier in list_tiers(item):
            if tier != "fast" and not may_contain(collector.path, tier, collector.config.rootpath):
                raise collector.CollectError(
                    f"{item.name} is in the {tier} tier; mark it with pytest.mark.{tier} in its file."
                )
    return found


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tier = selected_tier(config)
    if tier != "all":
        keep_items(config, items, [item for item in items if tier in list_tiers(item)])
    if os.geteuid() != 0:
        for item in items:
            if item.get_closest_marker("root"):
                item.add_marker(pytest.mark.skip(reason="needs root"))


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, exitstatus: int, config: pytest.Config) -> None:
    if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and selected_tier(config) != "all":
        terminalreporter.line(f"No test of the {selected_tier(config)} tier matches. Name its file, or use --all.")


def keep_items(config: pytest.Config, items: list[pytest.Item], kept: list[pytest.Item]) -> None:
    """Remove all other tests from `items`, and report them as deselected."""
    kept_set = set(kept)
    config.hook.pytest_deselected(items=[item for item in items if item not in kept_set])
    items[:] = kept


def selected_tier(config: pytest.Config) -> str:
    return config.getoption("tier") or ("all" if config.getoption("file_or_dir") else "fast")


def list_tiers(item: pytest.Item) -> tuple[str, ...]:
    """Return the tier of a test, and also the system tier if the test has the marker `any_user`."""
    markers = {marker.name for marker in item.iter_markers()}
    tier = _find_directory_tier(item.path, item.config.rootpath)
    if tier == "system" or not markers.isdisjoint(SYSTEM_MARKERS):
        return ("system",)
    if "extended" in markers:
        tier = "extended"
    return (tier, "system") if "any_user" in markers else (tier,)


@functools.cache
def may_contain(path: Path, tier: str, root: Path) -> bool:
    """Return whether a file can have tests of the extended or the system tier, without importing it."""
    if _find_directory_tier(path, root) == tier:
        return True
    return bool(_MARKER_PATTERNS[tier].search(path.read_text(encoding="utf-8")))


@functools.cache
def _find_directory_tier(path: Path, root: Path) -> str:
    for tier, directories in DIRECTORIES.items():
        if any(path.is_relative_to(root / directory) for directory in directories):
            return tier
    return "fast"
