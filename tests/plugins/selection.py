"""Run a subset of the system tests with `--budget`, `--changed` or `--shard`, and report what was selected and why.

The tests of the other tiers are never left out.
"""

from __future__ import annotations

import argparse
import re
from collections import Counter
from collections.abc import Collection
from pathlib import Path

import pytest
from xdist.workermanage import WorkerController

from tests.integration.earlier_release import COMMITS
from tests.plugins.tiers import keep_items, list_tiers, selected_tier
from tests.selection.budget import Selection, select_within_budget
from tests.selection.history import HistoryError, find_main_branch, list_changed_paths, read_commits
from tests.selection.parts import split_into_parts
from tests.selection.subjects import load_subject_map
from tests.selection.suites import Suite, get_suite, load_durations

LATEST_RELEASE = list(COMMITS)[-1]
REPORT = pytest.StashKey[list[str]]()
REPORT_OUTPUT = "selection"


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("selection of system tests")
    group.addoption("--budget", action="store_true", help="run the system tests of a normal CI run")
    group.addoption(
        "--changed",
        nargs="?",
        const="",
        metavar="BASE",
        help="run the system tests that the changes since this commit affect (default: the main branch)",
    )
    group.addoption(
        "--shard", type=_parse_shard, metavar="K/N", help="run one of N equally long shards of the system tests"
    )


def _parse_shard(text: str) -> tuple[int, int]:
    match = re.fullmatch(r"(\d+)/(\d+)", text)
    if match is None or not 1 <= int(match[1]) <= int(match[2]):
        raise argparse.ArgumentTypeError(f"{text!r} is not a shard. Write K/N with K from 1 to N, such as 1/2.")
    return int(match[1]), int(match[2])


def pytest_configure(config: pytest.Config) -> None:
    """Report bad options before the workers start."""
    options = config.option
    if options.budget + (options.changed is not None) + (options.shard is not None) > 1:
        raise pytest.UsageError("Use only one of --budget, --changed and --shard.")
    if _is_requested(config) and selected_tier(config) not in ("system", "all"):
        raise pytest.UsageError("--budget, --changed and --shard select system tests. Add --system or --all.")
    if options.budget:
        _check_history(config.rootpath)
    elif options.changed is not None:
        _check_changes(config.rootpath, _get_base(config))


def _check_history(root: Path) -> None:
    try:
        read_commits(root)
    except HistoryError as error:
        raise pytest.UsageError(f"--budget needs the git history, but cannot read it: {error}") from error


def _check_changes(root: Path, base: str) -> None:
    hint = "Name the commit before your changes, such as --changed HEAD~3."
    try:
        paths = list_changed_paths(root, base)
    except HistoryError as error:
        raise pytest.UsageError(f"Cannot compare the files with {base}: {error}. {hint}") from error
    if not paths:
        raise pytest.UsageError(f"No file has changed since {base}. {hint}")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if not _is_requested(config):
        return
    is_system_run = selected_tier(config) == "system"
    optional = {item: get_suite(item) for item in items if is_system_run or list_tiers(item) == ("system",)}
    test_counts = Counter(optional.values())
    selection = _select(config, sorted(test_counts))
    keep_items(config, items, [item for item in items if item not in optional or optional[item] in selection.reasons])
    config.stash[REPORT] = _describe(selection, test_counts)
    if config.option.changed is not None:
        config.stash[REPORT].insert(0, f"These tests cover the changes since {_get_base(config)}.")
    if config.option.budget and list_changed_paths(config.rootpath, "HEAD"):
        config.stash[REPORT].append("This selection ignores your uncommitted changes. --changed includes them.")
    if hasattr(config, "workeroutput"):
        config.workeroutput[REPORT_OUTPUT] = config.stash[REPORT]


@pytest.hookimpl(optionalhook=True)
def pytest_testnodedown(node: WorkerController) -> None:
    """Only the workers collect tests. All of them make the same selection."""
    if report := getattr(node, "workeroutput", {}).get(REPORT_OUTPUT):
        node.config.stash[REPORT] = report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if REPORT in config.stash:
        terminalreporter.section("selected system tests")
        for line in config.stash[REPORT]:
            terminalreporter.line(line)


def _is_requested(config: pytest.Config) -> bool:
    return config.option.budget or config.option.changed is not None or config.option.shard is not None


def _get_base(config: pytest.Config) -> str:
    return config.option.changed or find_main_branch(config.rootpath)


def _select(config: pytest.Config, suites: Collection[Suite]) -> Selection:
    root = config.rootpath
    durations = load_durations(root)
    if config.option.budget:
        return select_within_budget(suites, load_subject_map(root, LATEST_RELEASE), read_commits(root), durations)
    selection = Selection(durations.get("system", {}))
    if config.option.shard:
        number, count = config.option.shard
        part = split_into_parts(suites, selection.recorded, count)[number - 1]
        selection.add(sorted(part), f"shard {number} of {count}")
    else:
        _add_changed(selection, suites, root, _get_base(config))
    return selection


def _add_changed(selection: Selection, suites: Collection[Suite], root: Path, base: str) -> None:
    for impact in load_subject_map(root, LATEST_RELEASE).list_impacts(list_changed_paths(root, base), suites):
        selection.add(impact.suites, impact.reason)
    selection.add((suite for suite in suites if str(suite) not in selection.recorded), "no recorded duration")


def _describe(selection: Selection, test_counts: Counter[Suite]) -> list[str]:
    lines = []
    for reason in dict.fromkeys(selection.reasons.values()):
        lines.append(reason)
        lines += [f"  {suite}" for suite, selected_for in selection.reasons.items() if selected_for == reason]

    def summarize(suites: Collection[Suite]) -> str:
        tests = sum(test_counts[suite] for suite in suites)
        minutes = selection.estimate_s(suites) / 60
        return f"{tests} tests in {len(suites)} suites, about {minutes:.1f} minutes on two cores"

    lines.append(f"Selected: {summarize(selection.reasons)}.")
    lines.append(f"Left out: {summarize(test_counts.keys() - selection.reasons.keys())}.")
    if omitted := selection.affected - selection.reasons.keys():
        commit = selection.oldest_commit[:9]
        lines.append(f"The budget ended at commit {commit}, which also affects {summarize(omitted)}.")
        lines.append(f"To test that commit and all later ones: scripts/test --system --changed {commit}^")
    return lines
