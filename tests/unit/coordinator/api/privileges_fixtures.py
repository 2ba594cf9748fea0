"""The setup that `test_privileges` shares with other test modules."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace
from typing import Any

from cloudless.coordinator.api.namespaces import NamespaceHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.identity.caller import AuthenticatedCaller, set_current_caller
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import ClusterRecord, Role, SecurityContext, WorkloadRecord
from cloudless.rpc.v1 import cluster_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.unit.coordinator.api.scheduler_fixtures import build_access
from tests.unit.coordinator.leading import Cluster, leading

CONTEXT: Any = SimpleNamespace(time_remaining=lambda: 5.0)
BOUND = Caller("bob", Role.OPERATOR, ("default",))


def be(caller: Caller | None) -> None:
    set_current_caller(AuthenticatedCaller(caller, SimpleNamespace()) if caller else None)  # type: ignore[arg-type]


class Serving:
    """The handlers of one coordinator."""

    def __init__(self, cluster: Cluster) -> None:
        access = build_access(cluster)
        self.cluster = cluster
        self.workloads, self.rollouts, self.namespaces = (
            WorkloadHandlers(access),
            RolloutHandlers(access),
            NamespaceHandlers(access),
        )

    async def level(self, level: str) -> None:
        await self.cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
        await self.cluster.replica.linearize(timeout_s=1)

    async def apply(self, version: str = "v1", security: dict[str, Any] | None = None) -> SecurityContext:
        """Apply a manifest and return as whom the workload runs then."""
        manifest = write(version, security)
        await self.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=manifest), CONTEXT)
        return self.record.spec.security_context

    async def allow(self, privileged: bool) -> cluster_pb2.Namespace:
        request = cluster_pb2.SetNamespaceRequest(namespace="default", privileged=privileged)
        return (await self.namespaces.SetNamespace(request, CONTEXT)).namespace

    async def undo(self) -> None:
        await self.rollouts.UpdateRollout(pb.UpdateRolloutRequest(name="web", action="ROLLOUT_ACTION_UNDO"), CONTEXT)

    @property
    def record(self) -> WorkloadRecord:
        return self.cluster.replica.machine.workloads["default", "web"].record


def write(version: str, security: dict[str, Any] | None) -> str:
    spec = {"command": ["run", version], "securityContext": security or {}}
    return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web"}, "spec": spec})


@asynccontextmanager
async def serving(level: str) -> AsyncIterator[Serving]:
    async with leading() as cluster:
        made = Serving(cluster)
        await made.level(level)
        yield made
