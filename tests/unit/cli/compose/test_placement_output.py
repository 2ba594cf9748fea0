"""`compose up` and `plan` print where each service runs, and why."""

import json

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import node_pb2, objects_pb2, workload_pb2
from tests.unit.cli.compose.projects import specs, write

HOST = {"image": "x", "restart": "always", "network_mode": "host"}
REASON = "shares a node with hub, because broker and hub use the host's network"

pytestmark = pytest.mark.usefixtures("cluster")


def set_tasks(coordinator, **nodes):
    desired = {"desired": objects_pb2.DESIRED_RUNNING}
    tasks = [{"state": "RUNNING", "desired": desired | {"workload": name, "node_id": nodes[name]}} for name in nodes]
    coordinator.answer(rpc_catalog.LIST_TASKS, workload_pb2.ListTasksResponse(tasks=tasks))


def plan_starts(coordinator, **nodes):
    """Plan like a coordinator, which does not place a workload that waits for another workload."""

    def plan(request):
        starts = {
            name: [] if "after" in spec and not request.skip_waits else [{"node_id": nodes[name]}]
            for name, spec in specs(request.manifest).items()
        }
        planned = [{"name": name, "action": "created", "starts": starts[name]} for name in starts]
        return workload_pb2.PlanWorkloadResponse(workloads=planned)

    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, plan)


def test_up_prints_the_nodes_of_the_tasks(compose, coordinator):
    write({"broker": HOST, "hub": HOST, "web": {"image": "x"}})
    set_tasks(coordinator, broker="n1", hub="n1", web="n2")
    lines = compose("up", "-d").stderr.splitlines()
    assert f"broker   n1    {REASON}" in lines
    assert "web      n2    can run on any node" in lines
    assert not [line for line in lines if "different nodes" in line]
    document = json.loads(compose("up", "-d", "-o", "json").stdout)
    assert document[0]["placement"] == {"nodes": ["n1"], "reason": REASON}


def test_up_warns_about_linked_services_on_different_nodes(compose, coordinator):
    write({"broker": HOST, "hub": HOST})
    set_tasks(coordinator, broker="n1", hub="n2")
    assert "warning: these services are on different nodes (broker on n1; hub on n2)" in compose("up", "-d").stderr


def test_plan_prints_the_node_of_a_service_that_waits_for_a_dependency(compose, coordinator):
    write({"broker": HOST, "hub": HOST | {"depends_on": ["broker"]}})
    plan_starts(coordinator, broker="n3", hub="n3")
    assert f"broker   n3    {REASON}" in compose("plan", code=1).stderr.splitlines()
    document = json.loads(compose("plan", "-o", "json", code=1).stdout)
    assert [workload["placement"]["nodes"] for workload in document] == [["n3"], ["n3"]]


def test_plan_puts_the_services_that_share_a_new_volume_on_one_node(compose, coordinator):
    mounting = {"image": "x", "volumes": ["data:/data"]}
    write({"db": mounting, "backup": mounting}, volumes={"data": {}})
    plan_starts(coordinator, db="n1", backup="n2")
    assert "backup   n1    stays with volume data" in compose("plan", code=1).stderr.splitlines()


@pytest.mark.parametrize("nodes", [["n1"], ["n1", "n2"]])
def test_the_table_is_omitted_on_a_single_node(compose, coordinator, nodes):
    listed = [{"id": node, "phase": "READY", "info": {"executors": ["docker"]}} for node in nodes]
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=listed))
    write({"web": {"image": "x"}})
    plan_starts(coordinator, web="n1")
    assert ("PLACEMENT" in compose("plan", code=1).stderr) == (len(nodes) > 1)
    assert ("PLACEMENT" in compose("up", "-d").stderr) == (len(nodes) > 1)
