"""Access a repository on a storage node through a coordinator. Agents never connect to each other.

A grant ends with the leader's term. The leader that adopts a detached operation sends a new grant, with which the
interrupted requests are resumed. restic sees only a delay.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import AsyncExitStack, aclosing, asynccontextmanager
from typing import Any
from weakref import WeakValueDictionary

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.storage_calls import read_responses
from cloudless.adapters.restic.rest_endpoint import serve_repository
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.errors import TargetUnreachable, Unavailable
from cloudless.rpc.v1 import node_storage_pb2 as pb
from cloudless.rpc.v1.node_storage_pb2_grpc import NodeStorageServiceStub

RETRY_DELAY_S = 0.25
RENEWAL_TIMEOUT_S = 100.0
"""How long a request waits for a working relay. This is shorter than the stall timeout of a restic transfer."""
Operation = pb.RepositoryOperation


class RelayGrant:
    """The coordinator that currently relays the requests for one repository, and the token that it accepts."""

    def __init__(self, address: str, token: str) -> None:
        self.address, self.token = address, token
        self._reads: set[asyncio.Timeout] = set()

    def renew(self, address: str, token: str) -> None:
        self.address, self.token = address, token
        while self._reads:
            self._reads.pop().reschedule(0)

    async def read_next(self, responses: AsyncIterator[pb.RepositoryData], token: str) -> pb.RepositoryData | None:
        """Raise Unavailable as soon as `token` is replaced, because a former leader may never respond."""
        timeout = asyncio.timeout(None if token == self.token else 0)
        try:
            async with timeout:
                if token == self.token:
                    self._reads.add(timeout)
                return await anext(responses, None)
        except TimeoutError as error:
            raise Unavailable("the leader has changed") from error
        finally:
            self._reads.discard(timeout)


RenewableGrants = WeakValueDictionary[str, RelayGrant]
"""The grants of the detached operations, by their first token."""


@asynccontextmanager
async def open_repository(
    access: RepositoryAccess, dialer: Dialer, grants: RenewableGrants | None = None
) -> AsyncIterator[RepositoryAccess]:
    """Yield the access for a local restic process. The access to an external target is returned unchanged."""
    if not access.relay_address:
        yield access
        return
    renewable = grants.get(access.rest_password) if grants else None
    grant = renewable or RelayGrant(access.relay_address, access.rest_password)
    async with AsyncExitStack() as channels:
        relay = _Relay(access.rest_username, grant, RENEWAL_TIMEOUT_S if renewable else 0.0, dialer, channels)
        async with serve_repository(access, relay.run) as local_access:
            yield local_access


class _Relay:
    def __init__(
        self, node_id: str, grant: RelayGrant, retry_for_s: float, dialer: Dialer, channels: AsyncExitStack
    ) -> None:
        self._node_id = node_id
        self._grant = grant
        self._retry_for_s = retry_for_s
        self._dialer = dialer
        self._channels = channels
        self._stubs: dict[str, Any] = {}

    async def run(self, operation: Operation) -> AsyncGenerator[pb.RepositoryData, None]:
        """Resume an interrupted read at its offset. Repeat any other operation, which is idempotent."""
        listed: set[str] = set()
        remaining, is_first = Operation(), True
        remaining.CopyFrom(operation)
        async with aclosing(self._call_with_retries(remaining)) as responses:
            async for response in responses:
                remaining.offset += len(response.data)
                remaining.size_bytes -= len(response.data)
                _drop_repeated_names(response, listed)
                if response.data or response.files or is_first:  # each call of a read starts with the file's size
                    is_first = False
                    yield response

    async def _call_with_retries(self, operation: Operation) -> AsyncGenerator[pb.RepositoryData, None]:
        loop, deadline_s = asyncio.get_running_loop(), None
        while True:
            token = self._grant.token
            try:
                async with aclosing(self._call(operation)) as responses:
                    while (response := await self._grant.read_next(responses, token)) is not None:
                        deadline_s = None
                        yield response
                return
            except Unavailable as error:
                deadline_s = deadline_s or loop.time() + self._retry_for_s
                if loop.time() >= deadline_s:
                    raise TargetUnreachable(error.message, hint=error.hint) from error
            await asyncio.sleep(RETRY_DELAY_S)

    def _call(self, operation: Operation) -> AsyncGenerator[pb.RepositoryData, None]:
        address, token = self._grant.address, self._grant.token
        if address not in self._stubs:
            channel = self._dialer.open(address)
            self._channels.push_async_callback(channel.close)
            self._stubs[address] = NodeStorageServiceStub(channel)  # type: ignore[no-untyped-call]
        request = pb.RelayRepositoryOperationRequest(node_id=self._node_id, token=token, operation=operation)
        peer = f"the coordinator at {address}"
        return read_responses(lambda: self._stubs[address].RelayRepositoryOperation(request), peer, Unavailable)


def _drop_repeated_names(response: pb.RepositoryData, listed: set[str]) -> None:
    for name in listed.intersection(response.files):
        del response.files[name]
    listed.update(response.files)
