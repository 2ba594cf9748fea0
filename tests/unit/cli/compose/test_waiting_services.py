"""`compose ps` distinguishes a service that waits for its volume from a service that has exited."""

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.core.compose_labels import PROJECT_LABEL
from cloudless.rpc.v1 import cluster_pb2, objects_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture
def coordinator():
    coordinator = FakeCoordinator()
    record = {
        "namespace": "shop",
        "name": "db",
        "uid": "u1",
        "labels": {PROJECT_LABEL: "shop"},
        "spec": {"replicas": 1},
    }
    desired = {"id": "db-a", "workload": "db", "workload_uid": "u1", "desired": objects_pb2.DESIRED_RUNNING}
    coordinator.answer(rpc_catalog.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse(workloads=[{"record": record}]))
    tasks = [{"desired": desired, "state": "FAILED"}]
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    yield coordinator
    coordinator.stop()


@pytest.mark.parametrize(("kind", "is_waiting"), [("workload-waiting", True), ("workload-failed", False)])
def test_a_service_that_waits_for_its_volume_is_listed_as_waiting(coordinator, kind, is_waiting):
    problem = {"id": f"{kind}/shop/db", "kind": kind, "severity": "critical", "workloads": ["shop/db"]}
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse(cluster_problems=[problem]))
    result = run(coordinator, "compose", "-p", "shop", "ps")
    assert ("WAITING" in result.stdout, "stopped or exited" in result.stderr) == (is_waiting, not is_waiting)


@pytest.mark.parametrize(("slots", "columns"), [([0], ["SERVICE", "CONTAINER"]), ([0, 1], ["SERVICE", "#"])])
def test_only_a_service_with_several_replicas_has_replica_numbers(coordinator, slots, columns):
    desired = {"workload": "db", "workload_uid": "u1", "desired": objects_pb2.DESIRED_RUNNING}
    tasks = [{"desired": desired | {"id": f"db-{slot}", "slot": slot}, "state": "RUNNING"} for slot in slots]
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
    coordinator.answer(rpc_catalog.GET_STATUS, cluster_pb2.GetStatusResponse())
    heading, *rows = map(str.split, run(coordinator, "compose", "-p", "shop", "ps").stdout.splitlines())
    assert (heading[:2], "EXIT" in heading) == (columns, False)
    assert [row[1] for row in rows] == (["1", "2"] if len(slots) > 1 else ["db-0"])
