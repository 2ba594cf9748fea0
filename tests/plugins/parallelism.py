"""Match the number of parallel tests to the number of cores.

`--numprocesses auto` starts one worker per core. Only those workers run tests with a cluster, so there is never more
than one cluster per core. System tests spend much of their time waiting, so they get an additional worker for every two
cores, which runs only tests without a cluster.
"""

from __future__ import annotations

import os

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadGroupScheduling
from xdist.workermanage import WorkerController

from tests.plugins.tiers import selected_tier

CLUSTER_DIRECTORIES = ("tests/cluster/", "tests/integration/", "tests/smoke/")
MAX_CORES = 8
"""Every worker collects all tests, so more workers would use much memory and save little time."""


def count_cores() -> int:
    return min(len(os.sched_getaffinity(0)), MAX_CORES)


def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    cores = count_cores()
    return cores if selected_tier(config) == "fast" else cores + cores // 2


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
    """Assigns groups of tests in order, but assigns no cluster tests to the additional workers."""

    def _assign_work_unit(self, node: WorkerController) -> None:
        if node not in self.nodes[: count_cores()]:
            group = next((group for group, tests in self.workqueue.items() if not _has_cluster(tests)), None)
            if group is None:
                node.shutdown()
                return
            self.workqueue.move_to_end(group, last=False)
        super()._assign_work_unit(node)


def _has_cluster(test_ids: dict[str, bool]) -> bool:
    return any(test_id.startswith(CLUSTER_DIRECTORIES) for test_id in test_ids)
