"""Query the nodes for the contents of volumes, and handle SearchVolumes. Offline nodes are skipped."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from typing import Any

from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.api.handler_context import HandlerContext
from cloudless.coordinator.api.releases.handlers import parse_namespace
from cloudless.core.state.cluster_view import Node
from cloudless.core.tasks.node_features import BE_REACHED
from cloudless.core.volumes.restore_state import is_waiting_for_restore
from cloudless.core.volumes.volume_lookup import find_undismissed_copies, find_volume
from cloudless.errors import CloudlessError, TooLarge
from cloudless.rpc.v1.agent_pb2_grpc import AgentVolumeServiceStub
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.database_check_pb2 import (
    FindDatabasesRequest,
    FindDatabasesResponse,
    SearchVolumesRequest,
    SearchVolumesResponse,
)

SEARCH_TIMEOUT_S = 20.0
"""A node that is online but overloaded can need several seconds to accept a connection."""
VOLUMES_MAX = 100
PATHS_MAX = 500


class VolumeSearchHandler:
    def __init__(self, context: HandlerContext) -> None:
        self._context = context

    async def SearchVolumes(self, request: SearchVolumesRequest, context: Any) -> SearchVolumesResponse:
        namespace = parse_namespace(request.namespace or "default")
        if len(request.queries) > VOLUMES_MAX or sum(len(query.paths) for query in request.queries) > PATHS_MAX:
            raise TooLarge(
                f"the request has more than {VOLUMES_MAX} volumes or {PATHS_MAX} paths", hint="send several requests"
            )
        await self._context.access.read_view(ReadOptions(), context)
        volumes = await VolumeSearch(self._context, namespace).inspect(request.queries, SEARCH_TIMEOUT_S)
        return SearchVolumesResponse(header=self._context.access.header(), volumes=volumes)


class VolumeSearch:
    """The searches in one namespace. Each returns None if the contents are unknown."""

    def __init__(self, context: HandlerContext, namespace: str) -> None:
        self._context = context
        self._view = context.access.view
        self._namespace = namespace
        self.has_failed = False

    async def inspect(
        self, queries: Sequence[SearchVolumesRequest.Query], timeout_s: float
    ) -> dict[str, FindDatabasesResponse]:
        """Return the results that have arrived in time, by volume name."""
        results = {}

        async def search(query: SearchVolumesRequest.Query) -> None:
            if (result := await self.search_volume(query.volume, with_sqlite=True, paths=query.paths)) is not None:
                results[query.volume] = result

        with suppress(TimeoutError):
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*map(search, queries))
        return results

    async def search_volume(
        self, name: str, *, with_sqlite: bool, paths: Sequence[str] = ()
    ) -> FindDatabasesResponse | None:
        stored = find_volume(self._view, self._namespace, name)
        if stored is None:
            return None if find_undismissed_copies(self._view, self._namespace, name) else FindDatabasesResponse()
        is_upgrading = stored.record.restore is not None and stored.record.restore.upgrade is not None
        if is_waiting_for_restore(self._view, stored.record) and not is_upgrading:
            return None
        if not stored.record.node_id and stored.record.restore is None:  # A released volume starts empty.
            return FindDatabasesResponse()
        request = FindDatabasesRequest(volume_id=stored.record.id, with_sqlite=with_sqlite, paths=paths)
        return await self.send(stored.record.node_id, request)

    async def send(self, node_id: str, request: FindDatabasesRequest) -> FindDatabasesResponse | None:
        if not can_connect(self._view.nodes.get(node_id)):
            return None
        connection = connect_to_node_agent(self._view, node_id, self._context.dialer, timeout_s=SEARCH_TIMEOUT_S)
        try:
            async with asyncio.timeout(SEARCH_TIMEOUT_S), connection as channel:
                agent = AgentVolumeServiceStub(channel)  # type: ignore[no-untyped-call]
                response: FindDatabasesResponse = await agent.FindDatabases(request)
                return response
        except (CloudlessError, TimeoutError):
            self.has_failed = True
            return None


def can_connect(node: Node | None) -> bool:
    return node is not None and node.reachable and node.info is not None and BE_REACHED not in node.info.unable
