"""Single HTTP requests, on both event loops that the programs use."""

import asyncio
import gzip
import socket
import tempfile
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import uvloop

from cloudless.adapters.docker.engine_errors import EngineApiError
from cloudless.adapters.docker.running_container import http_exchange
from cloudless.adapters.docker.running_container.archives import extract_archive, read_archive
from cloudless.adapters.host.http_client.single_request import InvalidResponseError, open_request, read_body
from cloudless.errors import Conflict

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
HOST = {"Host": "test"}


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return lambda coroutine: request.param(asyncio.wait_for(coroutine, 20))


@asynccontextmanager
async def serve(response=b"", *, closes=True):
    """Respond to the head of each request, without reading its body."""
    heads, writers = [], []

    async def respond(reader, writer):
        writers.append(writer)
        heads.append(await reader.readuntil(b"\r\n\r\n"))
        writer.write(response)
        if closes:
            writer.close()

    directory = tempfile.TemporaryDirectory()
    path = f"{directory.name}/s"
    async with await asyncio.start_unix_server(respond, path):
        try:
            yield SimpleNamespace(endpoint={"path": path}, host=f"unix://{path}", heads=heads)
        finally:
            for writer in writers:
                writer.transport.abort()
            directory.cleanup()


async def generate_endlessly():
    while True:
        yield bytes(1 << 16)


def test_a_request_is_sent_as_given_and_its_response_is_not_interpreted(run, monkeypatch):
    monkeypatch.setenv("http_proxy", "http://127.0.0.1:1")
    body = gzip.compress(b"hello")

    async def get():
        async with serve(b"HTTP/1.1 302 Found\r\nLocation: /b\r\nContent-Encoding: gzip\r\n\r\n" + body) as server:
            async with open_request(server.endpoint, "GET", "/a/../%7e%2F?q=%2f+", HOST) as response:
                assert (response.status, await read_body(response)) == (302, body)
            assert server.heads == [b"GET /a/../%7e%2F?q=%2f+ HTTP/1.1\r\nHost: test\r\nConnection: close\r\n\r\n"]

    run(get())


@pytest.mark.parametrize(
    ("response", "error"),
    [
        (b"", InvalidResponseError),
        (b"SSH-2.0\r\n\r\n", InvalidResponseError),
        (OK + b"Content-Length: 5\r\n\r\nhe", EOFError),
        (CHUNKED + b"2\r\nhe\r\n", EOFError),
    ],
)
def test_an_incomplete_or_malformed_response_fails_without_a_retry(run, response, error):
    async def get():
        async with serve(response) as server:
            with pytest.raises(error):
                async with open_request(server.endpoint, "GET", "/", HOST) as received:
                    await received.read()
            assert len(server.heads) == 1

    run(get())


@pytest.mark.parametrize("size_bytes", [10, 250_000, 4_000_000])
def test_a_sent_chunk_arrives_although_the_connection_is_aborted(run, size_bytes):
    async def receive(server):
        request = b""
        while data := await asyncio.get_running_loop().sock_recv(server, 1 << 16):
            request += data
        return request

    async def send():
        aborts = []

        async def generate():
            yield bytes(size_bytes)
            aborts[0]()

        client, server = socket.socketpair()
        with server:
            server.setblocking(False)
            receiving = asyncio.create_task(receive(server))
            headers = {**HOST, "Content-Length": str(size_bytes)}
            with pytest.raises((InvalidResponseError, OSError)):
                async with open_request({"sock": client}, "POST", "/load", headers, generate(), aborts.append):
                    pass
            return await receiving

    head, _, body = run(send()).partition(b"\r\n\r\n")
    assert b"Content-Type" not in head
    assert body == bytes(size_bytes)


def test_a_body_is_not_resumed_after_a_failed_write(run):
    resumed = []

    async def send():
        client, server = socket.socketpair()

        async def generate():
            server.close()
            yield b"{}"
            resumed.append(True)

        with pytest.raises((InvalidResponseError, OSError)):
            async with open_request({"sock": client}, "POST", "/", HOST, generate()):
                pass

    run(send())
    assert not resumed


@pytest.mark.parametrize("error", [Conflict("no"), TimeoutError()])
def test_the_error_of_a_body_propagates(run, error):
    async def generate():
        yield b"a"
        raise error

    async def send():
        async with serve(closes=False) as server:
            with pytest.raises(type(error)) as raised:
                async with open_request(server.endpoint, "PUT", "/", HOST, generate()):
                    pass
            assert raised.value is error

    run(send())


def test_an_upload_to_a_frozen_server_can_be_cancelled(run):
    async def send():
        async with serve(closes=False) as server:
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0.1), open_request(server.endpoint, "PUT", "/", HOST, generate_endlessly()):
                    pass

    run(send())


def test_docker_can_reject_an_archive_before_its_end(run):
    async def send():
        async with serve(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 9\r\n\r\nread-only", closes=False) as engine:
            with pytest.raises(EngineApiError, match="read-only"):
                await extract_archive(engine, "c", "/", generate_endlessly(), as_container_user=False)

    run(send())


@pytest.mark.parametrize("stalled", ["upload", "engine", "consumer"])
def test_a_stalled_copy_is_aborted(run, monkeypatch, stalled):
    monkeypatch.setattr(http_exchange, "STALL_TIMEOUT_S", 0.1)
    download = CHUNKED + b"10000\r\n%b\r\n" % bytes(1 << 16) * (200 if stalled == "consumer" else 1)

    async def copy(engine):
        if stalled == "upload":
            await extract_archive(engine, "c", "/", generate_endlessly(), as_container_user=False)
        async with read_archive(engine, "c", "/") as chunks:
            await asyncio.sleep(0.3 if stalled == "consumer" else 0)
            async for _ in chunks:
                pass

    async def stall():
        async with serve(b"" if stalled == "upload" else download, closes=False) as engine:
            with pytest.raises(Conflict, match="no data was transferred"):
                await copy(engine)

    run(stall())
