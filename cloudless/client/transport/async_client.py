"""The asyncio client for the coordinator API. It handles retries, deadlines and request IDs in the same way as the
synchronous `Client`.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from typing import Any, TypeVar

import grpc
import grpc.aio
from google.protobuf.message import Message

from cloudless.adapters.grpc.channel import INSECURE, Dialer, RenewingChannel
from cloudless.client.transport.errors import to_failure
from cloudless.client.transport.failover import Failover
from cloudless.client.transport.rpc_catalog import Method
from cloudless.client.transport.sync_client import CHANNEL_OPTIONS, build_limits, has_effect, with_request_id
from cloudless.observability import tracing

Q = TypeVar("Q", bound=Message)
A = TypeVar("A", bound=Message)


class AsyncClient:
    """An asyncio client that fails over between coordinators. It supports concurrent calls on a single event loop."""

    def __init__(
        self, addresses: tuple[str, ...] | list[str], timeout_s: float = 10.0, dialler: Dialer = INSECURE
    ) -> None:
        self.addresses = tuple(addresses)
        self.timeout_s = timeout_s
        self._dialler = dialler
        self._channels: dict[str, RenewingChannel] = {}
        self._preferred = 0

    async def __aenter__(self) -> AsyncClient:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def close(self) -> None:
        while self._channels:
            await self._channels.popitem()[1].close()

    async def call(self, method: Method[Q, A], request: Q, *, timeout_s: float | None = None) -> A:
        """Call a unary RPC and return the response.

        Raises the coordinator's typed error, or Unavailable if no coordinator responded. Raises CommitUncertain if a
        failed request may have taken effect.
        """
        request = with_request_id(method, request)
        limits = build_limits(method, timeout_s or self.timeout_s, request)
        attempts = Failover(self.addresses, limits, time.monotonic(), self._preferred)
        while True:
            call = self._channel(attempts.address).unary_unary(
                method.path, method.request.SerializeToString, method.response.FromString
            )
            try:
                timeout = attempts.attempt_timeout_s(time.monotonic())
                response: A = await call(request, timeout=timeout, metadata=tracing.metadata())
            except grpc.aio.AioRpcError as error:
                failure = to_failure(error, attempts.address, has_effect(method, request))
                await asyncio.sleep(attempts.next_retry_delay(failure, time.monotonic()))
            else:
                self._preferred = attempts.index
                return response

    async def stream(self, method: Method[Q, A], request: Q) -> AsyncIterator[A]:
        """Call a streaming RPC on the preferred coordinator and yield the responses.

        After a failure, the next coordinator becomes the preferred one.
        """
        index = self._preferred % len(self.addresses)
        call: Any = self._channel(self.addresses[index]).unary_stream(
            method.path, method.request.SerializeToString, method.response.FromString
        )(request)
        try:
            async for response in call:
                yield response
        except grpc.aio.AioRpcError as error:
            self._preferred = index + 1
            raise to_failure(error, self.addresses[index], method.writes).error from error
        finally:
            call.cancel()

    def _channel(self, address: str) -> grpc.aio.Channel:
        if address not in self._channels:
            self._channels[address] = RenewingChannel(self._dialler, address, CHANNEL_OPTIONS)
        return self._channels[address].get()
