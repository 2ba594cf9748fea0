"""Request the contents of a project's volumes from their nodes."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from contextlib import suppress

from cloudless.client.transport.rpc_catalog import SEARCH_VOLUMES
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Denied, TooLarge, Unavailable
from cloudless.rpc.v1.database_check_pb2 import FindDatabasesResponse, SearchVolumesRequest


def search_volumes(
    client: Client, namespace: str, queries: Sequence[SearchVolumesRequest.Query]
) -> Mapping[str, FindDatabasesResponse]:
    """Return the result for each volume whose contents are known. A viewer gets none."""
    if queries:
        with suppress(Denied, TooLarge, Unavailable):
            return dict(client.call(SEARCH_VOLUMES, SearchVolumesRequest(namespace=namespace, queries=queries)).volumes)
    return {}
