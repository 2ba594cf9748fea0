"""Port forwarding from a local socket through a coordinator and an agent to a real server socket."""

import asyncio
import os
import select
import socket
import struct
import subprocess
import sys
from contextlib import aclosing, closing
from dataclasses import dataclass
from typing import Any

import pytest

from cloudless.agent.api import port_forward as agent_port_forward
from cloudless.client.operations import port_forward
from cloudless.client.operations.port_forward import RemotePort, forward_connection, listen, resolve_port
from cloudless.client.transport.sync_client import Client
from cloudless.core.model import Port, TaskState
from cloudless.errors import Conflict, NoSpace, NotFound, PortInUse, Unavailable
from cloudless.rpc.v1.exec_pb2 import ForwardPortRequest
from tests.unit.agent.exec_fixtures import World, add_task, world  # noqa: F401
from tests.waiting import DEADLINE_S, until


@dataclass
class Rig:
    world: World
    client: Client
    port: int
    server: socket.socket

    def open(self, port="sql") -> tuple[socket.socket, Any]:
        """Return the socket of a local program, and the future of its forwarding."""
        with listen("127.0.0.1", 0) as listener:
            local = socket.create_connection(listener.getsockname(), DEADLINE_S)
            accepted = listener.accept()[0]
        remote = RemotePort("default", "db", None, port)
        return local, asyncio.ensure_future(asyncio.to_thread(forward_connection, self.client, accepted, remote))

    async def accept(self) -> socket.socket:
        connection = (await asyncio.to_thread(self.server.accept))[0]
        connection.settimeout(DEADLINE_S)
        return connection


@pytest.fixture
async def rig(world, monkeypatch):  # noqa: F811
    add_task(world, "db-0", ports=(Port(name="sql"),))
    await until(lambda: world.runner.tasks["db-0"].state is TaskState.RUNNING)
    monkeypatch.setattr(port_forward, "find_running_task", lambda *_: "db-0")
    with socket.create_server(("127.0.0.1", 0)) as server, closing(Client([world.address], DEADLINE_S)) as client:
        server.settimeout(DEADLINE_S)
        world.runner.tasks["db-0"].ports["sql"] = server.getsockname()[1]
        yield Rig(world, client, server.getsockname()[1], server)


async def read_all(connection):
    return await asyncio.to_thread(lambda: b"".join(iter(lambda: connection.recv(1 << 16), b"")))


async def send_all(connection, data):
    await asyncio.to_thread(connection.sendall, data)
    connection.shutdown(socket.SHUT_WR)


@pytest.mark.parametrize("task_ends_first", [False, True])
async def test_each_direction_carries_all_data_and_ends_separately(rig, task_ends_first):
    local, forwarding = rig.open()
    with local, await rig.accept() as task:
        for sender, receiver in ((local, task), (task, local))[:: -1 if task_ends_first else 1]:
            data = os.urandom(3_000_000)
            _, received = await asyncio.gather(send_all(sender, data), read_all(receiver))
            assert received == data
        await forwarding


async def test_repeated_connections_share_one_audit_event(rig):
    for _ in range(2):
        local, forwarding = rig.open()
        local.close()
        (await rig.accept()).close()
        await forwarding
    events = [(event.kind, event.subject, event.message) for event in rig.world.access.events]
    assert events == [("TaskPortForward", "task/db-0", "connected to port 'sql' on node n1 (default/web)")]


async def test_a_connection_that_cannot_be_audited_is_not_made(rig):
    rig.world.access.refuse = NoSpace("etcd is full")
    local, forwarding = rig.open()
    with local, pytest.raises(NoSpace):
        await forwarding
    rig.server.setblocking(False)
    with pytest.raises(BlockingIOError):
        rig.server.accept()


@pytest.mark.parametrize("lost", ["agent", "coordinator"])
async def test_a_broken_stream_resets_both_sides_instead_of_closing_them(rig, lost):
    local, forwarding = rig.open()
    with local, await rig.accept() as task:
        task.sendall(b"x")
        assert await asyncio.to_thread(local.recv, 1) == b"x"
        await getattr(rig.world, lost).stop(0)
        with pytest.raises(Unavailable):
            await forwarding
        for connection in (local, task):
            with pytest.raises(ConnectionResetError):
                await read_all(connection)


@pytest.mark.parametrize("resetting", ["local", "task"])
async def test_a_reset_reaches_the_other_side(rig, resetting):
    local, forwarding = rig.open()
    with local, await rig.accept() as task:
        task.sendall(b"x")
        assert await asyncio.to_thread(local.recv, 1) == b"x"
        closed, other = (local, task) if resetting == "local" else (task, local)
        closed.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        closed.close()
        with pytest.raises(ConnectionResetError):
            await read_all(other)
        await asyncio.gather(forwarding, return_exceptions=True)


async def test_a_reset_by_the_task_is_not_an_end_of_data_if_the_upload_notices_it_first(rig):
    reset_was_sent, upload_has_failed = asyncio.Event(), asyncio.Event()

    async def generate_requests():
        yield ForwardPortRequest(start={"task_id": "db-0", "port": "sql"})
        asyncio.current_task().add_done_callback(lambda _: upload_has_failed.set())
        await reset_was_sent.wait()
        while True:
            yield ForwardPortRequest(data=b"upload")

    async with aclosing(agent_port_forward.forward_connection(rig.world.runner, generate_requests())) as responses:
        await anext(responses)
        with await rig.accept() as task:
            task.sendall(b"partial")
            assert (await anext(responses)).data == b"partial"
            task.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
        reset_was_sent.set()
        await upload_has_failed.wait()
        with pytest.raises(Conflict, match="was reset"):
            await anext(responses)


def test_a_local_reset_is_not_an_end_of_data_if_the_download_notices_it_first():
    with listen("127.0.0.1", 0) as listener:
        local = socket.create_connection(listener.getsockname())
        with listener.accept()[0] as connection:
            local.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            local.close()
            select.select([connection], [], [])
            with pytest.raises(ConnectionResetError):
                connection.sendall(b"download")
            upload = port_forward._Upload(port_forward.ForwardStart(), connection)
            upload.accepted.put(True)
            assert [request.end_of_data for request in upload] == [False]
            assert upload.is_reset


def test_a_connection_is_reset_if_the_forwarding_process_exits():
    program = """
import os, socket, sys
from types import SimpleNamespace
from cloudless.client.operations import port_forward
port_forward.find_running_task = lambda *_: "db-0"
client = SimpleNamespace(duplex=lambda *_: os._exit(0))
remote = port_forward.RemotePort("default", "db", None, "sql")
port_forward.forward_connection(client, socket.create_connection(("127.0.0.1", int(sys.argv[1]))), remote)
"""
    with listen("127.0.0.1", 0) as listener:
        subprocess.run([sys.executable, "-c", program, str(listener.getsockname()[1])], check=True, timeout=DEADLINE_S)
        with listener.accept()[0] as local, pytest.raises(ConnectionResetError):
            local.recv(1)


async def test_a_port_is_resolved_without_a_connection_or_an_event(rig):
    for port in ("sql", str(rig.port)):
        assert await asyncio.to_thread(resolve_port, rig.client, RemotePort("default", "db", None, port)) == rig.port
    assert rig.world.access.events == []


async def test_a_process_task_gives_no_access_to_other_ports_of_its_node(rig):
    with socket.create_server(("127.0.0.1", 0)) as other:
        local, forwarding = rig.open(str(other.getsockname()[1]))
        with local, pytest.raises(NotFound, match=rf"use one of its TCP ports: sql \({rig.port}\)"):
            await forwarding


async def test_a_port_without_a_server_is_reported(rig):
    rig.server.shutdown(socket.SHUT_RD)
    local, forwarding = rig.open()
    with local, pytest.raises(Conflict, match=f"task db-0 does not accept connections on port {rig.port}"):
        await forwarding


def test_a_local_port_that_is_in_use_is_reported():
    with listen("127.0.0.1", 0) as taken, pytest.raises(PortInUse, match=r"Address already in use.*LOCAL_PORT:PORT"):
        listen("127.0.0.1", taken.getsockname()[1])
