"""Match the number of parallel tests to the number of cores.

`--numprocesses auto` starts one worker per core. Only those workers run tests with a cluster, so there is never more
than one cluster per core. Tests spend much of their time waiting, so there is an additional worker for every two
cores, which runs only tests without a cluster.
"""

from __future__ import annotations

import os

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadGroupScheduling
from xdist.workermanage import WorkerController

CLUSTER_DIRECTORIES = ("tests/cluster/", "tests/integration/", "tests/smoke/")
LONGEST_GROUPS = (
    "tests/integration/test_kept_data.py",
    "tests/integration/test_compose_commands.py",
    "shared cluster",
    "tests/integration/test_tls.py",
)
"""These groups start first, so that no worker is still busy with one of them when the others have finished."""
MAX_CORES = 8
"""Every worker collects all tests, so more workers would use much memory and save little time."""


def count_cores() -> int:
    return min(len(os.sched_getaffinity(0)), MAX_CORES)


def pytest_xdist_auto_num_workers() -> int:
    cores = count_cores()
    return cores + cores // 2


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> ClusterLimitScheduling | None:
    return ClusterLimitScheduling(config, log) if config.getoption("dist") == "loadgroup" else None


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Send tests to the same worker if they share a file, the fixed ports of the Compose stack, or a cluster."""
    for item in items:
        fixtures = getattr(item, "fixturenames", ())
        if item.get_closest_marker("cluster"):
            group = "Compose stack"
        elif "running_cluster" in fixtures and "own_cluster" not in fixtures:
            group = "shared cluster"
        else:
            group = item.nodeid.partition("::")[0]
        item.add_marker(pytest.mark.xdist_group(group))


class ClusterLimitScheduling(LoadGroupScheduling):
    """Assigns the cluster tests first, because the additional workers cannot help with them."""

    def _assign_work_unit(self, node: WorkerController) -> None:
        may_run_cluster = node in self.nodes[: count_cores()]
        candidates = (group for group in (*LONGEST_GROUPS, *self.workqueue) if group in self.workqueue)
        group = next((group for group in candidates if _has_cluster(self.workqueue[group]) == may_run_cluster), None)
        if group is not None:
            self.workqueue.move_to_end(group, last=False)
        elif not may_run_cluster:
            node.shutdown()
            return
        super()._assign_work_unit(node)


def _has_cluster(test_ids: dict[str, bool]) -> bool:
    return next(iter(test_ids)).startswith(CLUSTER_DIRECTORIES)
