"""Answer DNS queries from this coordinator's in-memory copy of the cluster state.

Every coordinator answers queries, not only the leader. If a coordinator's state is older than the staleness limit and
another coordinator is healthy, it returns SERVFAIL so that the resolver tries the other coordinator. A stale address
might already belong to a different task. If no coordinator is healthy because the quorum is lost, names continue to
resolve, because tasks also continue to run.

A client is assumed to be on the node whose agent has the client's address, provided that exactly one node matches.
"""

from __future__ import annotations

from collections.abc import Callable

from cloudless.adapters.dns.wire_format import ZoneSettings, respond
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.keys import Kind
from cloudless.core.network.service_discovery import Question, Reply, Requester, Zone, answer
from cloudless.core.state import Applied, View
from cloudless.errors import Unavailable


class DnsResponder:
    """Answer DNS queries on a coordinator.

    `find_replica` returns None until the coordinator has a state replica. `has_fresh_peer` returns whether another
    coordinator is known to have up-to-date state.
    """

    def __init__(
        self,
        find_replica: Callable[[], Replica | None],
        domain: str,
        ttl_s: int,
        stale_max_s: float,
        has_fresh_peer: Callable[[], bool],
    ) -> None:
        self._find_replica = find_replica
        self._has_fresh_peer = has_fresh_peer
        self._stale_max_s = stale_max_s
        self._zone = Zone(domain)
        self._terms = ZoneSettings(domain, ttl_s)
        self._watched_replica: Replica | None = None
        self._node_by_address: dict[str, str] | None = None

    def respond(self, raw: bytes, client: str, datagram: bool) -> bytes | None:
        """Return the response to a DNS query, or None if the query should be ignored. `client` is the sender's IP
        address.
        """
        return respond(raw, lambda question: self._answer(question, client), self._terms, datagram=datagram)

    def _answer(self, question: Question, client: str) -> Reply:
        replica = self._find_replica()
        if replica is None or not replica.loaded.is_set():
            raise Unavailable("this coordinator has not loaded the cluster state yet")
        if replica.staleness_s > self._stale_max_s and self._has_fresh_peer():
            raise Unavailable(f"this coordinator's copy of the cluster state is {replica.staleness_s:.0f} s old")
        return answer(
            replica.machine, self._zone, question, Requester(self._find_node_by_address(replica, client), client)
        )

    def _find_node_by_address(self, replica: Replica, client: str) -> str:
        """Return the ID of the node that has the client's IP address. Return "" if no node or several nodes have that
        address.
        """
        if self._watched_replica is not replica:
            self._watched_replica = replica
            self._node_by_address = None
            replica.listen(self._on_applied)
        if self._node_by_address is None:
            self._node_by_address = _nodes_by_host(replica.machine)
        return self._node_by_address.get(client, "")

    def _on_applied(self, applied: Applied) -> None:
        if Kind.NODE_INFO in applied.kinds:
            self._node_by_address = None


def _nodes_by_host(view: View) -> dict[str, str]:
    nodes: dict[str, str] = {}
    for node_id, node in view.nodes.items():
        if node.info is None or not node.info.address:
            continue
        try:
            host = split_address(node.info.address)[0]
        except ValueError:  # the agent reported a malformed address
            continue
        nodes[host] = "" if host in nodes else node_id
    return nodes
