"""Match the number of parallel tests to the number of cores.

`--numprocesses auto` starts one worker per core. Only those workers run tests with a cluster, so there is never more
than one cluster per core. Tests spend much of their time waiting, so there is an additional worker for every two
cores, which runs only tests without a cluster.
"""

from __future__ import annotations

import functools
import os
from collections import Counter
from pathlib import Path

import pytest
from xdist.remote import Producer
from xdist.scheduler import LoadGroupScheduling
from xdist.workermanage import WorkerController

from tests.integration.cluster_spec import ClusterSpec, find_shared_spec
from tests.plugins.tiers import selected_tier
from tests.selection.suites import CLUSTER_DIRECTORIES, Suite, get_suite, load_durations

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
    """Send tests to the same worker if they share a suite, the fixed ports of the Compose stack, or a cluster."""
    files_by_spec: dict[ClusterSpec, dict[Path, int]] = {}
    cores = count_cores()
    for item in items:
        if item.get_closest_marker("cluster"):
            group = "Compose stack"
        elif spec := find_shared_spec(item):
            # The files take turns among one cluster per core, because a single group would keep one worker too long.
            files = files_by_spec.setdefault(spec, {})
            position = files.setdefault(item.path, len(files))
            group = f"shared cluster {list(files_by_spec).index(spec) + 1}-{position % cores + 1}"
        else:
            group = " ".join(get_suite(item)).strip()  # xdist does not accept brackets in the name of a group.
        item.add_marker(pytest.mark.xdist_group(group))


class ClusterLimitScheduling(LoadGroupScheduling):
    """Assigns the cluster tests first, because the additional workers cannot help with them.

    Long groups start before short ones, so that no worker is still busy with one when the others have finished.
    """

    @functools.cached_property
    def _longest_groups(self) -> list[str]:
        tier = selected_tier(self.config)
        recorded_s: Counter[str] = Counter()
        for recorded_tier, suites in load_durations(self.config.rootpath).items():
            if tier in (recorded_tier, "all"):
                recorded_s.update(suites)

        def estimate_s(group: str) -> float:
            release = group.partition(".py ")[2]
            paths = {test_id.partition("::")[0] for test_id in self.workqueue[group]}
            return sum(recorded_s[str(Suite(path, release))] for path in paths)

        return sorted(self.workqueue, key=estimate_s, reverse=True)

    def _assign_work_unit(self, node: WorkerController) -> None:
        may_run_cluster = node in self.nodes[: count_cores()]
        candidates = (group for group in self._longest_groups if group in self.workqueue)
        group = next((group for group in candidates if _has_cluster(self.workqueue[group]) == may_run_cluster), None)
        if group is None and may_run_cluster:
            group = next((group for group in self._longest_groups if group in self.workqueue), None)
        if group is None:
            node.shutdown()
            return
        self.workqueue.move_to_end(group, last=False)
        super()._assign_work_unit(node)


def _has_cluster(test_ids: dict[str, bool]) -> bool:
    return next(iter(test_ids)).startswith(CLUSTER_DIRECTORIES)
