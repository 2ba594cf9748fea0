"""The doctor names a task whose `hostPort` cloudless needs on the task's node."""

from dataclasses import replace

from cloudless.cli.doctor.port_conflicts import find_port_conflicts
from cloudless.client.transport import rpc_catalog
from cloudless.core.model import Port
from cloudless.core.monitoring.doctor.facts import ClusterFacts, CoordinatorFacts, MemberFacts, WorkloadPortFacts
from cloudless.core.monitoring.doctor.network_rules import check_port_conflicts
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import cluster_pb2, node_pb2, objects_pb2, workload_pb2
from tests.unit.agent.probes_fixtures import build_task
from tests.unit.cli.scripted_coordinator import FakeCoordinator


def test_tasks_that_block_a_stopped_coordinator_or_a_proxy_are_named():
    ports = (Port(name="api", host_port=8080), Port(name="http", host_port=80))
    desired = (
        replace(build_task(f"t{n}", ports=ports), namespace="team", workload="web", node_id=f"h{n}") for n in (2, 3, 4)
    )
    tasks = [workload_pb2.Task(desired=to_message(task, objects_pb2.TaskDesired)) for task in desired]
    nodes = [node_pb2.Node(id=f"h{n}", info={"id": f"h{n}", "address": f"10.0.0.{n}:8090"}) for n in (1, 2, 3, 4)]
    nodes[2].info.network.proxy_fault = "port 80 is in use"
    status = cluster_pb2.GetStatusResponse(coordinators=[{"record": {"id": "c1", "api_address": "10.0.0.1:8080"}}])
    stopped = MemberFacts(id=2, name="c2", peer_urls=("https://10.0.0.2:3000",))
    coordinator = FakeCoordinator()
    try:
        coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))
        cluster = ClusterFacts(
            coordinators=(CoordinatorFacts(address=coordinator.address, health="degraded", members=(stopped,)),),
            workload_ports=(WorkloadPortFacts(workload="team/web", name="api", host_port=8080),),
        )
        conflicts = find_port_conflicts(cluster, [status], nodes, 30.0, None)
    finally:
        coordinator.stop()
    assert [finding.says for finding in check_port_conflicts(ClusterFacts(port_conflicts=conflicts))] == [
        "task t2 of workload team/web uses host port 8080 on node h2, "
        "but cloudless needs that port (the API port of coordinator c2)",
        "task t3 of workload team/web uses host port 80 on node h3, "
        "but cloudless needs that port (a port of the proxy on h3)",
    ]
