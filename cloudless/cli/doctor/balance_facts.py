"""Read the distribution of the work across the nodes for `cluster doctor`."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import PLAN_BALANCE
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor.facts import BalanceFacts, NodeLoadFacts
from cloudless.errors import CloudlessError
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.what_if_pb2 import PlanBalanceRequest


def gather_balance(client: Client) -> BalanceFacts | None:
    """Return None if the query fails."""
    try:
        response = client.call(PLAN_BALANCE, PlanBalanceRequest(read=ReadOptions(consistency=CONSISTENCY_STALE)))
    except CloudlessError:
        return None
    nodes = (
        NodeLoadFacts(
            node_id=node.node_id,
            tasks=node.tasks,
            tasks_after=node.tasks_after,
            memory_used_percent=node.memory_used_percent,
        )
        for node in response.nodes
    )
    return BalanceFacts(
        overloaded_node_ids=tuple(response.overloaded_node_ids), nodes=tuple(nodes), commands=tuple(response.commands)
    )
