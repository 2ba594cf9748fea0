"""The setup that `test_up` shares with other test modules."""

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1 import node_pb2, workload_pb2
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import asked, has_written, specs


def plan(coordinator, *nodes):
    """Return the specifications that a coordinator with these nodes is asked about."""
    coordinator.answer(rpc_catalog.LIST_NODES, node_pb2.ListNodesResponse(nodes=nodes))
    coordinator.answer(rpc_catalog.PLAN_WORKLOAD, workload_pb2.PlanWorkloadResponse())
    done = run(coordinator, "compose", "plan")
    assert not has_written(coordinator)
    return specs(asked(coordinator, rpc_catalog.PLAN_WORKLOAD)[-1].manifest) if done.exit_code < 2 else done.stderr
