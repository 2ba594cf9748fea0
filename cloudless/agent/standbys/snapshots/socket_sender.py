"""Send the data of a full copy through a `BulkSocket`, because gRPC would limit its speed.

The gRPC call stays open and carries the port, the total size and any error. If the target cannot connect, for example
because of a firewall, the call also carries the data.
"""

from __future__ import annotations

import ssl
from collections.abc import AsyncGenerator, Awaitable, Callable
from contextlib import closing

from loguru import logger

from cloudless.adapters.pki import bulk_socket
from cloudless.errors import TemporaryError
from cloudless.ports import Clock, CredentialSource
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb

RETRY_S = 300.0
"""How long a node is not offered another socket after a connection has failed."""


class SocketSender:
    def __init__(self, listen_host: str, credentials: CredentialSource | None, clock: Clock) -> None:
        self._listen_host = listen_host
        self._credentials = credentials
        self._clock = clock
        self._retry_at_s: dict[str, float] = {}

    async def send(
        self, copy: Callable[[bulk_socket.BulkSocket], Awaitable[None]], node_id: str, token: str
    ) -> AsyncGenerator[pb.SnapshotChunk, None]:
        """Yield the messages for the gRPC call, and run `copy` if the node connects."""
        if self._credentials is None or self._clock.monotonic_s() < self._retry_at_s.get(node_id, 0.0):
            return
        with closing(bulk_socket.BulkSocket(self._credentials(), node_id, token)) as connection:
            try:
                with bulk_socket.listen(self._listen_host) as listener:
                    yield pb.SnapshotChunk(socket_port=listener.getsockname()[1])
                    await connection.accept(listener)
            except OSError as error:
                logger.info("node {node} did not connect to the transfer port; using gRPC: {!r}", error, node=node_id)
                self._retry_at_s[node_id] = self._clock.monotonic_s() + RETRY_S
                return
            yield pb.SnapshotChunk(socket_accepted=True)
            try:
                await copy(connection)
            except (ConnectionError, TimeoutError, ssl.SSLError) as error:
                self._retry_at_s[node_id] = self._clock.monotonic_s() + RETRY_S
                raise TemporaryError(
                    f"the snapshot transfer to node {node_id} was interrupted: {error}",
                    hint="existing copies are unchanged",
                ) from error
