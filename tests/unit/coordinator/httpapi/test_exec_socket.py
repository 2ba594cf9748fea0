"""The WebSocket for ExecTask: messages, flow control, access checks and cleanup."""

import asyncio

import aiohttp
import pytest

from cloudless.coordinator.httpapi import exec_socket
from cloudless.coordinator.httpapi.exec_socket import ACK, WINDOW
from cloudless.core.identity.access_rules import RULES
from cloudless.errors import Denied
from cloudless.rpc.v1.exec_pb2 import ExecOutput, ExecStarted, ExecTaskResponse
from tests.unit.coordinator.httpapi.serving import serving

METHOD = "cloudless.rpc.v1.TaskService/ExecTask"


class Programs:
    """A fake ExecTask handler with the programs `head`, `yes` and `sleep`."""

    def __init__(self):
        self.stopped = asyncio.Event()

    async def __call__(self, requests, context):
        (program,) = (await anext(requests)).start.command
        try:
            yield ExecTaskResponse(started=ExecStarted(task_id="t1"))
            if program == "sleep":
                await asyncio.Event().wait()
            while program == "yes":
                yield ExecTaskResponse(output=ExecOutput(data=b"y"))
            yield ExecTaskResponse(output=ExecOutput(data=(await anext(requests)).input))
            yield ExecTaskResponse(exit_code=0)
        finally:
            self.stopped.set()


@pytest.fixture
async def served():
    async with serving() as served:
        served.handlers["ExecTask"] = Programs()
        yield served


async def start(served, program):
    socket = await served.session.ws_connect(served.base + "/v1/exec")
    await socket.send_json({"start": {"command": [program]}})
    assert [await socket.receive_json(), await socket.receive_json()] == [ACK, {"started": {"taskId": "t1"}}]
    await socket.send_json(ACK)
    return socket


async def read_error(served, socket):
    (message,) = [message.json() async for message in socket]
    assert served.handlers["ExecTask"].stopped.is_set()
    return message["error"]["code"]


async def read_rejection(served, **options):
    with pytest.raises(aiohttp.WSServerHandshakeError) as rejection:
        await served.session.ws_connect(served.base + "/v1/exec", **options)
    return rejection.value.status


def deny(*arguments):
    raise Denied("access was revoked")


async def test_a_command_receives_input_and_returns_its_output_and_exit_code(served):
    socket = await start(served, "head")
    await socket.send_json({"input": "/wA="})
    assert await socket.receive_json() == ACK
    for expected in ({"output": {"data": "/wA="}}, {"exitCode": "0"}):
        assert await socket.receive_json() == expected
        await socket.send_json(ACK)
    assert [message async for message in socket] == []
    assert served.outcomes == [(METHOD, "ok")]


async def test_output_waits_for_acknowledgements(served):
    socket = await start(served, "yes")
    for _ in range(WINDOW):
        await socket.receive_json()
    await socket.send_json(ACK)
    assert "output" in await socket.receive_json()
    await socket.send_str("end")
    assert await read_error(served, socket) == "invalid-spec"


async def test_closing_the_socket_stops_a_command_that_does_not_read_its_input(served):
    socket = await start(served, "sleep")
    for _ in range(WINDOW):
        await socket.send_json({"input": "eA=="})
    await socket.close()
    await served.handlers["ExecTask"].stopped.wait()


@pytest.mark.parametrize(
    "messages",
    [["{"], ["[]"], ["[" * 50_000], ['{"input": 1}'], ['{"other": 1}'], ['{"ack": 1}'], ["{}"] * (WINDOW + 1)],
)
async def test_invalid_or_excessive_messages_stop_the_command(served, messages):
    socket = await start(served, "sleep")
    for message in messages:
        await socket.send_str(message)
    assert await read_error(served, socket) == "invalid-spec"


async def test_an_idle_command_stops_when_access_is_revoked(served, monkeypatch):
    monkeypatch.setattr(exec_socket, "AUTHORIZE_PERIOD_S", 0.01)
    socket = await start(served, "sleep")
    served.door.check = deny
    assert await read_error(served, socket) == "denied"


async def test_the_handshake_checks_the_origin_and_the_caller(served):
    assert await read_rejection(served, origin="http://evil.example") == 403
    assert (await served.ask("GET", "/v1/exec"))[1]["code"] == "invalid-spec"
    served.door.enter = deny
    assert await read_rejection(served) == 403
    assert (await served.ask("GET", "/v1/exec"))[1]["code"] == "denied"


async def test_a_socket_counts_as_a_stream_until_it_closes(served, monkeypatch):
    monkeypatch.setattr("cloudless.coordinator.httpapi.api.STREAMS_MAX", 1)
    socket = await start(served, "sleep")
    assert await read_rejection(served) == 429
    await socket.send_str("end")
    await read_error(served, socket)
    await (await start(served, "sleep")).close()


def test_the_console_can_derive_the_permission_from_signal_task():
    assert RULES[METHOD] == RULES["cloudless.rpc.v1.TaskService/SignalTask"]
