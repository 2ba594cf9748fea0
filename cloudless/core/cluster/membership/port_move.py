"""Decide whether a cluster can free the common ports, and when each coordinator moves to its new ports.

Moving restarts a coordinator and its etcd member. The voters therefore move one at a time, in the order of their
names, and only while all voters are healthy. Each coordinator derives its turn from the cluster state, so the move
needs no leader and continues after any crash.

`cluster free-ports` first tests the new ports with temporary listeners, from every coordinator, every agent and the
admin's machine. The test stores nothing, so it needs no rollback. One write to the cluster record then starts the move.

Before a voter moves, the other voters test its ports again, because a firewall may have changed. The voter writes a
marker file that changes its settings, and restarts. Its etcd member starts even if the member list has the old peer
port, because a cluster of one or two voters could not update the list without that member. A learner or a joining
coordinator detects the move from the voters' responses, and joins again on its new ports.

Only the API and etcd ports are tested for reachability, and the others for conflicts. A custom port is kept. The move
cannot handle a common port that is advertised under another number, as in containers. A coordinator that is restored
from a later backup moves again. With an earlier backup, it stays on the ports of its settings.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Protocol

from cloudless.core.cluster.membership.member_status import MemberView
from cloudless.core.cluster.seeds.common_ports import UNCOMMON_PORTS, has_common_port, is_local, port_of
from cloudless.core.model import PortProtocol, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified


class CoordinatorAddresses(Protocol):
    """A coordinator's record, or the protobuf message of that record."""

    @property
    def api_address(self) -> str: ...
    @property
    def http_address(self) -> str: ...
    @property
    def metrics_address(self) -> str: ...
    @property
    def raft_address(self) -> str: ...


def list_common_ports(coordinators: Iterable[CoordinatorAddresses]) -> list[int]:
    """Return the common ports on which any of the coordinators listens."""
    addresses = (
        address
        for record in coordinators
        for address in (record.api_address, record.http_address, record.metrics_address, record.raft_address)
    )
    return sorted({port_of(address) for address in addresses if has_common_port(address)})


def list_freeable_ports(coordinators: Sequence[CoordinatorAddresses]) -> list[int]:
    """Return the ports that `cluster free-ports` would free. A development cluster keeps its ports."""
    return [] if any(is_local(record.api_address) for record in coordinators) else list_common_ports(coordinators)


def list_blockers(view: View, members: Sequence[MemberView]) -> Iterator[str]:
    """Yield the reasons why the new ports cannot be tested or used now, each with its fix."""
    for member in members:
        if not member.started or not (member.learner or (member.healthy and member.registered)):
            yield f"coordinator {member.label} is not healthy; start it, or remove it with `cloudless cluster remove`"
    for node_id, node in sorted(view.nodes.items()):
        if node.info is None:  # the agent has never connected
            continue
        if not node.reachable:
            yield f"node {node_id} is offline; start it, or remove it with `cloudless node remove {node_id}`"
    for _, workload in sorted(view.workloads.items()):
        record = workload.record
        for port in sorted(_list_node_ports(record) & set(UNCOMMON_PORTS.values())):
            yield f"workload {qualified(record.namespace, record.name)} uses port {port}; give it another port"


def find_wait_reason(own_id: str, members: Sequence[MemberView], records: Mapping[str, CoordinatorAddresses]) -> str:
    """Return why the coordinator `own_id` must not restart on its new ports yet, or "" if it is its turn."""
    voters = sorted((member for member in members if not member.learner), key=lambda member: member.name)
    if all(voter.name != own_id for voter in voters):
        return "the etcd member list is not loaded yet"
    for voter in voters:
        if not voter.healthy or voter.name not in records:
            return f"coordinator {voter.label} is not healthy"
    for voter in voters:
        has_moved = not list_common_ports([records[voter.name]]) and not any(map(has_common_port, voter.peer_urls))
        if voter.name < own_id and not has_moved:
            return f"coordinator {voter.name} moves first"
    return ""


def _list_node_ports(record: WorkloadRecord) -> set[int]:
    published = {port.name: port.published for port in record.spec.service.ports}
    tcp_ports = (port for port in record.spec.ports if port.protocol is PortProtocol.TCP)
    return {number for port in tcp_ports for number in (port.host_port, published.get(port.name)) if number}
