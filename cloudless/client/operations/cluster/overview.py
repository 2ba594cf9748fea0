"""Read the problems, projects and nodes of the cluster for `cloudless status`."""

from __future__ import annotations

from concurrent.futures import Future
from dataclasses import dataclass
from functools import partial

from cloudless.client.identity.allowed_namespaces import list_bound_namespaces
from cloudless.client.operations.cluster.status import get_current_status
from cloudless.client.operations.nodes import list_nodes, read_node_usage
from cloudless.client.transport.concurrency import map_concurrently, start_in_thread
from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import LIST_PROJECTS
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Denied
from cloudless.rpc.v1.cluster_pb2 import GetStatusResponse
from cloudless.rpc.v1.common_pb2 import CONSISTENCY_STALE, ReadOptions
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.project_pb2 import ListProjectsRequest, ProjectOverview
from cloudless.rpc.v1.usage_pb2 import ReadNodeUsageResponse


@dataclass(frozen=True, slots=True)
class Inventory:
    """Reads that can fail independently. `usage` finishes last, because the agents take time to measure it."""

    projects: Future[list[ProjectOverview]]
    nodes: Future[list[Node]]
    usage: Future[ReadNodeUsageResponse]


def read_overview(client: Client, read: ReadOptions | None = None) -> tuple[GetStatusResponse, Inventory]:
    """Return the status and the inventory. Keep `client` open until the reads finish. The default needs no quorum."""
    read = read or ReadOptions(consistency=CONSISTENCY_STALE)
    status = get_current_status(client)  # This selects a coordinator that responds and has the current state.
    return status, Inventory(
        projects=start_in_thread(_list_visible_projects, client, read),
        nodes=start_in_thread(list_nodes, client, read=read),
        usage=start_in_thread(read_node_usage, client, read=read),
    )


def _list_visible_projects(client: Client, read: ReadOptions) -> list[ProjectOverview]:
    try:
        return _list_projects(client, read, "")
    except Denied:  # A 0.14 coordinator requires a restricted user to select a namespace.
        namespaces = sorted(name for name in list_bound_namespaces(client) if not name.endswith("*"))
        if not namespaces:
            raise
    lists = map_concurrently(partial(_list_projects, client, read), namespaces)
    return [project for projects in lists for project in projects]


def _list_projects(client: Client, read: ReadOptions, namespace: str) -> list[ProjectOverview]:
    request = ListProjectsRequest(read=read, namespace=namespace)
    return [project for page in pages(client, LIST_PROJECTS, request) for project in page.projects]
