"""Access a repository on a storage node through a coordinator. Agents never connect to each other."""

from __future__ import annotations

from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.storage_calls import read_responses
from cloudless.adapters.restic.rest_endpoint import serve_repository
from cloudless.core.volume_backups.repository_access import RepositoryAccess
from cloudless.rpc.v1 import node_storage_pb2 as pb
from cloudless.rpc.v1.node_storage_pb2_grpc import NodeStorageServiceStub


@asynccontextmanager
async def open_repository(access: RepositoryAccess, dialer: Dialer) -> AsyncIterator[RepositoryAccess]:
    """Yield the access for a local restic process. The access to an external target is returned unchanged."""
    if not access.relay_address:
        yield access
        return
    async with dialer.open(access.relay_address) as channel:
        stub = NodeStorageServiceStub(channel)  # type: ignore[no-untyped-call]

        def run(operation: pb.RepositoryOperation) -> AsyncGenerator[pb.RepositoryData, None]:
            request = pb.RelayRepositoryOperationRequest(
                node_id=access.rest_username, token=access.rest_password, operation=operation
            )
            peer = f"the coordinator at {access.relay_address}"
            return read_responses(lambda: stub.RelayRepositoryOperation(request), peer)

        async with serve_repository(access, run) as local_access:
            yield local_access
