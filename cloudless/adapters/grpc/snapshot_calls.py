"""Read the response streams of an agent's snapshot service, which carry at least one message per second."""

from __future__ import annotations

import asyncio
from typing import Any

import grpc.aio

from cloudless.errors import AgentUnreachable

HEARTBEAT_INTERVAL_S = 1.0
SILENCE_TIMEOUT_S = 20.0


async def read_message(call: Any, node_id: str) -> Any:
    """Return the next message. Raises AioRpcError, or AgentUnreachable if the stream is silent or has ended."""
    try:
        async with asyncio.timeout(SILENCE_TIMEOUT_S):
            message = await call.read()
    except TimeoutError as error:
        raise AgentUnreachable(f"node {node_id} has not responded for {SILENCE_TIMEOUT_S:g} seconds") from error
    if message is grpc.aio.EOF:
        raise AgentUnreachable(f"node {node_id} ended a snapshot operation without a result")
    return message
