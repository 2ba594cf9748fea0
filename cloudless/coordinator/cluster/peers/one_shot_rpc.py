"""Make a single RPC to another coordinator over a temporary channel.

This is used for coordinators that do not belong to a cluster yet.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, TypeVar

import grpc
import grpc.aio

from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.errors import CloudlessError
from cloudless.rpc.v1 import cluster_pb2 as pb
from cloudless.rpc.v1.cluster_pb2_grpc import ClusterServiceStub

T = TypeVar("T")

QUERY_TIMEOUT_S = 1.5


async def call_once(dialler: Dialer, address: str, call: Callable[[Any], Awaitable[T]]) -> T:
    """Make one ClusterService RPC to `address` and return the response. Raises CloudlessError."""
    return await call_service_once(dialler, address, ClusterServiceStub, call)


async def call_service_once(
    dialler: Dialer, address: str, stub: Callable[[Any], Any], call: Callable[[Any], Awaitable[T]]
) -> T:
    """Make one RPC to a gRPC service at `address` and return the response. Raises CloudlessError."""
    channel = dialler.open(address)
    try:
        return await call(stub(channel))
    except grpc.aio.AioRpcError as error:
        raise from_rpc_error(error) from error
    finally:
        await channel.close()


async def query_bootstrap_status(
    dialler: Dialer, addresses: Iterable[str], *, timeout_s: float = QUERY_TIMEOUT_S
) -> dict[str, pb.GetFormationResponse]:
    """Return the bootstrap status of each coordinator, keyed by address.

    Coordinators that do not respond are omitted.
    """

    async def ask(address: str) -> tuple[str, pb.GetFormationResponse | None]:
        try:
            return address, await call_once(
                dialler, address, lambda stub: stub.GetFormation(pb.GetFormationRequest(), timeout=timeout_s)
            )
        except CloudlessError:
            return address, None

    results = await asyncio.gather(*(ask(address) for address in addresses))
    return {address: response for address, response in results if response is not None}
