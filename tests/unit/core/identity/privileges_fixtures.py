"""The setup that `test_privileges` shares with other test modules."""

from __future__ import annotations

from cloudless import __version__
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
from cloudless.core.versions import level_of
from tests.harness.builders import TestCluster

CONTAINER = WorkloadSpec(executor=ExecutorKind.DOCKER, image="web")
BOUND = Caller("bob", Role.OPERATOR, ("team-a",))
UNBOUND = (Caller("ann", Role.ADMIN), Caller("ann", Role.OPERATOR))


def build_cluster(*, privileged: bool = False) -> TestCluster:
    cluster = TestCluster()
    cluster.put(keys.CLUSTER, ClusterRecord(id="c", feature_level=level_of(__version__)))
    if privileged:
        cluster.put(keys.namespace("team-a"), NamespaceRecord(name="team-a", privileged=True))
    return cluster


def record(spec: WorkloadSpec) -> WorkloadRecord:
    return WorkloadRecord(namespace="team-a", name="web", uid="u", spec=spec)


def may(cluster: TestCluster, caller: Caller, after: WorkloadSpec, before: WorkloadRecord | None = None) -> str:
    verdict = authorize_workload_change(cluster.machine, caller, before, record(after))
    return "Allowed" if isinstance(verdict, Allowed) else "Denied"
