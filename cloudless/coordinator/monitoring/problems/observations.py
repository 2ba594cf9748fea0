"""Collect the facts about the coordinators and etcd that are not part of the cluster state."""

from __future__ import annotations

from cloudless.coordinator.cluster.etcd_maintenance.quota import QuotaMonitor
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.peers.heartbeat_connections import Peers
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.monitoring.problems.coordinator_problems import Observations


def observe_cluster(replica: Replica, members: Members, peers: Peers, quota: QuotaMonitor) -> Observations:
    leader, voters = replica.find_leader(), members.voters()
    return Observations(
        leader_id=leader.record.coordinator_id if leader else "",
        members=members.names(),
        voters=voters,
        responding=frozenset(filter(peers.linked, voters)),
        health_problems=peers.health_problems(),
        space_shortage=quota.shortage,
        etcd_errors=tuple(members.status.errors) if members.status else (),
        tasks_unplaced=peers.tasks_unplaced(),
        missing_backups=peers.missing_backups(),
        self_reported=peers.problems.list_problems(),
    )
