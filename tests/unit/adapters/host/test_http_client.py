"""The shared HTTP client, on both event loops that the programs use."""

import asyncio
import socket
from contextlib import asynccontextmanager, closing

import pytest
import uvloop

from cloudless.adapters.host.http_client import HttpConnection

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return lambda coroutine: request.param(asyncio.wait_for(coroutine, 60))


@asynccontextmanager
async def connect(response=b"", *, closes=False):
    client, server = socket.socketpair()
    with server, closing(HttpConnection(*await asyncio.open_unix_connection(sock=client))) as connection:
        server.sendall(response)
        server.setblocking(False)
        if closes:
            server.shutdown(socket.SHUT_WR)
        yield connection, server


@pytest.mark.parametrize(
    ("response", "closes"),
    [
        (OK + b"content-LENGTH: 5\r\n\r\nhello", False),
        (CHUNKED + b"2;name=value\r\nhe\r\n3\r\nllo\r\n0\r\n\r\n", False),
        (OK + b"\r\nhello", True),
        (CHUNKED + b"5\r\nhello\r\n", True),
    ],
)
def test_a_body_ends_at_its_length_its_last_chunk_or_the_end_of_the_connection(run, response, closes):
    async def read():
        async with connect(response, closes=closes) as (connection, _):
            return await connection.read_response()

    assert run(read()) == (200, b"hello")


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (OK + b"Content-Le", EOFError),
        (OK + b"Content-Length: 5\r\n\r\nhe", EOFError),
        (CHUNKED + b"2\r\nhe\r\n", EOFError),
        (CHUNKED + b"zz\r\n", ValueError),
        (OK + b"Name: value\r\n" * 200, ValueError),
    ],
)
def test_streaming_an_incomplete_or_malformed_response_fails(run, response, error):
    async def read():
        async with connect(response, closes=True) as (connection, _):
            await connection.read_status()
            await connection.read_headers()
            return [data async for data in connection.read_body()]

    with pytest.raises(error):
        run(read())


@pytest.mark.parametrize("size_bytes", [10, 250_000, 4_000_000])
def test_a_fully_sent_request_arrives_although_the_connection_is_aborted(run, size_bytes):
    async def receive(server):
        request = b""
        while data := await asyncio.get_running_loop().sock_recv(server, 1 << 16):
            request += data
        return request

    async def send():
        async with connect() as (connection, server):
            receiving = asyncio.create_task(receive(server))
            await connection.send_fully("POST", "/load", {"Host": "test"}, bytes(size_bytes))
            connection.close()
            return await receiving

    head, _, body = run(send()).partition(b"\r\n\r\n")
    assert head == b"POST /load HTTP/1.1\r\nConnection: close\r\nHost: test\r\nContent-Length: %d" % size_bytes
    assert len(body) == size_bytes


def test_sending_on_a_lost_connection_raises_a_connection_error(run):
    async def send():
        async with connect() as (connection, _):
            connection.close()
            await asyncio.sleep(0)
            await connection.send_fully("GET", "/", {"Host": "test"}, b"")

    with pytest.raises(ConnectionResetError):
        run(send())
