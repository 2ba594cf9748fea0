"""The setup that `test_rollouts` shares with other test modules."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from itertools import count
from types import SimpleNamespace

from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.controllers.workload_scheduler import WorkloadScheduler
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from cloudless.core import keys
from cloudless.core.model import TaskState
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.virtual_time import running
from tests.unit.coordinator.leading import CLOCK, Cluster, leading, report

TERM = 1


class Serving:
    """The handlers of one coordinator, and agents that reach the desired state immediately."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        numbers = count(1)
        leases = RecordLeases(RollingLease(cluster.store, CLOCK), RollingLease(cluster.store, CLOCK))
        ids = SimpleNamespace(new=lambda: f"id{next(numbers):06d}")
        access = StateAccess("c1", cluster.replica, cluster.committer, leases, CLOCK, ids)
        self.workloads = WorkloadHandlers(access)
        self.rollouts = RolloutHandlers(access)
        self.nodes = NodeHandlers(access, lambda node_id: None)

    async def apply(self, version: str, **spec: object) -> pb.ApplyResult:
        document = {
            "apiVersion": "cloudless/v1",
            "kind": "Workload",
            "metadata": {"name": "web"},
            "spec": {"command": ["run", version], **spec},
        }
        request = pb.ApplyWorkloadRequest(manifest=json.dumps(document))
        return (await self.workloads.ApplyWorkload(request, None)).results[0]

    async def order(self, action: str, request_id: str = "", generation: int = 0) -> pb.Workload:
        request = pb.UpdateRolloutRequest(
            options=WriteOptions(request_id=request_id),
            name="web",
            action=pb.RolloutAction.Value(f"ROLLOUT_ACTION_{action}"),
            to_generation=generation,
        )
        return (await self.rollouts.UpdateRollout(request, None)).workload

    async def look(self) -> pb.GetRolloutResponse:
        return await self.rollouts.GetRollout(pb.GetRolloutRequest(name="web"), None)

    async def obey(self) -> None:
        sequences = count(1)
        while True:
            for task in list(self.cluster.replica.machine.tasks.values()):
                done = TaskState.RUNNING if task.wanted else TaskState.STOPPED
                if not task.ended and task.state is not done:
                    seen = report(task.id, next(sequences), done, task.desired.node_id)
                    await self.cluster.put(keys.task_observed(task.id), seen)
            await CLOCK.sleep(0.05)

    async def phase(self, phase: str) -> None:
        wanted = objects_pb2.RolloutPhase.Value(f"ROLLOUT_PHASE_{phase}")
        for _ in range(200):
            if (await self.look()).rollout.phase == wanted:
                return
            await CLOCK.sleep(0.1)
        raise AssertionError(f"not {phase}: {await self.look()}")


@asynccontextmanager
async def serving() -> AsyncIterator[Serving]:
    async with leading() as cluster:
        for node_id in ("n1", "n2"):
            await cluster.add_node(node_id)
        made = Serving(cluster)
        orchestrator = WorkloadScheduler(cluster.replica, CLOCK)
        async with running(orchestrator.run(TERM, cluster.committer), made.obey()):
            yield made
