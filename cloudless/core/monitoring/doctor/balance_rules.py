"""Report the nodes that do much more work than the others."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.monitoring.doctor.facts import ClusterFacts, NodeLoadFacts
from cloudless.core.monitoring.doctor.finding import Finding
from cloudless.core.monitoring.doctor.finding_catalog import create_finding
from cloudless.core.monitoring.problems.catalog import join_names


def check_balance(cluster: ClusterFacts) -> Iterator[Finding]:
    balance = cluster.balance
    if balance is None or not balance.commands:
        return
    # With `&&`, a failed move would leave the node cordoned.
    command = "; ".join(balance.commands)
    names = join_names(balance.overloaded_node_ids)
    yield create_finding("nodes-unbalanced", "", *map(_describe_load, balance.nodes), names=names, command=command)


def _describe_load(node: NodeLoadFacts) -> str:
    memory = f"; memory in use: {node.memory_used_percent}%" if node.memory_used_percent else ""
    return f"tasks on node {node.node_id}: {node.tasks} now, about {node.tasks_after} after the fix{memory}"
