"""`scripts/faults site`: measure the rows of the site scorecard in a sandbox, and exit with 1 if a goal is missed."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from dataclasses import replace
from itertools import starmap
from pathlib import Path

from cloudless.etcd import binary_lookup
from tests.bench.machine import machine_facts, versions
from tests.faults.apps import image_cache
from tests.faults.hosts import root_image
from tests.faults.hosts.host import HostSize
from tests.faults.rig import sandbox
from tests.faults.rig.scenario import Need, Scenario
from tests.faults.rig.trial import Trial
from tests.faults.scorecard import report
from tests.faults.scorecard.alerting import ordinary_work
from tests.faults.scorecard.alerting import report as alerting_report
from tests.faults.scorecard.alerting.measurement import measure_faults
from tests.faults.scorecard.alerting.row import AlertScore
from tests.faults.scorecard.alerting.rows import FAULT_ROWS
from tests.faults.scorecard.databases.rows import DATABASE_ROWS
from tests.faults.scorecard.measurement import Measurement
from tests.faults.scorecard.planned_changes import FirstProtect
from tests.faults.scorecard.program_upgrade import ProgramUpgrade, fetch_old_etcd
from tests.faults.scorecard.row import Row, Score
from tests.faults.scorecard.rows import PLANNED_ROWS, RELEASE_ROWS, ROWS
from tests.faults.scorecard.slow_routes import report as slow_routes_report
from tests.faults.scorecard.slow_routes.causes import CAUSES
from tests.faults.scorecard.slow_routes.measurement import measure_causes
from tests.faults.scorecard.step_errors import recording_errors
from tests.faults.scorecard.testbed import Testbed
from tests.faults.scorecard.visitor import SLOW_REQUEST_S, SLOW_TIMEOUT_S
from tests.integration.console_page import BROWSERS

_SCENARIO = Scenario((), needs=(Need.HOSTS, Need.LOOP, Need.CGROUP, Need.DOCKER, Need.POSTGRESQL))
_ROWS_BY_NAME = {row.name: row for row in ROWS}
_SINGLE_HOST_NAMES = [row.name for row in ROWS if row.host_count == 1]
_CAUSE_NAMES = [cause.name for cause in CAUSES]
_SLOW_ROUTES_HOST = HostSize(disk_mib=4096, memory_mib=3072)
_ALL_FAULTS, _ALL_CHANGES, _ALL_CAUSES = "alerts", "planned", "slow-routes"


def main() -> int:
    options = parse_options(sys.argv[1:])
    if not sandbox.is_inside():
        _restart_in_sandbox(options.rows)
    met = [
        is_met for release, names in group_by_cluster(options.rows) for is_met in _run_cluster(release, names, options)
    ]
    print(f"{sum(met)} of {len(met)} rows met their goals.")
    return int(not all(met))


def group_by_cluster(names: list[str]) -> list[tuple[str, list[str]]]:
    """Return the release to install and the rows to run for each cluster. The release "" is this checkout."""
    releases = {row.name: row.installed_release for row in ROWS if row.installed_release} | dict.fromkeys(
        DATABASE_ROWS, ""
    )
    single_host = [name for name in names if name in _SINGLE_HOST_NAMES]
    causes = [name for name in _CAUSE_NAMES if name in names]
    shared = [name for name in names if name not in (*releases, *single_host, *causes)]
    separate = [(releases[name], [name]) for name in names if name in releases]
    return [("", group) for group in (shared, single_host, causes) if group] + separate


def select_rows(names: list[str]) -> list[Row]:
    """Return the named shop rows. A row that another row is compared with runs first, even if it is not named."""
    rows: list[Row] = []
    for row in (_ROWS_BY_NAME[name] for name in names if name in _ROWS_BY_NAME):
        if row.shorter_than and _ROWS_BY_NAME[row.shorter_than] not in rows:
            rows.append(_ROWS_BY_NAME[row.shorter_than])
        rows.append(row)
    return rows


def parse_options(arguments: list[str]) -> argparse.Namespace:
    choices = report.DESCRIPTIONS | {_ALL_FAULTS: f"The rows from {FAULT_ROWS[0].name} to {FAULT_ROWS[-1].name}"}
    choices[_ALL_CHANGES] = f"The rows from {PLANNED_ROWS[0].name} to {PLANNED_ROWS[-1].name}"
    choices[_ALL_CAUSES] = f"The rows from {CAUSES[0].name} to {CAUSES[-1].name}"
    parser = argparse.ArgumentParser(
        prog="scripts/faults site",
        description="Measure how incidents affect the visitors of a site.",
        epilog="rows:\n" + "\n".join(f"  {name:22} {description}" for name, description in choices.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="the rows to run; default: all")
    parser.add_argument(
        "--hosts", type=int, choices=(1, 3), default=3, help="default: %(default)s; one host runs only the release rows"
    )
    parser.add_argument(
        "--slow-requests",
        action="store_true",
        help=f"in the release rows that allow no failed request, add requests that take {SLOW_REQUEST_S} s, "
        f"and use a timeout of {SLOW_TIMEOUT_S:g} s",
    )
    parser.add_argument("--release", default="", help="measure an earlier release, such as 0.12.0, for comparison")
    parser.add_argument("--json", type=Path, help="merge the results into this JSON file")
    parser.add_argument("--keep", action="store_true", help="keep the logs even if all goals are met")
    parser.add_argument(
        "--work-minutes",
        type=float,
        default=ordinary_work.DEFAULT_MINUTES,
        metavar="N",
        help=f"the duration of {ordinary_work.NAME}; default: %(default)s",
    )
    options = parser.parse_args(arguments)
    if unknown := [name for name in options.rows if name not in choices]:
        parser.error(f"there is no row named {unknown[0]}; --help lists the rows")
    if options.hosts == 1:
        supported = [row.name for row in RELEASE_ROWS] + _SINGLE_HOST_NAMES
        if unsupported := [name for name in options.rows if name not in supported]:
            parser.error(f"the row {unsupported[0]} needs three hosts; omit --hosts")
        options.rows = options.rows or supported
    options.rows = options.rows or list(report.DESCRIPTIONS)
    if _ALL_FAULTS in options.rows:
        options.rows += [row.name for row in FAULT_ROWS]
    if _ALL_CHANGES in options.rows:
        options.rows += [row.name for row in PLANNED_ROWS]
    if _ALL_CAUSES in options.rows:
        options.rows = [name for name in options.rows if name != _ALL_CAUSES] + _CAUSE_NAMES
    return options


def _restart_in_sandbox(names: list[str]) -> None:
    if lack := _SCENARIO.find_lack() or sandbox.lack():
        sys.exit(f"The scorecard cannot run on this machine: {lack}")
    programs = [("docker-registry",), ("knotd",), ("tcpdump",)]
    if alerting_report.DESCRIPTIONS.keys() & names:
        programs += [("restic",), ("sshd",), ("nft",), BROWSERS]
    if any(isinstance(row.incident, FirstProtect) for row in select_rows(names)):
        programs += [("restic",), ("sshd",)]
    for alternatives in programs:
        if not any(map(shutil.which, alternatives)):
            sys.exit(f"The scorecard needs {alternatives[0]}. Run scripts/install-test-packages.")
    root_image.build()
    if DATABASE_ROWS.keys() & names:
        image_cache.build()
    if any(isinstance(row.incident, ProgramUpgrade) for row in select_rows(names)):
        fetch_old_etcd()
    command = sandbox.wrap(sys.orig_argv)
    os.execvp(command[0], command)


def _run_cluster(release: str, names: list[str], options: argparse.Namespace) -> list[bool]:
    trial = Trial(_SCENARIO, Path(tempfile.mkdtemp(prefix="faults-site-")), binary_lookup.find().path)
    print(f"Starting the cluster in {trial.root}.", flush=True)
    try:
        if row := DATABASE_ROWS.get(names[0]):
            (trial.root / "registry").symlink_to(image_cache.REGISTRY_STORAGE)
            testbed = Testbed(trial, "", row.host_count, row.host_size)
        elif names[0] in _CAUSE_NAMES:
            testbed = Testbed(trial, "", 1, _SLOW_ROUTES_HOST)
        else:
            host_count = 1 if names[0] in _SINGLE_HOST_NAMES else options.hosts
            testbed = Testbed(trial, release or options.release, host_count)
        if options.release and not release:
            testbed.cluster.cli("network", "set", "--encryption", "on")
        met = _run_rows(testbed, names, options)
    finally:
        for error in trial.close():
            print(f"The cleanup failed: {error}", file=sys.stderr)
    if all(met) and not options.keep:
        shutil.rmtree(trial.root)
    else:
        print(f"The logs are in {trial.root}.")
    return met


def _run_rows(testbed: Testbed, names: list[str], options: argparse.Namespace) -> list[bool]:
    """Save each score when its row finishes, and return whether each row met its goals."""
    environment, met = {"machine": machine_facts(), "versions": versions(), "hosts": len(testbed.addresses)}, []
    for name, score in _measure_rows(testbed, names, options):
        met.append(not score.missed_goals)
        if options.json:
            report.save_score(options.json, name, score, environment)
    return met


def _measure_rows(
    testbed: Testbed, names: list[str], options: argparse.Namespace
) -> Iterator[tuple[str, report.AnyScore]]:
    """The alerting rows run first, because they would count the late all-clear of a host outage as unexpected."""
    for index, (name, score) in enumerate(_measure_alerting(testbed, names, options.work_minutes)):
        if index == 0:
            print(alerting_report.HEADER)
        print(alerting_report.format_line(name, score), flush=True)
        yield name, score
    if rows := select_rows(names):
        yield from _measure_shops(testbed, rows, has_slow_requests=options.slow_requests)
    for name in DATABASE_ROWS.keys() & names:
        yield name, _measure_database(testbed, name)
    if causes := [cause for cause in CAUSES if cause.name in names]:
        slowdowns = dict(measure_causes(testbed, causes))
        print(slow_routes_report.HEADER, *starmap(slow_routes_report.format_line, slowdowns.items()), sep="\n")
        yield from slowdowns.items()


def _measure_database(testbed: Testbed, name: str) -> Score:
    score = Score()
    with recording_errors("incident", testbed.directory, score.missed_goals):
        DATABASE_ROWS[name].measure(testbed, score)
    print(name, *score.missed_goals, *score.notes, sep="\n    ", flush=True)
    (testbed.directory / "backups.json").write_text(testbed.cluster.run("backup", "status", "-o", "json").stdout)
    return score


def _measure_alerting(testbed: Testbed, names: list[str], work_minutes: float) -> Iterator[tuple[str, AlertScore]]:
    if rows := [row for row in FAULT_ROWS if row.name in names]:
        yield from measure_faults(testbed, rows)
    if ordinary_work.NAME in names:
        yield ordinary_work.NAME, ordinary_work.OrdinaryWork(testbed, work_minutes).run()


def _measure_shops(testbed: Testbed, rows: list[Row], *, has_slow_requests: bool) -> Iterator[tuple[str, Score]]:
    testbed.images.prepare_shop()
    outages_s: dict[str, float] = {}
    print(report.HEADER, flush=True)
    for number, row in enumerate(rows, 1):
        limit_s = outages_s[row.shorter_than] if row.shorter_than else row.outage_limit_s
        measurement = Measurement(testbed, replace(row, outage_limit_s=limit_s), f"shop{number:02}")
        if has_slow_requests and row in RELEASE_ROWS and not row.outage_limit_s:
            measurement.shop.visitor.add_slow_requests()
        score = measurement.run()
        outages_s[row.name] = score.outage_s
        print(report.format_line(row, score), flush=True)
        if score.missed_goals:
            print(f"    The logs are in {measurement.shop.directory}.", flush=True)
        yield row.name, score


if __name__ == "__main__":
    sys.exit(main())
