"""Calls of gRPC as their callers need them: every wait for a call ends with the call, and by an error.

By itself grpc.aio does two things that would stop a task for good, unseen:

- A call that is cancelled before its connection stands never lets go of who waits to write the first message.
- Who waits for a call that somebody else cancels, as closing its channel does, gets `CancelledError`. asyncio takes
  that for the end of the waiting task by order: no error is logged, and a TaskGroup goes on without it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Any, TypeVar

import grpc.aio

T = TypeVar("T")


class CallEnded(Exception):
    """The call has ended without an error of the other side; the message says how."""


async def wait_on_call(waited_for: Awaitable[T]) -> T:
    """Return the result of something that a call does. Raises CallEnded if the call is cancelled, but not this task."""
    try:
        return await waited_for
    except asyncio.CancelledError as error:
        task = asyncio.current_task()
        if task is not None and task.cancelling():
            raise
        raise CallEnded("it was cancelled on this side") from error


def preserve_status(call: T) -> T:
    """Make a failed write on a streaming call raise InvalidStateError and leave the call's status unchanged.

    If the server ends a call during a write, grpc.aio replaces the server's status with INTERNAL, and unread responses
    are lost (https://github.com/grpc/grpc/issues/36066). The library has no public way to prevent this.
    """
    if core_call := getattr(call, "_cython_call", None):
        vars(call)["_cython_call"] = _StatusGuard(core_call)
    return call


class _StatusGuard:
    """Wraps the low-level call of grpc.aio, which calls `set_internal_error` only after a failed write."""

    def __init__(self, core_call: Any) -> None:
        self._core_call = core_call

    def __getattr__(self, name: str) -> Any:
        return getattr(self._core_call, name)

    def __repr__(self) -> str:
        return repr(self._core_call)

    def set_internal_error(self, message: str) -> None:
        raise asyncio.InvalidStateError(message)


class TwoWayCall:
    """A call that is written to and read from. Both raise CallEnded or AioRpcError once it has ended, whoever ended it.

    One task may read while another writes; a second concurrent write fails, and cancelling a task during its write
    cancels the call.
    """

    def __init__(self, call: Any) -> None:
        self._call = preserve_status(call)
        self._connected = False
        self.ended = asyncio.Event()
        call.add_done_callback(lambda _: self.ended.set())

    async def write(self, message: Any) -> None:
        if not self._connected:
            await self._connect()
        try:
            await wait_on_call(self._call.write(message))
        except asyncio.InvalidStateError as error:
            raise CallEnded("it has ended") from error

    async def read(self) -> Any:
        """Return the next message."""
        try:
            message = await wait_on_call(self._call.read())
            if message is grpc.aio.EOF:
                raise CallEnded(f"ended by the other side: {await self._describe_end()}")
        except asyncio.InvalidStateError as error:
            raise CallEnded("it has ended") from error
        return message

    def cancel(self) -> None:
        """End it at once, and every wait for it."""
        self._call.cancel()
        self.ended.set()  # grpc does not say so of a call that had not begun

    async def _connect(self) -> None:
        connecting = asyncio.ensure_future(self._call.wait_for_connection())
        ending = asyncio.ensure_future(self.ended.wait())
        try:
            await asyncio.wait({connecting, ending}, return_when=asyncio.FIRST_COMPLETED)
            if not connecting.done():
                raise CallEnded("it was cancelled before it was connected")
            await wait_on_call(connecting)
            self._connected = True
        finally:
            connecting.cancel()
            ending.cancel()

    async def _describe_end(self) -> str:
        code, details = await self._call.code(), await self._call.details()
        return f"{code.name}: {details}" if details else code.name
