"""Collect diagnostic data from the coordinators for `cluster doctor`.

Each coordinator has its own timeout, and a missing response is recorded as a fact instead of raising an error. All
given addresses are queried concurrently, followed by any addresses discovered in the responses. The first query
(InspectCoordinator) works without a cluster. Further queries are sent only to coordinators that belong to a cluster, so
that an unhealthy cluster can also be inspected quickly.
"""

from __future__ import annotations

import socket
import time
from collections.abc import Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any, TypeVar
from urllib.parse import urlsplit

from cloudless.cli.doctor.certificates import gather_certificates
from cloudless.cli.doctor.network_facts import list_workload_ports, read_networks
from cloudless.cli.doctor.port_conflicts import find_port_conflicts
from cloudless.cli.doctor.problem_facts import count_omitted_problems, is_list_complete, read_problems
from cloudless.cli.doctor.volume_facts import gather_volumes
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.cluster.state_comparison import compare_digests
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.transport.connection_diagnosis import diagnose_unreachable
from cloudless.client.transport.failover import NoCoordinatorReachable
from cloudless.client.transport.rpc_catalog import (
    INSPECT_COORDINATOR,
    LIST_EVENTS,
)
from cloudless.client.transport.sync_client import Client
from cloudless.core.monitoring.doctor import ClusterFacts, CoordinatorFacts, DiskFacts, MemberFacts, StoreFacts
from cloudless.core.tasks.node_feature_warnings import find_memory_limit_problem
from cloudless.errors import CloudlessError, Denied, Unauthenticated, Unavailable
from cloudless.etcd.version_policy import Version, assess_version
from cloudless.ports import Credentials
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.event_pb2 import ListEventsRequest
from cloudless.rpc.v1.maintenance_pb2 import InspectCoordinatorRequest, InspectCoordinatorResponse
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.objects_pb2 import EventRecord

T = TypeVar("T")
V = TypeVar("V")

QUERY_TIMEOUT_S = 3.0
CONNECT_TIMEOUT_S = 1.0
CONCURRENT_QUERIES_MAX = 16
EVENTS_WITHIN_S = 600.0
EVENTS_MAX = 1_000
ELECTED = "LeaderElected"
NODE_TAKEN = "NodeTaken"
UNAVAILABLE_PHASES = ("OFFLINE", "ENROLLING")


def gather_cluster(
    addresses: Iterable[str], timeout_s: float, credentials: Credentials | None = None, *, named: bool = True
) -> ClusterFacts:
    """Collect diagnostic data from all coordinators. The query starts with `addresses` and continues with the other
    coordinators that they report.

    An unhealthy coordinator never causes an exception. `named` means that the user specified the addresses, so an
    unresponsive address should be reported.
    """
    query_timeout_s = min(QUERY_TIMEOUT_S, timeout_s)
    unique_addresses = dict.fromkeys(addresses)
    responses = map_concurrently(
        lambda address: query_coordinator(address, query_timeout_s, credentials), unique_addresses
    )
    facts = {address: replace(coordinator, listed=named) for address, (coordinator, _) in responses.items()}
    statuses = [status for _, status in responses.values() if status]
    discovered = _discover_addresses(facts, statuses)
    responses = map_concurrently(lambda address: query_coordinator(address, query_timeout_s, credentials), discovered)
    facts |= {
        address: replace(coordinator, id=coordinator.id or discovered[address])
        for address, (coordinator, _) in responses.items()
    }
    statuses += [status for _, status in responses.values() if status]
    coordinators = _deduplicate(facts.values())
    coordinators = _add_state_digests(coordinators, query_timeout_s, credentials)
    events = _list_recent_events(coordinators, query_timeout_s, credentials)
    nodes = _list_nodes(coordinators, query_timeout_s, credentials)
    serving = [coordinator.address for coordinator in coordinators if coordinator.health]
    shortfalls = ((node.id, find_memory_limit_problem(node.info.unable)) for node in nodes)
    is_complete = is_list_complete(coordinators, statuses)
    cluster = ClusterFacts(
        coordinators=_add_member_health(_add_member_reachability(coordinators), query_timeout_s, credentials),
        problems=read_problems(statuses),
        problems_omitted=count_omitted_problems(statuses),
        problems_complete=is_complete,
        today=datetime.now(UTC).date(),
        elections=-1 if events is None else _count_elections(events, coordinators),
        elections_within_s=EVENTS_WITHIN_S,
        certificates=() if is_complete else gather_certificates(coordinators, query_timeout_s, credentials),
        namesakes=_find_duplicate_nodes(events or ()),
        nodes_unlimited=tuple((node_id, reason) for node_id, reason in shortfalls if reason),
        agents=tuple((node.id, node.info.version) for node in nodes),
        nodes_away=tuple((node.id, node.phase) for node in nodes if node.phase in UNAVAILABLE_PHASES),
        networks=read_networks(nodes),
        volumes=gather_volumes(serving, query_timeout_s, credentials),
        workload_ports=list_workload_ports(serving, query_timeout_s, credentials),
    )
    return replace(cluster, port_conflicts=find_port_conflicts(cluster, statuses, nodes, query_timeout_s, credentials))


def map_concurrently(call: Callable[[T], V], arguments: Iterable[T]) -> dict[T, V]:
    """Run `call` concurrently for each argument, and return the results keyed by argument in the original order."""
    items = list(arguments)
    with ThreadPoolExecutor(CONCURRENT_QUERIES_MAX) as pool:
        return dict(zip(items, pool.map(call, items), strict=True))


def query_coordinator(
    address: str, timeout_s: float, credentials: Credentials | None = None
) -> tuple[CoordinatorFacts, GetStatusResponse | None]:
    """Query one coordinator for diagnostic data. Return its facts and, if available, the cluster status."""
    facts, status = CoordinatorFacts(address=address), None
    with Client((address,), timeout_s, credentials) as client:
        started_s = time.time()
        try:
            inspected = client.call(INSPECT_COORDINATOR, InspectCoordinatorRequest())
        except CloudlessError as call_error:
            error = (
                diagnose_unreachable(call_error, credentials)
                if isinstance(call_error, NoCoordinatorReachable)
                else call_error
            )
            if isinstance(error, Denied | Unauthenticated):
                return replace(facts, error=error.message, denied=True), None
            if isinstance(error, Unavailable):
                return replace(facts, error=error.message, foreign=_is_foreign(address, call_error)), None
        else:
            facts = _with_inspected(facts, inspected, started_s, time.time())
            if facts.waiting_for:
                return facts, None
        try:
            status = get_status(client)
        except CloudlessError as error:
            if facts.id:
                return facts, None
            return replace(facts, error=error.message, foreign=not error.retryable), None
    return _with_status(facts, status), status


def _is_foreign(address: str, error: CloudlessError) -> bool:
    """Return whether a server other than a coordinator is listening at `address`.

    A server that times out may still be a coordinator, so it does not count.
    """
    return type(error) in (Unavailable, NoCoordinatorReachable) and can_connect(address)


def can_connect(address: str, timeout_s: float = CONNECT_TIMEOUT_S) -> bool:
    """Return whether a TCP connection to `host:port` succeeds."""
    host, _, port = address.rpartition(":")
    try:
        socket.create_connection((host.strip("[]"), int(port)), timeout_s).close()
    except (OSError, ValueError):
        return False
    return True


def _with_inspected(
    facts: CoordinatorFacts, reported: InspectCoordinatorResponse, started_s: float, ended_s: float
) -> CoordinatorFacts:
    result = _check_etcd_version(reported.etcd_version)
    return replace(
        facts,
        id=reported.coordinator_id,
        version=reported.version,
        etcd_version=reported.etcd_version,
        etcd_verdict=result[0],
        etcd_reason=result[1],
        phase=reported.phase,
        waiting_for=reported.waiting_for,
        linked=tuple(reported.linked),
        ailments=tuple(sorted(reported.ailments.items())),
        members=tuple(_to_member_facts(member) for member in reported.members),
        store=to_store_facts(reported.store) if reported.HasField("store") else None,
        store_error=reported.store_error,
        disk=_to_disk_facts(reported.disk) if reported.HasField("disk") else None,
        profile=reported.profile,
        clock_offset_s=reported.wall_ms / 1000 - (started_s + ended_s) / 2,
        clock_uncertainty_s=(ended_s - started_s) / 2,
        etcd_phase=reported.etcd_phase,
        etcd_restarts=reported.etcd_restarts,
        etcd_last_exit=reported.etcd_last_exit,
        etcd_last_words=reported.etcd_last_words,
        quota_hours_left=reported.quota_hours_left,
        refuses_writes=reported.refuses_writes,
        hygiene=reported.hygiene,
        open_files_max=reported.open_files_max,
        set_aside=tuple(sorted(reported.set_aside.items())),
        self_restarts=reported.self_restarts,
        self_restart_reason=reported.self_restart_reason,
    )


def _check_etcd_version(version: str) -> tuple[str, str]:
    try:
        result = assess_version(Version.parse(version))
    except ValueError:
        return "", ""
    return result.verdict.value, result.reason


def _to_member_facts(reported: Any) -> MemberFacts:
    return MemberFacts(
        id=reported.id,
        name=reported.name,
        peer_urls=tuple(reported.peer_urls),
        learner=reported.learner,
        started=reported.started,
        raft_leader=reported.raft_leader,
    )


def to_store_facts(reported: Any) -> StoreFacts:
    return StoreFacts(
        member_id=reported.member_id,
        cluster_id=reported.cluster_id,
        version=reported.version,
        size_bytes=reported.size_bytes,
        in_use_bytes=reported.in_use_bytes,
        quota_bytes=reported.quota_bytes,
        leader_id=reported.leader_id,
        raft_term=reported.raft_term,
        raft_index=reported.raft_index,
        applied_index=reported.applied_index,
        learner=reported.learner,
        alarms=tuple(reported.alarms),
    )


def _to_disk_facts(reported: Any) -> DiskFacts:
    return DiskFacts(
        free_bytes=reported.free_bytes,
        total_bytes=reported.total_bytes,
        free_inodes=reported.free_inodes,
        total_inodes=reported.total_inodes,
        fsync_p50_ms=reported.fsync_p50_ms,
        fsync_p99_ms=reported.fsync_p99_ms,
    )


def _with_status(facts: CoordinatorFacts, status: GetStatusResponse) -> CoordinatorFacts:
    header = status.header
    return replace(
        facts,
        id=facts.id or header.coordinator_id,
        version=facts.version or status.version,
        feature_level=status.feature_level,
        etcd_version=facts.etcd_version or status.etcd_version,
        health=status.health,
        staleness_s=header.staleness_s,
        leader_id=header.leader_id,
        term=header.term,
        cluster_id=header.cluster_id,
        etcd_cluster_id=status.etcd_cluster_id or (facts.store.cluster_id if facts.store else 0),
        revision=header.revision,
        known=tuple(sorted(coordinator.record.id for coordinator in status.coordinators)),
        quarantine=tuple(sorted(status.quarantine.items())),
        nodes_total=status.nodes_total,
        nodes_ready=status.nodes_ready,
        nodes_cordoned=status.nodes_cordoned,
        workloads_total=status.workloads_total,
    )


def _discover_addresses(facts: dict[str, CoordinatorFacts], statuses: list[GetStatusResponse]) -> dict[str, str]:
    """Find the addresses of coordinators that have not been queried yet. Return a mapping from address to coordinator
    ID.
    """
    answered = {coordinator.id for coordinator in facts.values() if coordinator.id}
    reported = {record.api_address: record.id for status in statuses for record in _list_records(status)}
    for address in facts.keys() & reported.keys():
        if not facts[address].id:
            facts[address] = replace(facts[address], id=reported[address])
    return {
        address: id
        for address, id in sorted(reported.items())
        if address and id not in answered and address not in facts
    }


def _list_records(status: GetStatusResponse) -> list[Any]:
    return [coordinator.record for coordinator in status.coordinators]


def _deduplicate(facts: Iterable[CoordinatorFacts]) -> tuple[CoordinatorFacts, ...]:
    """Keep only one diagnostic result per coordinator.

    The first entry is kept, unless it has an error and the coordinator responded at another address.
    """
    unique: dict[str, CoordinatorFacts] = {}
    for coordinator in facts:
        key = coordinator.id or coordinator.address
        if key not in unique or (unique[key].error and not coordinator.error):
            unique[key] = coordinator
    return tuple(unique.values())


def _add_state_digests(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> tuple[CoordinatorFacts, ...]:
    """Add a checksum of each coordinator's copy of the cluster state to the diagnostic data. All digests are computed
    at the same revision.
    """
    addresses = tuple(coordinator.address for coordinator in coordinators if coordinator.health)
    if len(addresses) < 2:
        return coordinators
    compared = compare_digests(addresses, timeout_s, credentials=credentials)
    return tuple(
        replace(coordinator, digest=observation.digest, digest_revision=observation.revision)
        if (observation := compared.seen.get(coordinator.address)) and observation.digest
        else coordinator
        for coordinator in coordinators
    )


def _list_recent_events(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> list[EventRecord] | None:
    """Fetch the cluster events of the last few minutes. Return None if no coordinator responds."""
    serving = [coordinator.address for coordinator in coordinators if coordinator.health]
    if not serving:
        return None
    request = ListEventsRequest(read=ReadOptions(consistency=CONSISTENCY_STALE), limit=EVENTS_MAX)
    since_ms = (time.time() - EVENTS_WITHIN_S) * 1000
    try:
        with Client(serving, timeout_s, credentials) as client:
            events = client.call(LIST_EVENTS, request).events
    except CloudlessError:
        return None
    return [event for event in events if event.at_ms >= since_ms]


def _count_elections(events: Iterable[EventRecord], coordinators: Iterable[CoordinatorFacts]) -> int:
    """Count the leader elections in `events`. An election is not counted if the previous leader has since left the
    cluster.
    """
    elected = sorted((event.at_ms, event.subject.partition("/")[2]) for event in events if event.kind == ELECTED)
    member_names = {member.name for coordinator in coordinators for member in coordinator.members}
    leaders = [id for _, id in elected]
    return sum(not member_names or before in member_names for before in (*leaders[:1], *leaders[:-1]))


def _find_duplicate_nodes(events: Iterable[EventRecord]) -> tuple[tuple[str, str], ...]:
    """Return the node IDs that more than one agent tried to use. Each ID is paired with the message of its latest
    event.
    """
    duplicates = sorted((event.at_ms, event.subject, event.message) for event in events if event.kind == NODE_TAKEN)
    return tuple(sorted({subject.partition("/")[2]: message for _, subject, message in duplicates}.items()))


def _list_nodes(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> list[Node]:
    """Return all nodes, or an empty list if no coordinator responds."""
    serving = [coordinator.address for coordinator in coordinators if coordinator.health]
    if not serving:
        return []
    try:
        with Client(serving, timeout_s, credentials) as client:
            return list_nodes(client, read=ReadOptions(consistency=CONSISTENCY_STALE))
    except CloudlessError:
        return []


def _add_member_reachability(coordinators: tuple[CoordinatorFacts, ...]) -> tuple[CoordinatorFacts, ...]:
    """Test whether the etcd members of unresponsive coordinators are reachable at their Raft addresses.

    The other members are not probed, because a firewall may block their Raft ports for this host.
    """
    responding_ids = {coordinator.id for coordinator in coordinators if not coordinator.error}
    urls = {
        url
        for coordinator in coordinators
        for member in coordinator.members
        if member.name not in responding_ids
        for url in member.peer_urls
    }
    reached = map_concurrently(lambda url: can_connect(urlsplit(url).netloc), sorted(urls))
    return tuple(
        replace(coordinator, members=tuple(_with_probe_result(member, reached) for member in coordinator.members))
        for coordinator in coordinators
    )


def _add_member_health(
    coordinators: tuple[CoordinatorFacts, ...], timeout_s: float, credentials: Credentials | None
) -> tuple[CoordinatorFacts, ...]:
    """Add the health of each etcd member to the diagnostic data. This is done only if the cluster has learners. The
    status comes from the member list.

    A standby learner does not serve requests, so it cannot report its own health.
    """
    serving = [coordinator.address for coordinator in coordinators if coordinator.health]
    if not serving or not any(member.learner for coordinator in coordinators for member in coordinator.members):
        return coordinators
    try:
        with Client(serving, timeout_s, credentials) as client:
            listed = list_members(client).members
    except CloudlessError:
        return coordinators
    health = {member.id: member.health for member in listed}
    return tuple(
        replace(
            coordinator,
            members=tuple(replace(member, health=health.get(member.id, "")) for member in coordinator.members),
        )
        for coordinator in coordinators
    )


def _with_probe_result(member: MemberFacts, reached: dict[str, bool]) -> MemberFacts:
    results = [reached[url] for url in member.peer_urls if url in reached]
    return replace(member, answers=any(results)) if results else member
