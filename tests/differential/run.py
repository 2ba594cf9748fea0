"""`scripts/differential`: run the cases with Docker Compose and on a cluster, and report the differences."""

from __future__ import annotations

import argparse
import os
import shutil
import sys
import tempfile
import textwrap
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from contextlib import ExitStack, contextmanager
from pathlib import Path

from cloudless.adapters.caddy.binary_lookup import find_caddy
from cloudless.etcd.binary_lookup import SearchOptions, find
from tests import docker_engine
from tests.differential.case_files import Case, select_cases
from tests.differential.comparison import Comparison
from tests.differential.hosts import Hosts
from tests.differential.platforms import NODES, build_cloudless_platform, build_docker_platform
from tests.differential.projects import group_cases
from tests.faults.rig import sandbox
from tests.faults.site.hosting import give_caddy
from tests.integration.cluster import LocalCluster
from tests.integration.trusted import Trusted

CONCURRENT_PROJECTS = 4
_TEST_TOOLS = "/opt/cloudless-test-tools/bin"


def find_lack() -> str:
    """Return the reason why this machine cannot run the differential test, or "" if it can."""
    missing = [
        program for program in ("docker-compose", "docker-registry", "dnsmasq", "nft") if shutil.which(program) is None
    ]
    hint = f"needs {', '.join(missing)}; run scripts/install-test-packages" if missing else ""
    return docker_engine.find_lack() or hint or sandbox.lack()


def main(arguments: Sequence[str]) -> int:
    parser = _build_parser()
    options = parser.parse_args(arguments)
    try:
        cases = select_cases(options.selectors)
    except ValueError as error:
        parser.error(str(error))
    if not sandbox.is_inside():
        os.environ["PATH"] = f"{_TEST_TOOLS}:{os.environ['PATH']}"
        if lack := find_lack():
            parser.error(f"the differential test {lack}")
        find_caddy()  # The sandbox cannot download it.
        command = sandbox.wrap([sys.executable, "-m", __spec__.name, *arguments])
        os.execvp(command[0], command)  # If this process is killed, everything in the sandbox is killed too.
    directory = Path(tempfile.mkdtemp(prefix="differential-"))
    with _start_platforms(directory, with_control=options.control, patience_s=options.patience) as comparison:
        failed = _check_cases(comparison, cases)
    if failed:
        print(f"FAILED: {', '.join(failed)}\nThe projects and the logs are in {directory}.")
        return 1
    shutil.rmtree(directory)
    print(f"All {len(cases)} cases passed.")
    return 0


def _build_parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="scripts/differential", description="Compare what containers observe in Docker Compose and in cloudless."
    )
    parser.add_argument("selectors", nargs="*", metavar="SUBJECT[/CASE]", help="the cases to run (default: all)")
    parser.add_argument(
        "--no-control", dest="control", action="store_false", help="do not check that each key has an effect in Docker"
    )
    parser.add_argument(
        "--patience", type=float, default=30, metavar="SECONDS", help="how long to repeat a failing probe (default: 30)"
    )
    return parser


@contextmanager
def _start_platforms(directory: Path, *, with_control: bool, patience_s: float) -> Iterator[Comparison]:
    hosts = Hosts(directory)
    names = (*NODES, "docker", *(["control"] if with_control else []))
    with ThreadPoolExecutor(len(names)) as pool, ExitStack() as cleanup:
        cleanup.callback(lambda: list(pool.map(hosts.discard_engine, hosts.engines)))
        for name in names:
            hosts.add_docker_host(name)
        list(pool.map(hosts.start_engine, names))
        cluster = _declare_cluster(hosts, directory)
        cleanup.callback(cluster.close)
        cluster.start(*cluster.processes)
        cluster.wait_ready()
        yield Comparison(
            docker=build_docker_platform(hosts, directory, "docker"),
            cloudless=build_cloudless_platform(hosts, directory, cluster),
            control=build_docker_platform(hosts, directory, "control") if with_control else None,
            patience_s=patience_s,
        )


def _declare_cluster(hosts: Hosts, directory: Path) -> LocalCluster:
    cluster = LocalCluster(directory, find(SearchOptions()).path, hosts, Trusted(directory))
    cluster.add_coordinators(["coordinator-1"])
    cluster.found_together()
    for node in NODES:
        cluster.add_agent(node, cpu_cores=8)
        settings = {"DOCKER_HOST": hosts.engines[node].host, "DOCKER_ENABLED": "true", "MEMORY_MB": "8192"}
        cluster.processes[node].settings |= settings
    give_caddy(cluster, find_caddy())
    return cluster


def _check_cases(comparison: Comparison, cases: Sequence[Case]) -> list[str]:
    """Print the result of each case, and return the names of the cases that failed."""
    failed, started_s = [], time.monotonic()
    with ThreadPoolExecutor(CONCURRENT_PROJECTS) as pool:
        for check in as_completed([pool.submit(comparison.check_project, project) for project in group_cases(cases)]):
            for name, failures in check.result().items():
                print(f"{time.monotonic() - started_s:4.0f} s  {'FAILED' if failures else 'passed'}  {name}")
                print("".join(textwrap.indent(f"{failure}\n", "    ") for failure in failures), end="", flush=True)
                failed += [name] if failures else []
    return failed


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
