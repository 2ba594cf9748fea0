"""The library applies a manifest with a risk only if `accept` names its kind."""

import pytest

from cloudless.client.transport import rpc_catalog as rpc
from cloudless.errors import Conflict
from cloudless.rpc.v1 import workload_pb2 as pb

MANIFEST = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "db"}, "spec": {}}


def list_writes(coordinator):
    applies = (request for request in coordinator.requests if isinstance(request, pb.ApplyWorkloadRequest))
    return [request for request in applies if not request.dry_run]


def test_a_risk_must_be_accepted_by_its_kind(cluster, coordinator):
    risk = pb.WorkloadRisk(kind="public-database", problem="workload db would open Redis", remedy="remove `publish`")
    coordinator.answer(rpc.FIND_RISKS, pb.FindRisksResponse(risks=[risk]))
    coordinator.answer(rpc.APPLY_WORKLOAD, pb.ApplyWorkloadResponse(results=[{"name": "db", "action": "created"}]))
    assert cluster.workloads.preview(MANIFEST)[0].action == "created"
    with pytest.raises(Conflict, match="would open Redis") as refusal:
        cluster.workloads.apply(MANIFEST, accept=["database-version"])
    assert "accept=['public-database']" in refusal.value.hint
    assert list_writes(coordinator) == []

    cluster.workloads.apply(MANIFEST, accept=["public-database"])
    (write,) = list_writes(coordinator)
    assert write.accepted_risks == ["public-database"]


def test_a_check_without_risks_accepts_nothing(cluster, coordinator):
    coordinator.answer(rpc.FIND_RISKS, pb.FindRisksResponse())
    coordinator.answer(rpc.APPLY_WORKLOAD, pb.ApplyWorkloadResponse(results=[{"name": "db", "action": "created"}]))
    cluster.workloads.apply(MANIFEST)
    assert [list(write.accepted_risks) for write in list_writes(coordinator)] == [[]]


def test_a_check_that_did_not_run_accepts_nothing(cluster, coordinator):
    coordinator.answer(rpc.APPLY_WORKLOAD, pb.ApplyWorkloadResponse(results=[{"name": "db", "action": "created"}]))
    cluster.workloads.apply(MANIFEST)
    assert [list(write.accepted_risks) for write in list_writes(coordinator)] == [[]]
