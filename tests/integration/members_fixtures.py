"""The setup that `test_members` shares with other test modules."""

from __future__ import annotations

from cloudless.client.transport.rpc_catalog import (
    LIST_MEMBERS,
)
from cloudless.rpc.v1.cluster_pb2 import (
    ListMembersRequest,
    Member,
)
from tests.integration.cluster import COORDINATORS, LocalCluster

FIRST, SECOND, THIRD = COORDINATORS


def members(cluster: LocalCluster, *via: str) -> dict[str, Member]:
    return {member.name: member for member in cluster.call(LIST_MEMBERS, ListMembersRequest(), *via).members}
