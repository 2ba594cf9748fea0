"""After a failure, print the command that repeats each failed file."""

from __future__ import annotations

import shlex

import pytest

from tests.plugins.tiers import selected_tier


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    reports = [*terminalreporter.stats.get("failed", ()), *terminalreporter.stats.get("error", ())]
    paths = sorted({report.nodeid.partition("::")[0] for report in reports if ".py" in report.nodeid})
    if not paths:
        return
    tier = selected_tier(config)
    options = [] if tier == "all" else [f"--tier={tier}"]
    if config.getoption("strict_skips", False):
        options.append("--strict-skips")
    if "slow" in config.option.markexpr and "not slow" not in config.option.markexpr:
        options += ["-m", config.option.markexpr]
    terminalreporter.section("commands that repeat the failed files")
    for path in paths:
        terminalreporter.line(shlex.join(["scripts/test", *options, path]))
