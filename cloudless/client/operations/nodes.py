"""List, inspect, update and remove nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import (
    GET_NODE,
    LIST_EVENTS,
    LIST_NODES,
    LIST_TASKS,
    READ_DISK_USAGE,
    READ_NODE_USAGE,
    REMOVE_NODE,
    UPDATE_NODE,
)
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1.common_pb2 import ReadOptions, WriteOptions
from cloudless.rpc.v1.node_pb2 import (
    GetNodeRequest,
    ListNodesRequest,
    Node,
    RemoveNodeRequest,
    UpdateNodeRequest,
    UpdateNodeResponse,
)

if TYPE_CHECKING:
    from cloudless.rpc.v1.objects_pb2 import EventRecord, Taint
    from cloudless.rpc.v1.usage_pb2 import ReadDiskUsageResponse, ReadNodeUsageResponse
    from cloudless.rpc.v1.workload_pb2 import Task

RECENT_EVENTS_MAX = 10


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeActivity:
    """The tasks and recent events of a node.

    `namespaces` lists the namespaces that `tasks` is limited to, if any. `events` is None if the caller's identity is
    bound to namespaces, because such an identity may not read the events of a node.
    """

    namespaces: tuple[str, ...]
    tasks: list[Task]
    events: list[EventRecord] | None


def list_nodes(
    client: Client, selector: Mapping[str, str] | None = None, *, read: ReadOptions | None = None
) -> list[Node]:
    """Return the nodes that match `selector`, whose keys are `id`, `zone`, `region`, `type`, `phase` or labels."""
    request = ListNodesRequest(read=read, selector=selector)
    return [node for page in pages(client, LIST_NODES, request) for node in page.nodes]


def get_node(client: Client, node_id: str, *, read: ReadOptions | None = None) -> Node:
    return client.call(GET_NODE, GetNodeRequest(read=read, node_id=node_id)).node


def list_node_tasks(
    client: Client, node_id: str, namespace: str = "", *, read: ReadOptions | None = None
) -> list[Task]:
    from cloudless.rpc.v1.workload_pb2 import ListTasksRequest

    request = ListTasksRequest(read=read, namespace=namespace, node_id=node_id)
    return [task for page in pages(client, LIST_TASKS, request) for task in page.tasks]


def read_node_activity(
    client: Client, node_id: str, namespace: str = "", *, read: ReadOptions | None = None
) -> NodeActivity:
    """Return the tasks and recent events of a node, as far as the caller's identity may read them."""
    from cloudless.client.identity.allowed_namespaces import list_bound_namespaces
    from cloudless.rpc.v1.event_pb2 import ListEventsRequest

    bound = list_bound_namespaces(client)
    namespaces = (namespace,) if namespace else bound
    tasks = [task for name in namespaces or ("",) for task in list_node_tasks(client, node_id, name, read=read)]
    request = ListEventsRequest(read=read, subject=f"node/{node_id}", limit=RECENT_EVENTS_MAX)
    events = None if bound else list(client.call(LIST_EVENTS, request).events)
    return NodeActivity(namespaces=namespaces, tasks=tasks, events=events)


def read_node_usage(
    client: Client, node_ids: Sequence[str] = (), *, read: ReadOptions | None = None
) -> ReadNodeUsageResponse:
    """Return the current resource usage of the given nodes, or of all nodes."""
    from cloudless.rpc.v1.usage_pb2 import ReadNodeUsageRequest

    return client.call(READ_NODE_USAGE, ReadNodeUsageRequest(read=read, node_ids=node_ids))


def read_disk_usage(
    client: Client, node_ids: Sequence[str] = (), *, read: ReadOptions | None = None
) -> ReadDiskUsageResponse:
    """Return what uses the disks of the given nodes, or of all nodes and backup targets."""
    from cloudless.rpc.v1.usage_pb2 import ReadDiskUsageRequest

    request = ReadDiskUsageRequest(read=read, node_ids=node_ids)
    return client.call(READ_DISK_USAGE, request, timeout_s=max(client.timeout_s, READ_DISK_USAGE.attempt_s))


def cordon_node(client: Client, node_id: str, *, request_id: str = "", if_revision: int = 0) -> UpdateNodeResponse:
    """Stop scheduling new tasks on a node. Its existing tasks keep running."""
    return _update_node(client, node_id, request_id, if_revision, cordoned=True)


def uncordon_node(client: Client, node_id: str, *, request_id: str = "", if_revision: int = 0) -> UpdateNodeResponse:
    """Make a node schedulable again, and cancel its drain."""
    return _update_node(client, node_id, request_id, if_revision, cordoned=False, draining=False)


def drain_node(
    client: Client, node_id: str, *, deadline_s: float = 0.0, request_id: str = "", if_revision: int = 0
) -> UpdateNodeResponse:
    """Start moving all tasks off a node. Tasks that remain after `deadline_s` are stopped; 0 means no deadline.

    `bound_tasks` in the response lists the tasks that cannot move, because their volumes are stored on the node.
    """
    return _update_node(client, node_id, request_id, if_revision, draining=True, drain_deadline_s=deadline_s)


def label_node(
    client: Client,
    node_id: str,
    to_set: Mapping[str, str],
    to_remove: Sequence[str] = (),
    *,
    request_id: str = "",
    if_revision: int = 0,
) -> UpdateNodeResponse:
    return _update_node(client, node_id, request_id, if_revision, set_labels=to_set, remove_labels=to_remove)


def taint_node(
    client: Client,
    node_id: str,
    to_set: Sequence[Taint],
    to_remove: Sequence[Taint] = (),
    *,
    request_id: str = "",
    if_revision: int = 0,
) -> UpdateNodeResponse:
    """Add and remove taints. A taint in `to_remove` that has no effect is removed for all effects."""
    return _update_node(client, node_id, request_id, if_revision, set_taints=to_set, remove_taints=to_remove)


def remove_node(client: Client, node_id: str, *, request_id: str = "", if_revision: int = 0) -> None:
    """Remove a node whose agent is stopped. Tasks whose volumes are on the node wait for it to return."""
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    client.call(REMOVE_NODE, RemoveNodeRequest(options=options, node_id=node_id))


def _update_node(client: Client, node_id: str, request_id: str, if_revision: int, **changes: Any) -> UpdateNodeResponse:
    options = WriteOptions(request_id=request_id, if_revision=if_revision)
    return client.call(UPDATE_NODE, UpdateNodeRequest(options=options, node_id=node_id, **changes))
