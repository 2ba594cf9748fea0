"""The setup that `test_privileges` shares with other test modules."""

from __future__ import annotations

from cloudless.core import keys
from cloudless.core.identity.authorization import Allowed, Caller
from cloudless.core.identity.privileges import authorize_workload_change
from cloudless.core.model import (
    ClusterRecord,
    ExecutorKind,
    NamespaceRecord,
    Role,
    WorkloadRecord,
    WorkloadSpec,
)
from tests.harness.builders import TestCluster

CONTAINER = WorkloadSpec(executor=ExecutorKind.DOCKER, image="web")
BOUND = Caller("bob", Role.OPERATOR, ("team-a",))
UNBOUND = (Caller("ann", Role.ADMIN), Caller("ann", Role.OPERATOR))


def build_cluster(level: str = "0.2", *, privileged: bool = False) -> TestCluster:
    cluster = TestCluster()
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level))
    if privileged:
        cluster.put(keys.namespace("team-a"), NamespaceRecord(name="team-a", privileged=True))
    return cluster


def record(spec: WorkloadSpec, created_level: str = "0.2") -> WorkloadRecord:
    return WorkloadRecord(namespace="team-a", name="web", uid="u", spec=spec, created_level=created_level)


def may(cluster: TestCluster, caller: Caller, after: WorkloadSpec, before: WorkloadRecord | None = None) -> str:
    created = before.created_level if before else "0.2"
    verdict = authorize_workload_change(cluster.machine, caller, before, record(after, created))
    return "Allowed" if isinstance(verdict, Allowed) else "Denied"
