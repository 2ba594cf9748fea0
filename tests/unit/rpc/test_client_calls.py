"""When a call ends, its waiters get an error that cannot be mistaken for their own cancellation."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator

import grpc.aio
import pytest

from cloudless.rpc.call_cancellation import BidirectionalCall, CallEnded, wait_on_call
from tests.waiting import DEADLINE_S


@pytest.fixture
async def silent() -> AsyncIterator[grpc.aio.Channel]:
    """A channel to who accepts and says nothing, and is given a minute for that."""
    server = socket.create_server(("127.0.0.1", 0))
    port = server.getsockname()[1]
    patient = [("grpc.min_reconnect_backoff_ms", 60_000), ("grpc.initial_reconnect_backoff_ms", 60_000)]
    channel = grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=patient)
    yield channel
    await channel.close()
    server.close()


async def begin(work):
    """Return the task of `work`, which by now waits."""
    task = asyncio.create_task(work)
    done, _ = await asyncio.wait({task}, timeout=0.05)
    assert not done
    return task


@pytest.mark.parametrize("ended_by", ["cancel", "its channel"])
async def test_who_waits_to_write_the_first_message_is_let_go(silent: grpc.aio.Channel, ended_by: str) -> None:
    call = BidirectionalCall(silent.stream_stream("/any/Thing")())
    writing = await begin(call.write(b"first"))
    if ended_by == "cancel":
        call.cancel()
    else:
        await silent.close()
    with pytest.raises(CallEnded):
        await asyncio.wait_for(writing, DEADLINE_S)


async def test_a_call_that_is_canceled_before_it_starts_also_releases_its_waiters(silent: grpc.aio.Channel) -> None:
    call = BidirectionalCall(silent.stream_stream("/any/Thing")())
    call.cancel()
    with pytest.raises(CallEnded):
        await asyncio.wait_for(call.write(b"first"), DEADLINE_S)


async def test_a_group_hears_of_a_call_that_somebody_else_cancelled(silent: grpc.aio.Channel) -> None:
    asking = await begin(wait_on_call(silent.unary_unary("/any/Thing")(b"")))
    await silent.close()
    with pytest.raises(CallEnded):
        await asyncio.wait_for(asking, DEADLINE_S)


async def test_who_is_cancelled_while_it_waits_ends_as_cancelled(silent: grpc.aio.Channel) -> None:
    call = BidirectionalCall(silent.stream_stream("/any/Thing")())
    for work in (wait_on_call(silent.unary_unary("/any/Thing")(b"")), call.write(b"first")):
        waiting = await begin(work)
        waiting.cancel()
        await asyncio.wait({waiting}, timeout=DEADLINE_S)
        assert waiting.cancelled()


@pytest.fixture
async def ends_early() -> AsyncIterator[grpc.aio.Channel]:
    """A channel to a server that responds to the first message and then rejects the call."""

    async def respond_and_reject(requests, context):
        await context.read()
        await context.write(b"response")
        await context.abort(grpc.StatusCode.INVALID_ARGUMENT, "rejected")

    handlers = {"Thing": grpc.stream_stream_rpc_method_handler(respond_and_reject)}
    server = grpc.aio.server(handlers=[grpc.method_handlers_generic_handler("any", handlers)])
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    async with grpc.aio.insecure_channel(f"127.0.0.1:{port}", options=[("grpc.enable_http_proxy", 0)]) as channel:
        yield channel
    await server.stop(None)


async def test_a_failed_write_keeps_the_response_and_the_status_of_the_server(ends_early):
    async def write_forever(call):
        while True:
            await call.write(bytes(65536))

    async with asyncio.timeout(DEADLINE_S):
        for _ in range(20):
            call = BidirectionalCall(ends_early.stream_stream("/any/Thing")())
            with pytest.raises(CallEnded):
                await write_forever(call)
            assert await call.read() == b"response"
            with pytest.raises(grpc.aio.AioRpcError) as raised:
                await call.read()
            assert (raised.value.code(), raised.value.details()) == (grpc.StatusCode.INVALID_ARGUMENT, "rejected")
