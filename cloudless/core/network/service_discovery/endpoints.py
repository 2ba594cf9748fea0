"""Find the ready endpoints of a workload and sort them by preference. Clients should try the endpoints in that order.

::

    task                                            node                       endpoint
    ──────────────────────────────────────────────  ─────────────────────────  ─────────────────────────────────
    should run, reported as RUNNING and ready       reachable                  yes
    should run, reported as RUNNING and ready       unreachable or unknown     doubtful, until the node returns or
                                                                               the task is lost (`lostAfter`)
    asked to stop, not ready, or in another state   any                        no
    of an earlier workload with the same name       any                        no

A task stops being an endpoint at the store revision that requests its stop, before its process receives a signal. A
doubtful endpoint may still work, because its node may be unreachable only for the coordinators. It is therefore listed
last and marked. Clients that need plain addresses get it only if the workload has no other endpoints
(`usable_endpoints`).

Endpoints are sorted by distance: same node, same zone, same region, then all others. Zones are compared only within a
region. Each client gets a different order for endpoints at the same distance, so that clients do not all try the same
endpoint first.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from dataclasses import dataclass
from enum import IntEnum
from typing import TYPE_CHECKING

from cloudless.core.model import Port, PortProtocol, TaskState
from cloudless.core.tasks.discovered_ports import list_discovered

if TYPE_CHECKING:
    from cloudless.core.state.cluster_view import Node, Task, View


class Distance(IntEnum):
    """The distance between an endpoint and a client. REST is also used if the client's location is unknown."""

    NODE = 0
    ZONE = 1
    REGION = 2
    REST = 3


@dataclass(frozen=True, slots=True)
class Requester:
    """The client that requests endpoints.

    `node_id` is the client's node, or "" if it is unknown. `name` is used only to distinguish clients.
    """

    node_id: str = ""
    name: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class Endpoint:
    """One port of one task, ranked for a specific client.

    If the task declares no ports, `port_name` is "" and `port` is 0. `host` is the IP address or host name of the
    node's agent. `order` breaks ties between endpoints at the same distance.
    """

    namespace: str
    workload: str
    task_id: str
    node_id: str
    region: str
    zone: str
    host: str
    port_name: str
    port: int
    protocol: PortProtocol
    distance: Distance
    order: int
    doubtful: bool

    @property
    def key(self) -> tuple[str, str]:
        """The task ID and port name, which identify the endpoint."""
        return self.task_id, self.port_name

    @property
    def rank(self) -> tuple[bool, int, int, str, str]:
        """The sort key that orders endpoints by node reachability and then by distance. Lower values are preferred."""
        return self.doubtful, self.distance, self.order, self.task_id, self.port_name


def find_endpoints(
    view: View, namespace: str, workload: str, requester: Requester, task_id: str | None = None
) -> tuple[Endpoint, ...]:
    """Return the endpoints of a workload or task, sorted by preference.

    A workload that does not exist or is being deleted has no endpoints.
    """
    entry = view.workloads.get((namespace, workload))
    if entry is None or entry.record.deleted_at_ms > 0:
        return ()
    client_node = view.nodes.get(requester.node_id)
    ids = view.tasks_of(namespace, workload)
    if task_id is not None:
        ids = {task_id} if task_id in ids else ()
    endpoints = [
        endpoint
        for id in ids
        if (task := view.tasks[id]).desired.workload_uid == entry.record.uid and is_serving(task)
        for endpoint in _endpoints_of(view, task, requester, client_node)
    ]
    return tuple(sorted(endpoints, key=lambda endpoint: endpoint.rank))


def usable_endpoints(endpoints: tuple[Endpoint, ...]) -> tuple[Endpoint, ...]:
    """Filter out the endpoints on unreachable nodes. If all of the nodes are unreachable, return all endpoints.

    Use this for clients that cannot recognize doubtful endpoints themselves.
    """
    return tuple(endpoint for endpoint in endpoints if not endpoint.doubtful) or endpoints


def is_serving(task: Task) -> bool:
    """Return whether a task can serve traffic. The task must be active and reported as running and ready."""
    observed, is_replica = task.observed, task.active and not task.desired.run
    return is_replica and observed is not None and observed.state is TaskState.RUNNING and observed.ready


def _endpoints_of(view: View, task: Task, requester: Requester, client_node: Node | None) -> Iterator[Endpoint]:
    observed = task.observed
    assert observed is not None
    if not observed.host:
        return
    node = view.nodes.get(task.desired.node_id)
    info = node.info if node is not None else None
    order = int.from_bytes(hashlib.blake2b(f"{requester.name}/{task.id}".encode(), digest_size=4).digest())
    for port in _ports_of(task):
        yield Endpoint(
            namespace=task.desired.namespace,
            workload=task.desired.workload,
            task_id=task.id,
            node_id=task.desired.node_id,
            region=info.region if info else "",
            zone=info.zone if info else "",
            host=observed.host,
            port_name=port.name,
            port=observed.ports.get(port.name, 0),
            protocol=port.protocol,
            distance=_distance(client_node, node),
            order=order,
            doubtful=node is None or not node.reachable,
        )


def _ports_of(task: Task) -> Iterator[Port]:
    """Yield each of a task's ports that has been assigned a port number. Each of these ports becomes an endpoint. For a
    task without ports, yield a single unnamed port.
    """
    observed = task.observed
    assert observed is not None
    ports = (*task.desired.spec.ports, *list_discovered(observed.ports))
    if not ports:
        yield Port(name="")
    for port in ports:
        if observed.ports.get(port.name):
            yield port


def _distance(client_node: Node | None, task_node: Node | None) -> Distance:
    if client_node is None or task_node is None or client_node.info is None or task_node.info is None:
        return Distance.REST
    if client_node.id == task_node.id:
        return Distance.NODE
    if client_node.info.region != task_node.info.region:
        return Distance.REST
    same_zone = bool(client_node.info.zone) and client_node.info.zone == task_node.info.zone
    return Distance.ZONE if same_zone else Distance.REGION
