"""Read the first message of an exec, copy or port forwarding stream, which identifies the task."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import suppress
from typing import TypeVar

from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.exec_pb2 import CopyTaskFilesRequest, ExecTaskRequest, ForwardPortRequest

FIRST_MESSAGE_TIMEOUT_S = 10.0
Request = TypeVar("Request", CopyTaskFilesRequest, ExecTaskRequest, ForwardPortRequest)


async def read_start_message(requests: AsyncIterator[Request]) -> Request:
    """Return the `start` message of a stream.

    Raises InvalidSpec if no message arrives in time or if the first message is not a `start` message.
    """
    with suppress(TimeoutError, StopAsyncIteration):
        async with asyncio.timeout(FIRST_MESSAGE_TIMEOUT_S):
            first = await anext(requests)
        if first.WhichOneof("body") == "start":
            return first
    raise InvalidSpec([FieldViolation("start", "the first message of the stream must set the `start` field")])
