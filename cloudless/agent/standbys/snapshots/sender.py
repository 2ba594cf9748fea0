"""Send snapshots to other nodes.

A coordinator requests an offer and passes its token to the target node. The token is valid for one stream of one
snapshot, so the certificate of an agent is not sufficient to read the volumes of other nodes.
"""

from __future__ import annotations

import secrets
from collections.abc import AsyncGenerator, Collection
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from cloudless.adapters.btrfs import streams
from cloudless.adapters.grpc.snapshot_calls import HEARTBEAT_INTERVAL_S
from cloudless.adapters.pki.bulk_socket import BulkSocket
from cloudless.agent.standbys.snapshots.files import StoredSnapshot
from cloudless.agent.standbys.snapshots.socket_sender import SocketSender
from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.agent.standbys.snapshots.stream_errors import convert_stream_errors
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import Denied, InsufficientDiskSpace
from cloudless.ports import Clock
from cloudless.rpc.v1 import agent_snapshot_pb2 as pb

OFFER_TTL_S = 60.0
SPACE_CHECK_INTERVAL_S = 1.0


@dataclass(slots=True)
class _Offer:
    snapshot: StoredSnapshot
    parent: StoredSnapshot | None
    target_node_id: str
    expires_at_s: float
    is_sending: bool = False
    sent_bytes: int = 0
    next_space_check_s: float = 0.0
    is_complete: bool = False


class SnapshotSender:
    def __init__(self, store: SnapshotStore, sockets: SocketSender, clock: Clock) -> None:
        self._store = store
        self._sockets = sockets
        self._clock = clock
        self._offers: dict[str, _Offer] = {}

    async def create_offer(
        self, name: str, existing_ids: Collection[str], target_node_id: str, base_volume_id: str = ""
    ) -> pb.SnapshotOffer:
        """Offer a stream that is based on the newest snapshot that both nodes have."""
        snapshot = await self._store.get(name)
        common = (other for other in reversed(await self._store.list_snapshots()) if other.id in existing_ids)
        parent = next((other for other in common if other.volume_id in (snapshot.volume_id, base_volume_id)), None)
        token = secrets.token_urlsafe()
        self._expire_offers()
        self._offers[token] = _Offer(snapshot, parent, target_node_id, self._clock.monotonic_s() + OFFER_TTL_S)
        if parent is None:
            return pb.SnapshotOffer(token=token)
        return pb.SnapshotOffer(token=token, parent_id=parent.id, parent_volume_id=parent.volume_id)

    def has_offer(self, node_id: str) -> bool:
        self._expire_offers()
        return any(offer.target_node_id == node_id for offer in self._offers.values())

    async def send(self, token: str, *, allow_socket: bool = False) -> AsyncGenerator[pb.SnapshotChunk, None]:
        offer = self._accept_offer(token)
        async with AsyncExitStack() as stack:
            stack.callback(self._offers.pop, token)
            stack.enter_context(convert_stream_errors(incremental=offer.parent is not None))
            path, parent = await self._use_snapshots(offer, stack)
            if allow_socket:
                copy = partial(self._copy_to_socket, offer, path, parent)
                async with aclosing(self._sockets.send(copy, offer.target_node_id, token)) as messages:
                    async for message in messages:
                        yield message
            if not offer.is_complete:
                async with aclosing(streams.send(path, parent, HEARTBEAT_INTERVAL_S)) as chunks:
                    async for data in chunks:
                        await self._record_progress(offer, len(data))
                        yield pb.SnapshotChunk(data=data) if data else pb.SnapshotChunk()
            yield pb.SnapshotChunk(total_bytes=offer.sent_bytes)

    async def _copy_to_socket(self, offer: _Offer, path: Path, parent: Path | None, connection: BulkSocket) -> None:
        async with aclosing(streams.send_to(path, parent, connection.send_batch)) as sizes:
            async for size_bytes in sizes:
                await self._record_progress(offer, size_bytes)
        offer.is_complete = True

    async def _record_progress(self, offer: _Offer, size_bytes: int) -> None:
        """Count the bytes, and periodically check the free space and that the snapshot has not been deleted."""
        offer.sent_bytes += size_bytes
        if self._clock.monotonic_s() >= offer.next_space_check_s:
            offer.next_space_check_s = self._clock.monotonic_s() + SPACE_CHECK_INTERVAL_S
            await self._require_space(offer.snapshot)
            self._store.require_wanted(offer.snapshot.name)

    async def _use_snapshots(self, offer: _Offer, stack: AsyncExitStack) -> tuple[Path, Path | None]:
        path, parent = await stack.enter_async_context(self._store.use(offer.snapshot.name)), None
        if offer.parent is not None:
            parent = await stack.enter_async_context(self._store.use(offer.parent.name))
        return path, parent

    async def _require_space(self, snapshot: StoredSnapshot) -> None:
        """End a transfer that retains the overwritten data of a running volume in a pool that is almost full."""
        if not snapshot.final and not snapshot.received:
            try:
                await self._store.require_space()
            except InsufficientDiskSpace as error:
                raise error.with_reason(ReasonCode.SOURCE_POOL_FULL) from None

    def _accept_offer(self, token: str) -> _Offer:
        self._expire_offers()
        offer = self._offers.get(token)
        if offer is None or offer.is_sending:
            raise Denied("the token of the snapshot transfer is invalid or has expired", hint="start a new transfer")
        offer.is_sending = True
        return offer

    def _expire_offers(self) -> None:
        for token, offer in list(self._offers.items()):
            if not offer.is_sending and offer.expires_at_s <= self._clock.monotonic_s():
                del self._offers[token]
