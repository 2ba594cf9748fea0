"""Receive a snapshot from another node.

The stream is untrusted. It is applied to a new subvolume in an empty staging directory, so it cannot modify the earlier
snapshots. Btrfs verifies the checksum of each command, and the sender confirms the size of the whole stream.

`btrfs receive` runs as root, and Btrfs does not prevent a stream from cloning other files of the same file system into
the staging directory.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import AsyncExitStack, aclosing, asynccontextmanager, closing, nullcontext, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import grpc.aio

from cloudless.adapters.btrfs import streams, subvolumes
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import find_detail, from_rpc_error
from cloudless.adapters.grpc.snapshot_calls import SILENCE_TIMEOUT_S, read_message
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.adapters.pki.bulk_socket import BATCH_BYTES, BulkSocket
from cloudless.agent.standbys.snapshots.files import SUBVOLUME, StoredSnapshot, build_name
from cloudless.agent.standbys.snapshots.store import SnapshotStore, run_blocking
from cloudless.agent.standbys.snapshots.stream_errors import convert_stream_errors
from cloudless.core.cluster.seeds.addresses import split_address
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import AgentUnreachable, TemporaryError
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb
from cloudless.rpc.v1.agent_snapshot_pb2_grpc import AgentSnapshotServiceStub

SPACE_CHECK_BYTES = 64 << 20
WRITEBACK_INTERVAL_S = 0.5

Chunks = AsyncGenerator[pb.SnapshotChunk | BulkSocket, None]
"""A socket is yielded once for each batch of its data."""


async def receive_snapshot(
    store: SnapshotStore,
    snapshot: StoredSnapshot,
    offer: pb.SnapshotOffer,
    chunks: Chunks,
    on_copied: Callable[[int], None],
) -> None:
    """Return when the snapshot is complete and on disk."""
    async with aclosing(chunks), store.lock_volume(snapshot.volume_id):
        if await store.find(snapshot.name):
            return
        await store.pool.ensure()
        await store.clean_up()  # Btrfs finds the parent by its UUID, which an incomplete copy can have too
        parent_volume_id, parent_id = offer.parent_volume_id or snapshot.volume_id, offer.parent_id
        parent = _use_parent(store, build_name(parent_volume_id, parent_id)) if parent_id else nullcontext()
        async with parent, store.stage() as staging, aclosing(_read_data(store, chunks, on_copied)) as data:
            with convert_stream_errors(incremental=bool(parent_id)):
                await _receive_with_writeback(staging, data)
                await asyncio.to_thread(_require_single_subvolume, staging)
            await asyncio.to_thread(sync_filesystem, staging)
            await store.publish(staging, replace(snapshot, received=True))


@asynccontextmanager
async def _use_parent(store: SnapshotStore, name: str) -> AsyncIterator[None]:
    """Retain the parent of an increment, and let `btrfs receive` find it even if this node has captured it.

    Older versions of btrfs-progs, such as 6.2, look for the source of a reflink only among received subvolumes.
    """
    async with store.use(name) as path, AsyncExitStack() as stack:
        if not (await store.get(name)).received:
            alias = await stack.enter_async_context(store.stage()) / SUBVOLUME
            with suppress(OSError):  # a stream that needs the alias then fails, and is repeated as a full copy
                await run_blocking(lambda: subvolumes.create_received_alias(path, alias))
        yield


async def download_chunks(dialer: Dialer, start: pb.ReceiveSnapshotRequest.Start) -> Chunks:
    """Yield the chunks of a snapshot from the agent that has offered it."""
    node_id = start.source_node_id
    try:
        async with dialer.open(start.source_address, server_name(IdentityKind.AGENT, node_id)) as channel:
            source = AgentSnapshotServiceStub(channel)  # type: ignore[no-untyped-call]
            call = source.SendSnapshot(
                pb.SendSnapshotRequest(token=start.offer.token, allow_socket=not start.offer.parent_id)
            )
            async with aclosing(_read_call(call, dialer, start)) as chunks:
                async for chunk in chunks:
                    yield chunk
    except (grpc.aio.AioRpcError, AgentUnreachable) as error:
        if isinstance(error, grpc.aio.AioRpcError) and find_detail(error) is not None:
            raise from_rpc_error(error) from error
        raise AgentUnreachable(f"no direct connection to node {node_id} at {start.source_address}").with_reason(
            ReasonCode.SOURCE_UNREACHABLE
        ) from error


async def _read_call(call: Any, dialer: Dialer, start: pb.ReceiveSnapshotRequest.Start) -> Chunks:
    """Yield the source's socket, if there is one, and then the remaining messages of the call."""
    node_id = start.source_node_id
    message = await read_message(call, node_id)
    if message.socket_port and dialer.credentials:
        with closing(BulkSocket(dialer.credentials(), node_id, start.offer.token)) as connection:
            is_connected = False
            with suppress(OSError):  # the source then sends the data in messages
                host, _ = split_address(start.source_address)
                await connection.connect(host, message.socket_port, SILENCE_TIMEOUT_S)
                is_connected = True
            message = await read_message(call, node_id)
            while message.socket_accepted and is_connected and not connection.has_ended:
                yield connection
    while True:
        yield message
        message = await read_message(call, node_id)


async def read_relayed_chunks(requests: AsyncIterator[pb.ReceiveSnapshotRequest]) -> Chunks:
    while request := await read_request(requests):
        yield request.chunk


async def read_request(requests: AsyncIterator[pb.ReceiveSnapshotRequest]) -> pb.ReceiveSnapshotRequest | None:
    """Return the next request, or None if the stream is silent or has ended."""
    try:
        async with asyncio.timeout(SILENCE_TIMEOUT_S):
            return await anext(requests, None)
    except TimeoutError:
        return None


async def _receive_with_writeback(staging: Path, data: AsyncIterator[streams.Input]) -> None:
    """Flush the data while more arrives. Otherwise, the disk is idle until the final sync."""
    receiving = asyncio.create_task(streams.receive(staging, data))
    try:
        while not (await asyncio.wait((receiving,), timeout=WRITEBACK_INTERVAL_S))[0]:
            await asyncio.to_thread(sync_filesystem, staging)
        receiving.result()
    finally:
        receiving.cancel()
        await asyncio.gather(receiving, return_exceptions=True)


async def _read_data(
    store: SnapshotStore, chunks: Chunks, on_copied: Callable[[int], None]
) -> AsyncGenerator[streams.Input, None]:
    copied_bytes = next_check_bytes = 0
    async for chunk in chunks:
        if not isinstance(chunk, BulkSocket) and chunk.HasField("total_bytes"):
            if chunk.total_bytes == copied_bytes:
                return
            break
        if copied_bytes >= next_check_bytes:
            next_check_bytes += SPACE_CHECK_BYTES
            await store.pool.ensure_capacity(SPACE_CHECK_BYTES + BATCH_BYTES)
        if isinstance(chunk, BulkSocket):
            yield chunk.receive_batch
            copied_bytes = chunk.received_bytes
        else:
            data = chunk.data  # each access copies the bytes
            yield data
            copied_bytes += len(data)
        on_copied(copied_bytes)
    raise TemporaryError(
        "the snapshot transfer ended before all data was received", hint="existing copies are unchanged"
    )


def _require_single_subvolume(staging: Path) -> None:
    path = staging / SUBVOLUME
    if os.listdir(staging) != [SUBVOLUME] or path.is_symlink() or not subvolumes.is_subvolume(path):
        raise streams.StreamError("the stream does not contain exactly one snapshot")
