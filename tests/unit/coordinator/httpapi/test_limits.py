"""Who sends or reads too much, too slowly or not at all costs no more than a bound, and holds nobody else up."""

from __future__ import annotations

import asyncio
import gzip
import zlib
from collections.abc import AsyncIterator, Callable
from typing import Any

import pytest

from cloudless.adapters.http import connection_acceptor, server
from cloudless.rpc.v1 import workload_pb2
from tests.unit.coordinator.httpapi.serving import MANIFEST, serving
from tests.waiting import DEADLINE_S


async def test_a_small_body_that_unpacks_to_a_large_one_is_refused() -> None:
    async with serving() as served:
        packed = gzip.compress(b"#" * (8 << 20))
        assert len(packed) < 10_000
        headers = {"Content-Encoding": "gzip", "Content-Type": "application/yaml"}
        status, problem, _ = await served.ask("PUT", "/v1/workloads", data=packed, headers=headers)
        assert (status, problem["code"]) == (413, "too-large")


def pack(megabytes: int) -> bytes:
    """Return so many megabytes of nothing, as gzip."""
    packer = zlib.compressobj(9, zlib.DEFLATED, zlib.MAX_WBITS | 16)
    first = packer.compress(bytes(1 << 20)) + packer.flush(zlib.Z_FULL_FLUSH)
    again = packer.compress(bytes(1 << 20)) + packer.flush(zlib.Z_FULL_FLUSH)
    return first + again * (megabytes - 1)


@pytest.fixture
def decompressed_sizes(monkeypatch: pytest.MonkeyPatch) -> list[int]:
    """Record the size of every chunk that zlib decompresses in this process."""
    sizes: list[int] = []
    create_decompressor = zlib.decompressobj

    class RecordingDecompressor:
        def __init__(self, *args: Any, **kwargs: Any) -> None:
            self._decompressor = create_decompressor(*args, **kwargs)

        def __getattr__(self, name: str) -> Any:
            return getattr(self._decompressor, name)

        def decompress(self, *args: Any, **kwargs: Any) -> bytes:
            chunk = self._decompressor.decompress(*args, **kwargs)
            sizes.append(len(chunk))
            return chunk

    monkeypatch.setattr(zlib, "decompressobj", RecordingDecompressor)
    return sizes


@pytest.mark.parametrize("path", ["/nowhere", "/v1/workloads"])
async def test_the_rest_of_a_refused_body_is_not_unpacked_in_the_event_loop(
    path: str, decompressed_sizes: list[int]
) -> None:
    async with serving() as served:
        packed = pack(megabytes=600)
        assert len(packed) < 1 << 20
        status, _, _ = await served.ask("PUT", path, data=packed, headers={"Content-Encoding": "gzip"})
        assert status in (404, 413)
        assert (await served.ask("GET", "/v1/nodes"))[0] == 200
    assert sum(decompressed_sizes) < 8 << 20


@pytest.mark.parametrize(
    ("encoding", "pack"),
    [
        ("gzip", gzip.compress),
        ("deflate", zlib.compress),
        ("deflate", lambda raw: zlib.compress(raw)[2:-4]),
        ("identity", bytes),
    ],
)
async def test_a_packed_body_is_read(encoding: str, pack: Callable[[bytes], bytes]) -> None:
    async with serving() as served:
        headers = {"Content-Encoding": encoding, "Content-Type": "application/yaml"}
        status, answer, _ = await served.ask("PUT", "/v1/workloads", data=pack(MANIFEST.encode()), headers=headers)
        assert (status, answer["results"][0]["action"]) == (200, "created")


@pytest.mark.parametrize(
    ("encoding", "body", "problem"),
    [
        ("gzip", b"plain", "invalid gzip data"),
        ("gzip", gzip.compress(MANIFEST.encode(), mtime=0)[:-9], "is truncated"),
        ("br", b"x", "the encoding br is not supported; use gzip or deflate"),
    ],
)
async def test_a_body_packed_in_another_way_is_refused(encoding: str, body: bytes, problem: str) -> None:
    async with serving() as served:
        headers = {"Content-Encoding": encoding, "Content-Type": "application/yaml"}
        status, answer, _ = await served.ask("PUT", "/v1/workloads", data=body, headers=headers)
        assert status == 400
        assert problem in str(answer)


async def test_a_body_that_does_not_come_is_not_waited_for_for_ever(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "BODY_MAX_S", 0.1)
    async with serving() as served:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
        writer.write(b"PUT /v1/workloads HTTP/1.1\r\nHost: localhost\r\nContent-Length: 100\r\n\r\nhalf")
        async with asyncio.timeout(DEADLINE_S):
            head = await reader.readuntil(b"\r\n\r\n")
        assert head.startswith(b"HTTP/1.1 400 ")
        writer.close()


async def test_a_stream_that_nobody_reads_is_ended(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(server, "WRITE_TIMEOUT_S", 0.1)
    async with serving() as served:
        told = 0
        ended = asyncio.Event()

        async def read_logs(request: Any, context: Any) -> AsyncIterator[Any]:
            nonlocal told
            try:
                while True:
                    told += 1
                    yield workload_pb2.ReadLogsResponse(data=b"x" * 60_000)
            finally:
                ended.set()

        served.handlers["ReadLogs"] = read_logs
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port, limit=1024)
        writer.write(b"GET /v1/tasks/t1/logs HTTP/1.1\r\nHost: localhost\r\n\r\n")
        await reader.readuntil(b"\r\n\r\n")
        async with asyncio.timeout(DEADLINE_S):
            await ended.wait()
            while served.server._runner.server.connections:  # broken off, though nothing was read
                await asyncio.sleep(0.01)
        assert told < 1_000, "what nobody reads is not made"
        monkeypatch.undo()
        assert (await served.ask("GET", "/v1/nodes"))[0] == 200
        writer.close()


@pytest.mark.extended
async def test_who_does_not_read_its_answers_is_sent_away(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(connection_acceptor, "SEND_TIMEOUT_S", 0.5)
    async with serving() as served:
        reader, writer = await asyncio.open_connection("127.0.0.1", served.port, limit=1024)
        writer.write(b"GET /openapi.json HTTP/1.1\r\nHost: localhost\r\n\r\n" * 100)
        await reader.readuntil(b"\r\n")
        async with asyncio.timeout(DEADLINE_S):
            while served.server._runner.server.connections:
                await asyncio.sleep(0.01)
        writer.close()


async def test_what_is_no_http_ends_its_connection_and_no_other(caplog: pytest.LogCaptureFixture) -> None:
    async with serving() as served:
        for garbage in (
            b"\x16\x03\x01\x00\x00\r\n\r\n",
            b"GET\r\n\r\n",
            b"GET /" + b"x" * 20_000 + b" HTTP/1.1\r\n\r\n",
        ):
            reader, writer = await asyncio.open_connection("127.0.0.1", served.port)
            writer.write(garbage)
            async with asyncio.timeout(DEADLINE_S):
                assert b" 400 " in await reader.readline()
            writer.close()
        assert (await served.ask("GET", "/v1/nodes"))[0] == 200
    assert not caplog.records, "strangers write no errors into our log"
