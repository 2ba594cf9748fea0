"""The causes of a slow route. Each makes a page take about two seconds, and is repaired when its context exits."""

from __future__ import annotations

import os
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass

from tests.faults.scorecard.alerting.project import PAGES, Project
from tests.faults.scorecard.slow_routes.site import Site, build_counting_query

QUERY_CPU_MS = 100
NEIGHBOR = "batch"
_CPU_LIMIT = 0.06
_NEIGHBOR_RESERVED_SHARE = 0.6
"""Under contention, reservations divide the CPUs. A service with the default reservation then gets 8% of one CPU."""
_COMMITS_PER_PAGE = 8
_WRITES_PER_SECOND = 8
_SLOW_PAGE, _SLOW_QUERY_S = PAGES[1], 2


@dataclass(frozen=True)
class Cause:
    name: str
    description: str
    query: str
    inject: Callable[[Site], AbstractContextManager[None]]
    verdict: str
    services: tuple[str, ...] = ()
    """The services of which the verdict must name one."""
    neighbor: str = ""
    slowest_path: str = ""
    slows_host: bool = False


@contextmanager
def limit_cpu(site: Site) -> Iterator[None]:
    site.database["cpus"] = _CPU_LIMIT
    site.compose("up", "-d")
    yield
    del site.database["cpus"]
    site.compose("up", "-d")


@contextmanager
def run_busy_neighbor(site: Site) -> Iterator[None]:
    cpus = len(os.sched_getaffinity(0))
    neighbor = Project(site.testbed, NEIGHBOR)
    neighbor.services.clear()
    neighbor.add_server("encoder").update(
        command=["sh", "-c", f"trap 'exit 0' TERM; {'yes >/dev/null & ' * 2 * cpus}wait"],
        deploy={"resources": {"reservations": {"cpus": f"{_NEIGHBOR_RESERVED_SHARE * cpus:.1f}"}}},
    )
    try:
        neighbor.compose("up", "-d")
        yield
    finally:
        neighbor.remove()


@contextmanager
def throttle_disk(site: Site) -> Iterator[None]:
    ((host, container),) = site.list_containers("db")
    device = host.run("mountpoint -d /var/lib").strip()
    scope = f"system.slice/docker-{container}*.scope"
    if host.get_path("/sys/fs/cgroup/blkio").exists():
        command = f"echo {device} {{}} | tee /sys/fs/cgroup/blkio/{scope}/blkio.throttle.write_iops_device"
        unlimited = "0"
    else:
        command = f"echo {device} wiops={{}} | tee /sys/fs/cgroup/{scope}/io.max"
        unlimited = "max"
    host.run(command.format(_WRITES_PER_SECOND))
    try:
        yield
    finally:
        host.run(command.format(unlimited))


@contextmanager
def delay_query(site: Site) -> Iterator[None]:
    site.run_sql(f"update settings set delay_s = {_SLOW_QUERY_S}")
    yield
    site.run_sql("update settings set delay_s = 0")


CAUSES = (
    Cause(
        "slow-cpu-limit",
        f"A release limits the database to {_CPU_LIMIT} CPUs",
        build_counting_query("row_count"),
        limit_cpu,
        verdict="cpu-limit",
        services=("db",),
    ),
    Cause(
        "slow-neighbor",
        "Another project uses all CPUs of the host",
        build_counting_query("row_count"),
        run_busy_neighbor,
        verdict="host-cpu",
        services=("db", "web"),
        neighbor=f"{NEIGHBOR}/encoder",
        slows_host=True,
    ),
    Cause(
        "slow-disk",
        f"The database's disk is throttled to {_WRITES_PER_SECOND} writes per second",
        "update settings set visits = visits + 1;" * _COMMITS_PER_PAGE,
        throttle_disk,
        verdict="disk",
        services=("db",),
    ),
    Cause(
        "slow-query",
        f"The query of one page in {len(PAGES)} waits for {_SLOW_QUERY_S} s",
        f"select pg_sleep(delay_s) from settings where :'path' = '{_SLOW_PAGE}'",
        delay_query,
        verdict="none",
        slowest_path=_SLOW_PAGE,
    ),
)
