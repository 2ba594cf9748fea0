"""Read workloads, their manifests and their endpoints."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import TYPE_CHECKING

from cloudless.client.transport.pagination import pages
from cloudless.client.transport.rpc_catalog import EXPLAIN_WORKLOAD, GET_WORKLOAD, LIST_ENDPOINTS, LIST_WORKLOADS
from cloudless.rpc.v1.workload_pb2 import (
    ExplainWorkloadRequest,
    ExplainWorkloadResponse,
    GetWorkloadRequest,
    GetWorkloadResponse,
    ListWorkloadsRequest,
    Workload,
)

if TYPE_CHECKING:
    from cloudless.client.transport.endpoint_watch import EndpointChange
    from cloudless.client.transport.sync_client import Client
    from cloudless.rpc.v1.common_pb2 import ReadOptions
    from cloudless.rpc.v1.names_pb2 import Endpoint


def list_workloads(
    client: Client, namespace: str = "", selector: Mapping[str, str] | None = None, *, read: ReadOptions | None = None
) -> list[Workload]:
    """Return the workloads that have all labels of `selector`. An empty `namespace` selects all namespaces."""
    request = ListWorkloadsRequest(read=read, namespace=namespace, selector=selector)
    return [workload for page in pages(client, LIST_WORKLOADS, request) for workload in page.workloads]


def get_workload(
    client: Client,
    namespace: str,
    name: str,
    *,
    with_manifest: bool = False,
    with_exposure: bool = False,
    read: ReadOptions | None = None,
) -> GetWorkloadResponse:
    """Return a workload, optionally with its manifest and its external addresses. Raises NotFound."""
    request = GetWorkloadRequest(
        read=read, namespace=namespace, name=name, with_manifest=with_manifest, with_exposure=with_exposure
    )
    return client.call(GET_WORKLOAD, request)


def explain_workload(
    client: Client, namespace: str, name: str, *, read: ReadOptions | None = None
) -> ExplainWorkloadResponse:
    """Return the reasons why a workload is not running as specified. Raises NotFound."""
    return client.call(EXPLAIN_WORKLOAD, ExplainWorkloadRequest(read=read, namespace=namespace, name=name))


def list_wait_reasons(client: Client, workload: Workload, *, read: ReadOptions | None = None) -> list[str]:
    """Return what a workload with dependencies is waiting for. The list is empty for any other workload."""
    record = workload.record
    if not record.spec.after or workload.summary.state in ("RUNNING", "COMPLETED", "SCHEDULED"):
        return []
    return list(explain_workload(client, record.namespace, record.name, read=read).waiting)


def list_endpoints(
    client: Client, namespace: str, name: str, *, near_node_id: str = "", read: ReadOptions | None = None
) -> list[Endpoint]:
    """Return the addresses of a workload's ready tasks, in order of preference."""
    from cloudless.rpc.v1.names_pb2 import ListEndpointsRequest

    request = ListEndpointsRequest(read=read, namespace=namespace, workload=name, near_node_id=near_node_id)
    return list(client.call(LIST_ENDPOINTS, request).endpoints)


def watch_endpoints(client: Client, namespace: str, name: str, *, near_node_id: str = "") -> Iterator[EndpointChange]:
    """Yield a workload's current endpoints, and then each change to them."""
    from cloudless.client.transport.endpoint_watch import follow_endpoints
    from cloudless.rpc.v1.names_pb2 import WatchEndpointsRequest

    request = WatchEndpointsRequest(namespace=namespace, workload=name, near_node_id=near_node_id)
    return follow_endpoints(client, request)
