"""Find tasks whose `hostPort` conflicts with a port that cloudless itself uses."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence

from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.transport.sync_client import Client
from cloudless.core.model import CoordinatorRecord, NodeInfo, PortProtocol, TaskDesired
from cloudless.core.monitoring.doctor.facts import ClusterFacts, PortConflictFacts
from cloudless.core.network.external_access.system_ports import (
    NeededPort,
    list_agent_ports,
    list_coordinator_ports,
    list_proxy_ports,
)
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.node_pb2 import Node


def find_port_conflicts(
    cluster: ClusterFacts,
    statuses: Iterable[GetStatusResponse],
    nodes: Sequence[Node],
    timeout_s: float,
    credentials: Credentials | None,
) -> tuple[PortConflictFacts, ...]:
    """Return the host port conflicts, or an empty tuple if the tasks cannot be listed."""
    if not any(port.host_port for port in cluster.workload_ports):
        return ()
    needed = [port for port in _list_reserved_ports(cluster, statuses, nodes) if port.is_certain]
    numbers = {port.number for port in needed}
    workloads = sorted({port.workload for port in cluster.workload_ports if port.host_port in numbers})
    serving = [coordinator.address for coordinator in cluster.coordinators if coordinator.health]
    try:
        with Client(serving, timeout_s, credentials) as client:
            tasks = [task for workload in workloads for task in _list_tasks(client, workload)]
    except CloudlessError:
        return ()
    return tuple(conflict for task in tasks for conflict in _list_conflicts(task, needed))


def _list_reserved_ports(
    cluster: ClusterFacts, statuses: Iterable[GetStatusResponse], nodes: Sequence[Node]
) -> Iterator[NeededPort]:
    infos = {node.id: from_message(node.info, NodeInfo) for node in nodes}
    records = (coordinator.record for status in statuses for coordinator in status.coordinators)
    running = {record.id: from_message(record, CoordinatorRecord) for record in records}
    stopped = {
        member.name: CoordinatorRecord(id=member.name, raft_address=next(iter(member.peer_urls), ""))
        for coordinator in cluster.coordinators
        for member in coordinator.members
        if member.name and member.name not in running
    }
    yield from list_coordinator_ports(list(running.values()), stopped.values(), infos)
    yield from list_agent_ports(infos)
    yield from list_proxy_ports({node_id: info for node_id, info in infos.items() if _should_run_proxy(info)})


def _should_run_proxy(info: NodeInfo) -> bool:
    network = info.network
    return network is not None and bool(network.http_port or network.https_port or network.proxy_fault)


def _list_tasks(client: Client, workload: str) -> Iterator[TaskDesired]:
    namespace, _, name = workload.partition("/")
    for task in list_tasks(client, namespace, name, read=ReadOptions(consistency=CONSISTENCY_STALE)):
        yield from_message(task.desired, TaskDesired)


def _list_conflicts(task: TaskDesired, needed: Sequence[NeededPort]) -> Iterator[PortConflictFacts]:
    on_node = {port.number: port.purpose for port in reversed(needed) if task.node_id in port.node_ids}
    for port in task.spec.ports:
        if port.protocol is PortProtocol.TCP and port.host_port in on_node:
            yield PortConflictFacts(
                task_id=task.id,
                workload=f"{task.namespace}/{task.workload}",
                node_id=task.node_id,
                number=port.host_port,
                purpose=on_node[port.host_port],
            )
