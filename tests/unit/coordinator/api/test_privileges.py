"""What coordinators make of manifests that name no user, and of people who ask for more than they may."""

from __future__ import annotations

import pytest

from cloudless.core.model import SecurityContext
from cloudless.errors import Denied, InvalidSpec
from cloudless.rpc.v1 import cluster_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.builders import build_workload
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import BOUND, CONTEXT, be, serving, write


@virtually
async def test_a_new_workload_gets_users_of_its_own() -> None:
    async with serving("0.15") as made:
        assert (await made.apply()).run_as_non_root is True
        assert made.record.created_level == "0.15"
        generation = made.record.generation
        await made.apply()
        assert made.record.generation == generation, "applied again it changes nothing"


@virtually
async def test_a_workload_of_before_keeps_its_user_until_its_manifest_says_otherwise() -> None:
    async with serving("0.15") as made:
        await made.cluster.add_workload(build_workload())
        await made.cluster.replica.linearize(timeout_s=1)
        assert (await made.apply("v2")).run_as_non_root is None
        await made.workloads.ScaleWorkload(pb.ScaleWorkloadRequest(name="web", replicas=3), CONTEXT)
        await made.undo()
        assert made.record.spec.security_context == SecurityContext()
        be(BOUND)
        assert (await made.apply("v3", {"runAsNonRoot": True})).run_as_non_root is True
        assert (await made.apply("v4")).run_as_non_root is True
        with pytest.raises(Denied, match="runAsNonRoot: false"):
            await made.apply("v4", {"runAsNonRoot": False})


@virtually
async def test_a_user_bound_to_a_namespace_cannot_get_root_until_an_admin_allows_it() -> None:
    async with serving("0.15") as made:
        await made.apply("v1", {"runAsUser": 0})
        await made.apply("v2")
        be(BOUND)
        with pytest.raises(Denied, match=r"securityContext.runAsUser: 0 .*namespace set default --privileged"):
            await made.apply("v3", {"runAsUser": 0})
        with pytest.raises(Denied, match=r"runAsUser: 0"):
            await made.undo()
        plan = pb.PlanWorkloadRequest(manifest=write("v3", {"runAsUser": 0}))
        with pytest.raises(Denied, match=r"runAsUser: 0"):
            await made.workloads.PlanWorkload(plan, CONTEXT)
        be(None)
        assert (await made.allow(True)).settings.privileged
        be(BOUND)
        await made.undo()
        assert made.record.spec.security_context.run_as_user == 0
        be(None)
        await made.allow(False)
        be(BOUND)
        with pytest.raises(Denied):
            await made.apply("v3", {"runAsUser": 0})


@virtually
async def test_namespaces_are_those_that_something_names() -> None:
    async with serving("0.15") as made:
        assert not (await made.allow(False)).revision, "that it is already"
        await made.apply()
        await made.namespaces.SetNamespace(cluster_pb2.SetNamespaceRequest(namespace="ops", privileged=True), CONTEXT)
        answer = await made.namespaces.ListNamespaces(cluster_pb2.ListNamespacesRequest(), CONTEXT)
        found = [(each.settings.name, each.workloads, each.settings.privileged) for each in answer.namespaces]
        assert found == [("default", 1, False), ("ops", 0, True)]
        with pytest.raises(InvalidSpec):
            await made.namespaces.SetNamespace(cluster_pb2.SetNamespaceRequest(namespace="A/b"), CONTEXT)
