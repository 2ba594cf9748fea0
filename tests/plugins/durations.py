"""With `--record-durations`, write the time of each suite to `tests/durations.json`.

The time includes the fixtures. A file keeps its previous records if one of its tests failed. `scripts/test` adds
`--strict-skips`, so that a missing program or privilege does not cause a record that is too short.
"""

from __future__ import annotations

from collections import defaultdict

import pytest

from tests.plugins.tiers import list_tiers, selected_tier
from tests.selection.suites import DURATIONS_FILE, get_suite, load_durations, save_durations

PROPERTY = "records"
"""The user property that passes a test's tiers and suite from its worker to the main process."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--record-durations", action="store_true", help=f"update {DURATIONS_FILE} with this run's times")


def pytest_configure(config: pytest.Config) -> None:
    if not config.getoption("record_durations"):
        return
    arguments = config.invocation_params.args
    if any("::" in argument or argument.startswith(("-k", "-m", "--deselect", "--lf")) for argument in arguments):
        raise pytest.UsageError(
            "--record-durations measures whole files. Select them by their paths, without test names, -k or -m."
        )
    config.pluginmanager.register(DurationRecorder(config))


class DurationRecorder:
    """Its keys are pairs of a tier and the name of a suite."""

    def __init__(self, config: pytest.Config) -> None:
        self._config = config
        self._seconds: dict[tuple[str, str], float] = defaultdict(float)
        self._passed: set[tuple[str, str]] = set()
        self._failed_paths: set[str] = set()
        self._recorded: list[tuple[str, str]] = []

    def pytest_collection_modifyitems(self, items: list[pytest.Item]) -> None:
        selected = selected_tier(self._config)
        for item in items:
            keys = [(tier, str(get_suite(item))) for tier in list_tiers(item) if selected in (tier, "all")]
            item.user_properties.append((PROPERTY, keys))

    def pytest_runtest_logreport(self, report: pytest.TestReport) -> None:
        if report.failed:
            self._failed_paths.add(report.nodeid.partition("::")[0])
        # The report of a crashed worker has no properties.
        for tier, suite in dict(report.user_properties).get(PROPERTY, ()):
            self._seconds[tier, suite] += report.duration
            if report.passed and report.when == "call":
                self._passed.add((tier, suite))

    def pytest_sessionfinish(self, session: pytest.Session, exitstatus: int) -> None:
        is_complete = exitstatus in (pytest.ExitCode.OK, pytest.ExitCode.TESTS_FAILED) and not session.shouldfail
        if hasattr(self._config, "workerinput") or not is_complete:
            return
        root = self._config.rootpath
        durations = {
            tier: {suite: seconds for suite, seconds in suites.items() if (root / suite.partition("[")[0]).exists()}
            for tier, suites in load_durations(root).items()
        }
        self._recorded = [key for key in self._passed if key[1].partition("[")[0] not in self._failed_paths]
        for tier, suite in self._recorded:
            durations.setdefault(tier, {})[suite] = round(self._seconds[tier, suite], 1)
        save_durations(root, durations)

    def pytest_terminal_summary(self, terminalreporter: pytest.TerminalReporter) -> None:
        terminalreporter.line(f"Suites recorded in {DURATIONS_FILE}: {len(self._recorded)}")
