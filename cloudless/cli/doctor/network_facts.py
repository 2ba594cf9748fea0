"""Collect facts about the service network and workload ports for `cluster doctor`."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.transport.sync_client import Client
from cloudless.core.model import ExecutorKind, NodeNetwork, WorkloadRecord
from cloudless.core.model.node_condition import RUNTIME_FAILURES
from cloudless.core.monitoring.doctor.facts import NodeNetworkFacts, WorkloadPortFacts
from cloudless.core.network.kernel.host_network import LOCALHOST, is_loopback
from cloudless.errors import CloudlessError
from cloudless.ports import Credentials
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.node_pb2 import Node


def read_networks(nodes: Iterable[Node]) -> tuple[NodeNetworkFacts, ...]:
    """Return the network status of each node that is not offline."""
    return tuple(
        NodeNetworkFacts(
            id=node.id,
            host=node.info.address.rpartition(":")[0].strip("[]"),
            on_loopback=is_loopback(node.info.address),
            has_docker=_has_docker(node),
            network=from_message(node.info.network, NodeNetwork),
        )
        for node in nodes
        if node.phase != "OFFLINE"
    )


def list_workload_ports(
    serving: list[str], timeout_s: float, credentials: Credentials | None
) -> tuple[WorkloadPortFacts, ...]:
    """Return the ports of all workloads, or an empty tuple if no coordinator responds."""
    read = ReadOptions(consistency=CONSISTENCY_STALE)
    if not serving:
        return ()
    try:
        with Client(serving, timeout_s, credentials) as client:
            records = (workload.record for workload in list_workloads(client, read=read))
            return tuple(
                port
                for record in records
                if record.spec.ports
                for port in _read_ports(from_message(record, WorkloadRecord))
            )
    except CloudlessError:
        return ()


def _read_ports(workload: WorkloadRecord) -> Iterator[WorkloadPortFacts]:
    """Extract the port definitions from a workload record.

    Facts are included in the `cluster debug` archive, and the rest of a manifest may contain passwords.
    """
    published = {
        service_port.name: service_port.published
        for service_port in workload.spec.service.ports
        if service_port.published_address != LOCALHOST
    }
    for port in workload.spec.ports:
        yield WorkloadPortFacts(
            workload=f"{workload.namespace}/{workload.name}",
            name=port.name,
            protocol=port.protocol.value,
            host_port=port.host_port,
            published=published.get(port.name, 0),
            is_left_open=workload.has_open_ports,
        )


def _has_docker(node: Node) -> bool:
    """A failed engine is installed, and has its own finding."""
    has_failed = any(condition.kind in RUNTIME_FAILURES for condition in node.info.conditions)
    return has_failed or not node.info.executors or ExecutorKind.DOCKER.value in node.info.executors
