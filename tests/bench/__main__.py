"""`scripts/bench`: measure cloudless and its baselines in one run on this machine.

Sections are modules of `tests.bench.sections` with `measure(bench) -> list[Figure]`. The result is JSON; with
`--write-docs` it becomes tests/results/bench.json and what `tests.bench.docs` makes of that.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib
import json
import signal
import sys
import time
import traceback
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from tests.architecture.tree import ROOT
from tests.bench.bench import QUICK, Bench, Lacking
from tests.bench.docs import RESULT, page_of, report_of
from tests.bench.figures import SCHEMA
from tests.bench.headlines import write_readme
from tests.bench.machine import machine_facts, versions
from tests.bench.results import Result, merge, section_name
from tests.bench.table import table_of

SECTIONS = {
    "deploy": "time to deploy a code change, compared with Docker Compose; needs root and Docker",
    "remote": "everyday commands on a server 50 ms away, compared with Docker Compose over SSH; needs root and Docker",
    "first_deploy": "time to deploy a new image, compared with `docker save` over SSH; needs root, Docker and sshd",
    "restore_points": "time that a restore point adds to a release, also with 5 GB; needs root, Docker and PostgreSQL",
    "peers": "comparison with Docker Swarm on the same three Docker engines; needs root and Docker",
    "starts": "time to start 100 containers, compared with release 0.8.0; needs root, Docker and the git history",
    "memory": "memory use of an idle coordinator and an idle agent",
    "idle": "CPU use of an agent with 40 idle services, compared with 0.14; needs root, Docker and the git history",
    "growth": "resource use and response times with 200 simulated nodes and 5,000 tasks",
    "scheduler": "time for one scheduling decision on 5,000 nodes",
    "services": "200 services with 1,000 endpoints, compared with plain nftables and plain Caddy; needs root and wrk",
    "proxy": "HTTPS requests per second, compared with releases 0.13 and 0.14; needs root, wrk and the git history",
    "flood": "a signed-in visitor and long polls while 200 clients flood a slow application; needs Caddy",
    "encryption": "throughput between nodes, compared with a plain WireGuard tunnel; needs root and iperf3",
    "reactions": "how quickly an agent fails over and enforces stopAfter",
    "detection": "how soon a cluster reacts to a stopped leader, a dead node and a dead task",
    "engine": "an agent's other work while Docker hangs; needs root and Docker",
    "console": "how soon the web console loads its home page and shows a failed leader; needs Chromium",
    "backup": "backup and restore of 1 GB and 5 GB, compared with plain restic; needs root and restic",
    "volumes": "standby copies and pgbench on a protected volume; needs root, Btrfs and PostgreSQL",
    "hosts": "`protect` and idle volumes compared with release 0.13, and a slow host with Docker Compose; needs root",
}
STEPS = {
    "hosts": ("protect", "volumes", "projects", "restart", "streaming"),
    "peers": ("one", "many", "list", "failover"),
}
"""The steps that can be measured and stored separately."""
PAGE = ROOT / "tests/results/performance.md"
REPORT = ROOT / "tests/results/benchmarks.md"


def main() -> int:
    # Ended from outside, a section still takes down what it started.
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(143))
    options = _parse()
    if options.redraw:
        _write_docs(json.loads(RESULT.read_text(encoding="utf-8")))
        return 0
    result = _measure_all(options)
    if options.quick:
        print("a quick run only checks that the benchmark works; do not compare its results", file=sys.stderr)
    failed = [name for name, section in result["sections"].items() if "failed" in section]
    print(f"failed sections: {', '.join(failed)}" if failed else "all sections completed", file=sys.stderr)
    return 1 if failed else 0


def _measure_all(options: argparse.Namespace) -> Result:
    """Measure the sections. The results are saved after each section, so an interrupted run keeps them."""
    environment = {"machine": machine_facts(), "versions": versions()}
    result: Result = {"schema": SCHEMA, "date": _now(), "quick": options.quick, **environment, "sections": {}}
    with asyncio.Runner() as runner:  # All sections share one loop, because gRPC uses it after a section has ended.
        for key in options.sections or SECTIONS:
            name, _, steps = key.partition(":")
            print(f"--- {key}: {SECTIONS[name]}", file=sys.stderr)
            bench = replace(_bench(options), only=tuple(steps.split(","))) if steps else _bench(options)
            section = {"date": _now(), **environment, **_measured_or_failed(runner, name, bench)}
            result["sections"][key] = section | {"versions": section["versions"] | bench.tool_versions}
            print(f"{'' if not sys.stderr.isatty() else chr(10)}{table_of(section)}", flush=True)
            if options.json:
                _write_json(options.json, result)
            if options.write_docs:
                stored = merge(json.loads(RESULT.read_text(encoding="utf-8")), result)
                _write_json(RESULT, stored)
                _write_docs(stored)
    return result


def _now() -> str:
    return datetime.now(UTC).strftime("%Y-%m-%dT%H:%MZ")


def _measured_or_failed(runner: asyncio.Runner, name: str, bench: Bench) -> dict[str, Any]:
    """Measure a section; one that cannot be measured here must not cost the figures of the others."""
    started_s = time.monotonic()
    try:
        return runner.run(_measured(name, bench))
    except Exception as error:
        if isinstance(error, Lacking):
            print(error, file=sys.stderr)
        else:
            traceback.print_exception(error)
        cause: BaseException = error
        while isinstance(cause, BaseExceptionGroup):
            cause = cause.exceptions[0]
        said = f"{type(cause).__name__}: {cause}".splitlines()[0][:200]
        return {"took_s": round(time.monotonic() - started_s, 1), "figures": [], "failed": said}


def _write_json(file: Path, result: dict[str, Any]) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(json.dumps(result, indent=1, ensure_ascii=False) + "\n", encoding="utf-8")


def _write_docs(result: dict[str, Any]) -> None:
    PAGE.write_text(page_of(result), encoding="utf-8")
    REPORT.write_text(report_of(result), encoding="utf-8")
    write_readme(result)


async def _measured(name: str, bench: Bench) -> dict[str, Any]:
    section = importlib.import_module(f"tests.bench.sections.{name}")
    started_s = time.monotonic()
    figures = await section.measure(bench)
    return {"took_s": round(time.monotonic() - started_s, 1), "figures": [figure.to_plain() for figure in figures]}


def _bench(options: argparse.Namespace) -> Bench:
    settings: dict[str, Any] = {**(QUICK if options.quick else {})}
    if options.repeat:
        settings["rounds"] = options.repeat
    if options.only:
        settings["only"] = tuple(options.only)
    return Bench(**settings, verbose=options.verbose, keep=options.keep)


def _parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        prog="scripts/bench",
        description="Benchmark cloudless against Docker Compose, Docker Swarm, plain Caddy and plain restic.",
        epilog="sections:\n"
        + "\n".join(f"  {name:<10} {text}" for name, text in SECTIONS.items())
        + "\n\nsteps:\n"
        + "\n".join(f"  {name}:{','.join(steps)}" for name, steps in STEPS.items()),
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    parser.add_argument(
        "sections",
        nargs="*",
        metavar="SECTION",
        help="sections to run (default: all); SECTION:STEP,STEP runs only these steps",
    )
    parser.add_argument("--json", type=Path, metavar="FILE", help="write all results to this JSON file")
    parser.add_argument("--quick", action="store_true", help="run a few short rounds to check that the benchmark works")
    parser.add_argument("--repeat", type=int, metavar="N", help="rounds of most measurements (default: 5)")
    parser.add_argument("--verbose", action="store_true", help="print the output of the commands that `deploy` runs")
    parser.add_argument("--keep", action="store_true", help="leave the hosts of `remote` running, for profiling")
    parser.add_argument(
        "--only",
        action="append",
        metavar="STEP",
        help="run only the steps with this text in their name; can be repeated",
    )
    parser.add_argument(
        "--write-docs",
        action="store_true",
        help="update the stored results of the measured sections in docs/, and regenerate the performance page",
    )
    parser.add_argument(
        "--redraw",
        action="store_true",
        help="regenerate the performance page from the stored results without measuring",
    )
    options = parser.parse_args()
    if unknown := [key for key in options.sections if section_name(key) not in SECTIONS]:
        parser.error(f"unknown section {unknown[0]!r}; choose from {', '.join(SECTIONS)}")
    if options.write_docs and (options.only or options.quick):
        parser.error("--write-docs needs complete measurements, so you cannot use --only or --quick")
    for name, _, steps in (key.partition(":") for key in options.sections):
        if steps and not set(steps.split(",")) <= set(STEPS.get(name, ())):
            parser.error(f"cannot select {steps!r}; the steps of {name} are: {', '.join(STEPS.get(name, ['none']))}")
    return options


if __name__ == "__main__":
    sys.exit(main())
