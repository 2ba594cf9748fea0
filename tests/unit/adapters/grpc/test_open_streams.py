"""A caller that is locked out loses the streams it has: those that are silent, and those that it does not read."""

import asyncio
from contextlib import asynccontextmanager

import grpc
import grpc.aio
import pytest

from cloudless.adapters.grpc import stream_reauthorization
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.errors import Unauthenticated
from cloudless.rpc.v1 import event_pb2, exec_pb2, workload_pb2
from cloudless.rpc.v1.event_pb2_grpc import EventServiceStub
from cloudless.rpc.v1.workload_pb2_grpc import TaskServiceStub
from tests.waiting import DEADLINE_S


class Door:
    locked = False

    def enter(self, method, context):
        pass

    async def read(self, method, message):
        pass

    def check(self, method, message, context):
        if self.locked:
            raise Unauthenticated("person/ann was revoked")


class Streams:
    """Handlers that hold something while their streams last."""

    def __init__(self):
        self.held = 0

    @asynccontextmanager
    async def holding(self):
        self.held += 1
        try:
            yield
        finally:
            self.held -= 1

    async def Watch(self, request, context):
        async with self.holding():
            yield event_pb2.WatchResponse(revision=1)
            await asyncio.Event().wait()

    async def ExecTask(self, requests, context):
        async with self.holding():
            async for _ in requests:
                yield exec_pb2.ExecTaskResponse()
                while True:
                    yield exec_pb2.ExecTaskResponse(output=exec_pb2.ExecOutput(stream="stdout", data=b"x" * 100_000))


@asynccontextmanager
async def serving(door):
    streams, outcomes = Streams(), []
    server = GrpcServer(
        "127.0.0.1:0", "c1", authorizer=door, observe=lambda method, outcome, took_s: outcomes.append(outcome)
    )
    server.add(event_pb2.DESCRIPTOR.services_by_name["EventService"], lambda name: getattr(streams, name))
    server.add(workload_pb2.DESCRIPTOR.services_by_name["TaskService"], lambda name: getattr(streams, name))
    async with grpc.aio.insecure_channel(f"127.0.0.1:{await server.start()}") as channel:
        yield channel, streams, outcomes
    await server.stop(0)


async def read_to_the_end(call):
    """Return why a stream ends, however much it says before."""
    try:
        while await call.read() is not grpc.aio.EOF:
            pass
    except grpc.aio.AioRpcError as error:
        return error.code(), error.details()
    return None


@pytest.mark.extended
async def test_a_silent_stream_and_one_that_nobody_reads_end_when_their_caller_is_locked_out():
    door = Door()
    async with asyncio.timeout(DEADLINE_S), serving(door) as (channel, streams, outcomes):
        silent, unread = EventServiceStub(channel).Watch(event_pb2.WatchRequest()), TaskServiceStub(channel).ExecTask()
        await silent.read()
        await unread.write(exec_pb2.ExecTaskRequest())
        await unread.read()
        assert streams.held == 2
        door.locked = True
        while streams.held:
            await asyncio.sleep(0.01)
        for call in (silent, unread):
            assert await read_to_the_end(call) == (grpc.StatusCode.UNAUTHENTICATED, "person/ann was revoked")
        assert outcomes == ["unauthenticated"] * 2


async def test_a_caller_that_hangs_up_is_nobody_that_was_locked_out():
    async with asyncio.timeout(DEADLINE_S), serving(Door()) as (channel, streams, outcomes):
        call = EventServiceStub(channel).Watch(event_pb2.WatchRequest())
        await call.read()
        call.cancel()
        while not outcomes:
            await asyncio.sleep(0.01)
        assert (streams.held, outcomes) == (0, ["cancelled"])


async def test_a_failure_to_reauthorize_one_stream_does_not_keep_other_streams_open(monkeypatch):
    monkeypatch.setattr(stream_reauthorization, "CHECK_INTERVAL_S", 0.01)
    streams, looks = stream_reauthorization.OpenStreams(), []

    def odd():
        raise KeyError("a bug")

    def revoked():
        looks.append(1)
        if len(looks) > 2:
            raise Unauthenticated("person/ann was revoked")

    async def serve(judge):
        with streams.watched(judge):
            await asyncio.Event().wait()

    tasks = [asyncio.create_task(work) for work in (serve(odd), serve(revoked), streams.run())]
    try:
        with pytest.raises(Unauthenticated):
            await asyncio.wait_for(tasks[1], DEADLINE_S)
    finally:
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)
