"""With `--strict-skips`, fail every skipped test that `tests/allowed_skips.toml` does not list.

Without this check, a program that failed to install would silently remove its tests from CI.
"""

from __future__ import annotations

import tomllib
from collections.abc import Generator
from fnmatch import fnmatchcase

import pytest

ALLOWED_SKIPS = "tests/allowed_skips.toml"


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--strict-skips", action="store_true", help=f"fail skipped tests that are not in {ALLOWED_SKIPS}")


def pytest_configure(config: pytest.Config) -> None:
    if config.getoption("strict_skips"):
        entries = tomllib.loads((config.rootpath / ALLOWED_SKIPS).read_text(encoding="utf-8"))["skip"]
        config.pluginmanager.register(StrictSkips([(entry["test"], entry["reason"]) for entry in entries]))


class StrictSkips:
    """Turns skips into failures. `allowed` contains pairs of shell patterns for the test ID and the reason."""

    def __init__(self, allowed: list[tuple[str, str]]) -> None:
        self._allowed = allowed

    @pytest.hookimpl(wrapper=True, tryfirst=True)
    def pytest_runtest_makereport(self) -> Generator[None, pytest.TestReport, pytest.TestReport]:
        report = yield
        self._fail_unlisted_skip(report)
        return report

    @pytest.hookimpl(wrapper=True)
    def pytest_make_collect_report(self) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
        report = yield
        self._fail_unlisted_skip(report)
        return report

    def _fail_unlisted_skip(self, report: pytest.TestReport | pytest.CollectReport) -> None:
        if not report.skipped or hasattr(report, "wasxfail"):
            return
        assert isinstance(report.longrepr, tuple)
        reason = report.longrepr[2].removeprefix("Skipped: ")
        test_id = report.nodeid
        if not any(fnmatchcase(test_id, test) and fnmatchcase(reason, pattern) for test, pattern in self._allowed):
            report.outcome = "failed"
            report.longrepr = (
                f"Unexpected skip: {reason}\n"
                f"Provide what the test needs (see scripts/install-test-packages), or list the skip in {ALLOWED_SKIPS}."
            )
