"""Single HTTP requests, on both event loops that the programs use."""

import asyncio
import gzip
import socket
import tempfile
import threading
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import Mock, patch

import pytest
import uvloop

from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError
from cloudless.adapters.docker.running_container import http_exchange
from cloudless.adapters.docker.running_container.archives import extract_archive, read_archive
from cloudless.adapters.host.http_client import InvalidResponseError, connect_tcp, connect_unix, fetch
from cloudless.errors import Conflict
from tests.waiting import DEADLINE_S, until

OK = b"HTTP/1.1 200 OK\r\n"
CHUNKED = OK + b"Transfer-Encoding: chunked\r\n\r\n"
HOST = {"Host": "test"}


@pytest.fixture(params=[asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])
def run(request):
    return lambda coroutine: request.param(asyncio.wait_for(coroutine, DEADLINE_S))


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
            yield SimpleNamespace(path=path, request_probe=lambda: None, host=f"unix://{path}", heads=heads)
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
            assert await fetch(connect_unix(server.path), "GET", "/a/../%7e%2F?q=%2f+", HOST) == (302, body)
            assert [head.split(b"\r\n")[0] for head in server.heads] == [b"GET /a/../%7e%2F?q=%2f+ HTTP/1.1"]

    run(get())


def test_a_request_over_tcp_returns_the_response(run):
    async def respond(reader, writer):
        await reader.readuntil(b"\r\n\r\n")
        writer.write(CHUNKED + b"2\r\nhe\r\n0\r\n\r\n")
        writer.close()

    async def get():
        async with await asyncio.start_server(respond, "127.0.0.1", 0) as server:
            return await fetch(await connect_tcp(*server.sockets[0].getsockname()), "GET", "/", HOST)

    assert run(get()) == (200, b"he")


@pytest.mark.parametrize("response", [b"", b"SSH-2.0\r\n\r\n"])
def test_a_response_that_is_not_http_fails_without_a_retry(run, response):
    async def get():
        async with serve(response) as server:
            with pytest.raises(InvalidResponseError):
                await fetch(connect_unix(server.path), "GET", "/", HOST)
            assert len(server.heads) == 1

    run(get())


@pytest.mark.parametrize("response", [OK + b"Content-Length: 5\r\n\r\nhe", CHUNKED + b"2\r\nhe\r\n"])
def test_an_incomplete_archive_is_an_error(run, response):
    async def download(engine):
        async with read_archive(engine, "c", "/") as chunks:
            return [chunk async for chunk in chunks]

    async def copy():
        async with serve(response) as engine:
            with pytest.raises(EngineUnavailableError):
                await download(engine)

    run(copy())


@pytest.mark.parametrize("size_bytes", [10, 4_000_000])
def test_a_sent_request_arrives_although_it_is_cancelled(run, size_bytes):
    async def send():
        client, server = socket.socketpair()
        sending = asyncio.create_task(fetch(client, "POST", "/", HOST, bytes(size_bytes), lambda: sending.cancel()))
        with server, server.makefile("rb") as stream:
            return await asyncio.to_thread(stream.read)

    assert run(send()).partition(b"\r\n\r\n")[2] == bytes(size_bytes)


def test_a_failed_write_does_not_count_as_sent(run):
    sent = []
    client, server = socket.socketpair()
    server.close()
    with pytest.raises(BrokenPipeError):
        run(fetch(client, "POST", "/", HOST, b"{}", lambda: sent.append(True)))
    assert not sent


def test_the_error_of_an_archive_propagates(run):
    async def generate():
        yield b"a"
        raise Conflict("the source has changed")

    async def send():
        async with serve(closes=False) as engine:
            with pytest.raises(Conflict, match="the source has changed"):
                await extract_archive(engine, "c", "/", generate(), as_container_user=False)

    run(send())


def test_cancelled_requests_to_a_frozen_server_leave_no_thread(run):
    async def send():
        async with serve(closes=False) as engine:
            requests = [fetch(connect_unix(engine.path), "GET", "/", HOST) for _ in range(50)]
            requests.append(extract_archive(engine, "c", "/", generate_endlessly(), as_container_user=False))
            tasks = [asyncio.create_task(request) for request in requests]
            await until(lambda: len(engine.heads) == len(tasks))
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)
            assert all(task.cancelled() for task in tasks)

    run(send())
    assert not [thread for thread in threading.enumerate() if thread.name.startswith("http_")]


def test_docker_can_reject_an_archive_before_its_end(run):
    async def send():
        async with serve(b"HTTP/1.1 403 Forbidden\r\nContent-Length: 9\r\n\r\nread-only", closes=False) as engine:
            with pytest.raises(EngineApiError, match="read-only"):
                await extract_archive(engine, "c", "/", generate_endlessly(), as_container_user=False)

    run(send())


@pytest.mark.extended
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


async def test_an_error_of_the_callback_fails_the_request():
    async with serve(OK + b"\r\n") as server:
        with pytest.raises(OSError, match="cannot bind"):
            await fetch(connect_unix(server.path), "GET", "/", HOST, on_sent=Mock(side_effect=OSError("cannot bind")))


async def test_a_host_without_free_threads_causes_an_os_error():
    client, server = socket.socketpair()
    with server, patch("threading.Thread.start", side_effect=RuntimeError), pytest.raises(BlockingIOError):
        await fetch(client, "GET", "/", HOST)
