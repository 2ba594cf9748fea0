"""Define the bidirectional heartbeat stream between two coordinators and its gRPC implementation.

The interface separates peer links from gRPC, so that the links can also run over a simulated network.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Protocol

import grpc
import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded
from cloudless.rpc.v1 import peer_pb2 as pb
from cloudless.rpc.v1.peer_pb2_grpc import PeerServiceStub


class LinkBroken(Exception):
    """The peer stream was closed during a read or a write."""


class PeerStream(Protocol):
    """An open heartbeat stream to a peer coordinator.

    `ended` is set when the stream closes. After that, reads and writes raise LinkBroken.
    """

    ended: asyncio.Event

    async def write(self, beat: pb.PeerBeat) -> None: ...

    async def read(self) -> pb.PeerBeatAck: ...

    async def close(self) -> None: ...


PeerDial = Callable[[str], PeerStream]
"""A function that opens a stream to the coordinator at `host:port`.

Connection errors are raised by the first read or write.
"""


def grpc_dial(dialler: Dialer) -> PeerDial:
    """Return a function that opens peer streams over gRPC."""
    return lambda address: _GrpcPeerStream(dialler.open(address))


class _GrpcPeerStream:
    def __init__(self, channel: grpc.aio.Channel) -> None:
        self._channel = channel
        self._call = BidirectionalCall(PeerServiceStub(self._channel).Link())  # type: ignore[no-untyped-call]
        self.ended = self._call.ended

    async def write(self, beat: pb.PeerBeat) -> None:
        try:
            await self._call.write(beat)
        except (grpc.aio.AioRpcError, CallEnded) as error:
            raise LinkBroken(repr(error)) from error

    async def read(self) -> pb.PeerBeatAck:
        try:
            received: pb.PeerBeatAck = await self._call.read()
        except (grpc.aio.AioRpcError, CallEnded) as error:
            raise LinkBroken(repr(error)) from error
        return received

    async def close(self) -> None:
        self._call.cancel()
        await self._channel.close()
