"""`scripts/faults apps`: run the example applications through incidents in a sandbox, and exit with 1 if one fails."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
import time
from pathlib import Path
from urllib.parse import urlsplit

from cloudless.etcd import binary_lookup
from tests.backup_servers import sftp_server
from tests.bench.machine import machine_facts, versions
from tests.faults.apps import image_cache, report
from tests.faults.apps.application import Application
from tests.faults.apps.progress import Progress
from tests.faults.apps.project import Project
from tests.faults.apps.quick_start import QuickStartProject, Shop
from tests.faults.apps.rows import ROWS, Row, merge_rows
from tests.faults.apps.steps import Steps
from tests.faults.apps.tcp_applications import MongoDb, Mosquitto, RabbitMq
from tests.faults.apps.web_applications import Django, Gitea, NodeRed, Synapse, WordPress
from tests.faults.hosts import root_image
from tests.faults.hosts.host import GATEWAY, HostSize
from tests.faults.rig import sandbox
from tests.faults.rig.scenario import Need, Scenario
from tests.faults.rig.trial import Trial
from tests.faults.scorecard.testbed import Testbed

_APPLICATIONS = {
    "django": Django,
    "gitea": Gitea,
    "mongodb": MongoDb,
    "mosquitto": Mosquitto,
    "node-red": NodeRed,
    "rabbitmq": RabbitMq,
    "synapse": Synapse,
    "wordpress": WordPress,
    "wordpress-folders": WordPress,
}
_SCENARIO = Scenario((), needs=(Need.HOSTS, Need.LOOP, Need.CGROUP, Need.DOCKER))
_PROGRAMS = ("docker-registry", "git", "micromamba", "restic", "sshd")
_HOST_SIZE = HostSize(disk_mib=16384, memory_mib=4096)


def main() -> int:
    options = _parse_options()
    if not sandbox.is_inside():
        _restart_in_sandbox()
    rows = [row for row in ROWS if row.name in options.rows or not options.rows]
    if options.together:
        rows = merge_rows(rows)
    passed = [_run_row(row, options) for row in rows]
    print(f"{sum(passed)} of {len(passed)} rows passed.")
    return int(not all(passed))


def _parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/faults apps",
        description="Check that the applications in examples/ keep their data. The images are rebuilt from packages.",
        epilog="rows:\n" + "\n".join(f"  {row.name:12} {row.description}" for row in ROWS),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument("rows", nargs="*", metavar="ROW", help="the rows to run; default: all")
    parser.add_argument("--json", type=Path, help="merge the results into this JSON file after each step")
    parser.add_argument("--together", action="store_true", help="let rows share a cluster: faster, but more load")
    parser.add_argument("--keep", action="store_true", help="also keep the logs of rows that pass")
    options = parser.parse_args()
    if unknown := set(options.rows) - {row.name for row in ROWS}:
        parser.error(f"there is no row named {min(unknown)}; --help lists the rows")
    return options


def _restart_in_sandbox() -> None:
    if lack := _SCENARIO.find_lack() or sandbox.lack():
        sys.exit(f"The applications cannot run on this machine: {lack}")
    if missing := [program for program in _PROGRAMS if not shutil.which(program)]:
        sys.exit(f"These programs are not in PATH: {', '.join(missing)}. See scripts/install-test-packages.")
    root_image.build()
    image_cache.build()
    command = sandbox.wrap(sys.orig_argv)
    os.execvp(command[0], command)


def _run_row(row: Row, options: argparse.Namespace) -> bool:
    trial = Trial(_SCENARIO, Path(tempfile.mkdtemp(prefix="faults-apps-")), binary_lookup.find().path)
    print(f"{row.name}: {row.description}. The logs are in {trial.root}.", flush=True)
    (trial.root / "registry").symlink_to(image_cache.REGISTRY_STORAGE)
    try:
        testbed = Testbed(trial, row.installed_release, row.host_count, _HOST_SIZE)
        testbed.cluster.set_cli_variable("DOCKER_HOST", testbed.docker_host)
        # Prefer Debian's Docker CLI, because another one in PATH may lack the buildx plugin.
        testbed.cluster.set_cli_variable("PATH", f"/usr/bin:{os.environ['PATH']}")
        with sftp_server(trial.root / "sftp", host=GATEWAY) as server:
            backup_url = f"sftp://{urlsplit(server.location).netloc}{trial.root}/sftp/repository"
            has_passed = _run_steps(row, testbed, backup_url, options.json)
    finally:
        for error in trial.close():
            print(f"The cleanup failed: {error}", file=sys.stderr)
    if has_passed and not options.keep:
        shutil.rmtree(trial.root)
    return has_passed


def _run_steps(row: Row, testbed: Testbed, backup_url: str, results: Path | None) -> bool:
    progress = Progress([_create_application(testbed, name) for name in row.examples])
    steps = Steps(testbed, progress.for_each, backup_url, os.environ.get("CLOUDLESS_FAULTS_SEED", row.name))
    environment = {"machine": machine_facts(), "versions": versions()}
    for step in row.steps:
        started_s = time.monotonic()
        progress.run_step(step, getattr(steps, step.replace("-", "_")))
        reached = {name: outcomes[step] for name, outcomes in progress.outcomes.items() if step in outcomes}
        summary = ", ".join(f"{name} {outcome}" for name, outcome in reached.items())
        print(f"  {step:12} {time.monotonic() - started_s:4.0f} s  {summary}", flush=True)
        if results:
            report.save_outcomes(results, row, progress.outcomes, environment)
        for name in (name for name, outcome in reached.items() if outcome != report.PASSED):
            _save_diagnostics(testbed, name)
        if not progress.remaining:
            break
    return len(progress.remaining) == len(row.examples)


def _create_application(testbed: Testbed, name: str) -> Application:
    if name == "shop":
        return Shop(QuickStartProject(testbed, name))
    return _APPLICATIONS[name](Project(testbed, name))


def _save_diagnostics(testbed: Testbed, project: str) -> None:
    commands = ("status", "events", "task list -o wide", "volume list", f"compose -p {project} logs --tail=100")
    results = (testbed.cluster.run("-n", project, *command.split()) for command in commands)
    text = "\n".join(result.stdout + result.stderr for result in results)
    (testbed.directory / f"{project}-diagnostics.log").write_text(text)


if __name__ == "__main__":
    sys.exit(main())
