"""Cluster-wide scheduler settings that operators control."""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model.unknown_fields import Record

COST_LABEL = "cloudless.io/cost"
"""The node label that contains the cost of the node. The number can use any unit that is the same for all nodes."""
NETWORK_PENALTY_LABEL = "cloudless.io/network-penalty"
"""The node label that rates the node's network connection, from 0 (best) to 1 (worst)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class SchedulerRecord(Record):
    """The weights that the scheduler uses to choose between eligible nodes.

    Each weight is between 0 and 1000, and 0 disables the criterion. Each criterion gives a node a penalty between 0 and
    1, and the scheduler selects the node with the lowest weighted sum. A poorly chosen weight can place tasks on less
    suitable nodes, but never on ineligible nodes.

    pack         prefers the node that is fullest after placement, which keeps large blocks of capacity free
    balance      prefers the node that is least loaded after placement; pack and balance cannot both be above 0
    affinity     applies the preferred affinity and anti-affinity terms, each with its own weight
    locality     prefers a zone, or otherwise a region, in which the workload already has tasks
    reliability  prefers nodes that have been continuously reachable
    cost         prefers nodes whose `cloudless.io/cost` label is low relative to the highest cost in the cluster
    network      prefers nodes whose `cloudless.io/network-penalty` label is low

    A new cluster stores a record with `balance` instead of `pack`.

    `preemption` allows evicting lower-priority tasks for a task that does not fit on any node.

    `rebalance_after_s` is how long the nodes must be stable before rebalancing starts, and 0 disables rebalancing.
    Rebalancing moves tasks one at a time to nodes that run significantly fewer tasks of the same workload. If the value
    is too low, tasks move after every brief node outage.
    """

    pack: int = 50
    balance: int = 0
    affinity: int = 100
    locality: int = 0
    reliability: int = 50
    cost: int = 50
    network: int = 50
    preemption: bool = False
    rebalance_after_s: int = 0
    updated_at_ms: int = 0
