"""What the status says of the cluster's health: it counts the work that people have asked for, too."""

from __future__ import annotations

from dataclasses import replace
from types import SimpleNamespace

from cloudless.coordinator.api.cluster.status import ClusterHandlers as ClusterCalls
from cloudless.coordinator.monitoring.problems.monitor import ProblemMonitor
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, LeaderRecord, TaskState
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN
from cloudless.rpc.v1 import cluster_pb2 as pb
from tests.harness.builders import build_workload
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.cluster_fixtures import MEMBERS, PEERS, QUOTA
from tests.unit.coordinator.api.scheduler_fixtures import CONTEXT, build_access
from tests.unit.coordinator.leading import CLOCK, leading, report


@virtually
async def test_a_cluster_whose_tasks_only_crash_is_not_called_healthy() -> None:
    async with leading() as cluster:
        problems = ProblemMonitor(cluster.replica, CLOCK)
        calls = ClusterCalls(build_access(cluster), SimpleNamespace(), MEMBERS, PEERS, CLOCK, "1.0.0", QUOTA, problems)  # type: ignore[arg-type]

        async def ask() -> pb.GetStatusResponse:
            await cluster.replica.linearize(timeout_s=1)
            return await calls.GetStatus(pb.GetStatusRequest(), CONTEXT)

        await cluster.put(keys.election(1), LeaderRecord(coordinator_id="c1"))
        await cluster.add_node("n1")
        await cluster.add_workload(build_workload(replicas=1))
        await cluster.add_task("t1", "n1")
        await cluster.put(keys.task_observed("t1"), report("t1", 1))
        assert (await ask()).health == "ok"
        for is_drill in (True, False):
            await cluster.put(keys.CLUSTER, ClusterRecord(id="c", drill=is_drill))
            assert (await ask()).drill == is_drill
        crashing = replace(report("t1", 2, TaskState.BACKOFF), restarts=RESTARTS_MIN, exit_code=1)
        await cluster.put(keys.task_observed("t1"), crashing)
        said = await ask()
        assert said.health == "degraded"
        assert list(said.problems) == ["default/web keeps failing: exit code 1"]
        assert len(said.task_problems) == 1
        assert set(said.task_problems) <= set(said.problems)
