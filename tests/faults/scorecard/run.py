"""`scripts/faults site`: measure the rows of the site scorecard in a sandbox, and exit with 1 if a goal is missed."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
from dataclasses import replace
from pathlib import Path

from cloudless.etcd import binary_lookup
from tests.bench.machine import machine_facts, versions
from tests.faults.hosts import root_image
from tests.faults.rig import sandbox
from tests.faults.rig.scenario import Need, Scenario
from tests.faults.rig.trial import Trial
from tests.faults.scorecard import report
from tests.faults.scorecard.measurement import Measurement
from tests.faults.scorecard.row import Row
from tests.faults.scorecard.rows import ROWS
from tests.faults.scorecard.testbed import Testbed

_SCENARIO = Scenario((), needs=(Need.HOSTS, Need.LOOP, Need.CGROUP, Need.DOCKER, Need.POSTGRESQL))
_ROWS_BY_NAME = {row.name: row for row in ROWS}


def main() -> int:
    options = _parse_options()
    if not sandbox.is_inside():
        _restart_in_sandbox()
    rows = select_rows(options.rows or list(_ROWS_BY_NAME))
    trial = Trial(_SCENARIO, Path(tempfile.mkdtemp(prefix="faults-site-")), binary_lookup.find().path)
    print(f"Starting three hosts in {trial.root}.", flush=True)
    try:
        missed = _run_rows(Testbed(trial), rows, options.json)
    finally:
        for error in trial.close():
            print(f"The cleanup failed: {error}", file=sys.stderr)
    print(f"{len(rows) - missed} of {len(rows)} rows met their goals.")
    if not missed and not options.keep:
        shutil.rmtree(trial.root)
    return int(missed > 0)


def select_rows(names: list[str]) -> list[Row]:
    """Return the named rows. A row that another row is compared with runs first, even if it is not named."""
    rows: list[Row] = []
    for row in (_ROWS_BY_NAME[name] for name in names):
        if row.shorter_than and _ROWS_BY_NAME[row.shorter_than] not in rows:
            rows.append(_ROWS_BY_NAME[row.shorter_than])
        rows.append(row)
    return rows


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/faults site",
        description="Measure how incidents affect the visitors of a site on three hosts.",
        epilog="rows:\n" + "\n".join(f"  {row.name:22} {row.description}" for row in ROWS),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="the rows to run; default: all")
    parser.add_argument("--json", type=Path, help="merge the results into this JSON file")
    parser.add_argument("--keep", action="store_true", help="keep the logs even if all goals are met")
    options = parser.parse_args()
    if unknown := [name for name in options.rows if name not in _ROWS_BY_NAME]:
        parser.error(f"there is no row named {unknown[0]}; --help lists the rows")
    return options


def _restart_in_sandbox() -> None:
    if lack := _SCENARIO.find_lack() or sandbox.lack():
        sys.exit(f"The scorecard cannot run on this machine: {lack}")
    if shutil.which("docker-registry") is None:
        sys.exit("The scorecard needs docker-registry. Run scripts/install-test-packages.")
    root_image.build()
    command = sandbox.wrap(sys.orig_argv)
    os.execvp(command[0], command)


def _run_rows(testbed: Testbed, rows: list[Row], results: Path | None) -> int:
    """Print and save each score, and return the number of rows that missed a goal."""
    environment, missed = {"machine": machine_facts(), "versions": versions()}, 0
    outages_s: dict[str, float] = {}
    print(report.HEADER, flush=True)
    for number, row in enumerate(rows, 1):
        limit_s = outages_s[row.shorter_than] if row.shorter_than else row.outage_limit_s
        measurement = Measurement(testbed, replace(row, outage_limit_s=limit_s), f"shop{number:02}")
        score = measurement.run()
        outages_s[row.name] = score.outage_s
        print(report.format_line(row, score), flush=True)
        if score.missed_goals:
            print(f"    The logs are in {measurement.shop.directory}.", flush=True)
            missed += 1
        if results:
            report.save_score(results, row.name, score, environment)
    return missed


if __name__ == "__main__":
    sys.exit(main())
