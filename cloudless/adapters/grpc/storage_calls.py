"""Read the responses to an operation on a backup repository that a node stores."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, Callable
from typing import Any

import grpc.aio

from cloudless.adapters.grpc.error_status import find_detail, from_rpc_error
from cloudless.errors import CloudlessError, TargetUnreachable
from cloudless.rpc.v1.node_storage_pb2 import RepositoryData

IDLE_TIMEOUT_S = 120.0


async def read_responses(
    start_call: Callable[[], Any], peer: str, unreachable: type[CloudlessError] = TargetUnreachable
) -> AsyncGenerator[RepositoryData, None]:
    """Yield the responses of a call to `peer`. Raises the peer's error, or `unreachable`."""
    call = None
    try:
        call = start_call()
        while True:
            async with asyncio.timeout(IDLE_TIMEOUT_S):
                response = await call.read()
            if response is grpc.aio.EOF:
                return
            yield response
    except (grpc.aio.AioRpcError, grpc.aio.UsageError, TimeoutError) as error:
        if isinstance(error, grpc.aio.AioRpcError) and find_detail(error) is not None:
            raise from_rpc_error(error) from error
        raise unreachable(
            f"cannot access the backups, because {peer} does not respond", hint="check `cloudless status`"
        ) from error
    finally:
        if call is not None:
            call.cancel()
