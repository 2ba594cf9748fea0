"""A store that cannot be reached: every call ends in time, and says honestly whether it may have been done."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator
from functools import partial

import grpc
import pytest

from cloudless.adapters.etcd.store import EtcdStore
from cloudless.errors import CommitUncertain, Unavailable
from cloudless.ports import Put, Store, Txn
from tests.free_ports import free_ports
from tests.harness.faulty_store import FaultyStore
from tests.harness.memory_store import MemoryStore
from tests.waiting import DEADLINE_S, NEVER_S

TIMEOUT_S = 0.3
WRITE = Txn(then=(Put("/k", b""),))


class HangingService(grpc.GenericRpcHandler):
    """Accepts every call and never responds, so only the client's timeout can end the call."""

    def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
        async def hang(requests: object, context: object) -> None:
            await asyncio.Event().wait()

        return grpc.stream_stream_rpc_method_handler(hang)


@pytest.fixture(params=["memory, cut off", "etcd, nothing listens", "etcd, accepts and is silent", "etcd, calls hang"])
async def lost(request: pytest.FixtureRequest) -> AsyncIterator[Store]:
    if request.param == "memory, cut off":
        faulty = FaultyStore(MemoryStore(time.monotonic))
        faulty.cut = True
        yield faulty
        await faulty.close()
        return
    if request.param == "etcd, calls hang":
        hanging = grpc.aio.server(handlers=[HangingService()])
        etcd = EtcdStore(f"127.0.0.1:{hanging.add_insecure_port('127.0.0.1:0')}")
        await hanging.start()
        yield etcd
        await etcd.close()
        await hanging.stop(0)
        return
    server = await asyncio.start_server(lambda reader, writer: None, "127.0.0.1", 0)
    port = server.sockets[0].getsockname()[1] if "silent" in request.param else free_ports(1)[0]
    etcd = EtcdStore(f"127.0.0.1:{port}")
    yield etcd
    await etcd.close()
    server.close()


async def test_reads_and_renewals_are_unavailable_in_time(lost: Store) -> None:
    calls = {
        "read_page": lambda: lost.read_page("/", timeout_s=TIMEOUT_S),
        "current_revision": lambda: lost.current_revision(timeout_s=TIMEOUT_S),
        "keep_alive": lambda: lost.keep_alive(1, timeout_s=TIMEOUT_S),
    }
    for name, call in calls.items():
        with pytest.raises(Unavailable):
            pytest.fail(f"{name}: {await asyncio.wait_for(call(), DEADLINE_S)}")


async def test_writes_are_uncertain_or_unavailable_in_time(lost: Store) -> None:
    calls = {
        "txn": lambda: lost.txn(WRITE, timeout_s=TIMEOUT_S),
        "grant": lambda: lost.grant(5, timeout_s=TIMEOUT_S),
        "revoke": lambda: lost.revoke(1, timeout_s=TIMEOUT_S),
    }
    for name, call in calls.items():
        with pytest.raises((Unavailable, CommitUncertain)):
            pytest.fail(f"{name}: {await asyncio.wait_for(call(), DEADLINE_S)}")


async def test_every_call_to_etcd_has_the_timeout_of_its_caller() -> None:
    remaining_s: list[float] = []

    class RecordingService(grpc.GenericRpcHandler):
        def service(self, handler_call_details: grpc.HandlerCallDetails) -> grpc.RpcMethodHandler:
            async def reject(requests: object, context: grpc.aio.ServicerContext) -> None:
                remaining_s.append(context.time_remaining())
                await context.abort(grpc.StatusCode.UNAVAILABLE, "etcdserver: no leader")

            return grpc.stream_stream_rpc_method_handler(reject)

    server = grpc.aio.server(handlers=[RecordingService()])
    store = EtcdStore(f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}")
    await server.start()
    calls = (
        partial(store.read_page, "/"),
        store.current_revision,
        partial(store.keep_alive, 1),
        partial(store.txn, WRITE),
        partial(store.grant, 5),
        partial(store.revoke, 1),
    )
    try:
        for call in calls:
            remaining_s.clear()
            while not remaining_s:  # a call that cannot connect in time fails without reaching the server
                with pytest.raises((Unavailable, CommitUncertain)):
                    await call(timeout_s=NEVER_S)
            assert remaining_s == [pytest.approx(NEVER_S, abs=DEADLINE_S)], call
    finally:
        await store.close()
        await server.stop(0)


@pytest.mark.parametrize("closed_after_s", [0.0, 0.01, TIMEOUT_S])
async def test_a_watch_is_unavailable_or_silent_until_it_is_closed(lost: Store, closed_after_s: float) -> None:
    watch = lost.watch("/", start_revision=1)

    async def follow() -> str:
        try:
            async for _ in watch:
                return "a batch"
        except Unavailable:
            return "unavailable"
        return "closed"

    following = asyncio.create_task(follow())
    await asyncio.wait({following}, timeout=closed_after_s)  # it may still be connecting
    await watch.request_progress()
    await watch.close()
    assert await asyncio.wait_for(following, DEADLINE_S) in ("unavailable", "closed")
