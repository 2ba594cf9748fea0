"""Serve one repository to a local restic process, by converting restic's REST protocol to file operations.

The endpoint listens on the loopback interface and requires a random password. It implements only the part of HTTP that
restic uses, because an HTTP library would stay in the agent's memory after the first backup.

restic can mistake an unreadable file for a damaged file. After a failure of the storage, the endpoint therefore rejects
all further requests, and the failure replaces the result that restic reported.
"""

from __future__ import annotations

import asyncio
import base64
import json
import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager, closing, suppress
from dataclasses import replace
from http import HTTPStatus

from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.errors import CloudlessError, NotFound, TargetFull
from cloudless.rpc.v1.node_storage_pb2 import RepositoryData
from cloudless.rpc.v1.node_storage_pb2 import RepositoryOperation as Operation

CHUNK_BYTES = 512 << 10
UNAUTHENTICATED_MAX = 64
HEADER_TIMEOUT_S = 30.0
_FILE_BYTES_MAX = 1 << 60
_USER = "restic"

RunOperation = Callable[[Operation], AsyncGenerator[RepositoryData, None]]


@asynccontextmanager
async def serve_repository(access: RepositoryAccess, run: RunOperation) -> AsyncIterator[RepositoryAccess]:
    """Yield the location and credentials with which restic reaches the repository until the block exits."""
    password = secrets.token_hex(32)
    endpoint = _Endpoint(run, password)
    server = await asyncio.start_server(endpoint.accept, "127.0.0.1", 0)
    location = f"rest:http://127.0.0.1:{server.sockets[0].getsockname()[1]}/"
    try:
        yield replace(access, location=location, rest_username=_USER, rest_password=password)
    except CloudlessError as error:
        if (cause := endpoint.failure or endpoint.space_error) is not None:
            raise cause from error
        error.message = error.message.replace(location, access.location)
        raise
    finally:
        server.close()
        await endpoint.close()
    if endpoint.failure is not None:
        raise endpoint.failure


class _Exchange:
    """One HTTP request and its response. The connection is not reused."""

    def __init__(self, head: bytes, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        first_line, *lines = head.decode("ascii").split("\r\n")
        self.method, self.path, _ = first_line.split(" ")
        self.headers = {name.lower(): value.strip() for name, _, value in (line.partition(":") for line in lines)}
        self.unread_bytes = int(self.headers.get("content-length", "0"))
        self.has_responded = False
        self._reader = reader
        self._writer = writer

    async def read_chunk(self) -> bytes:
        chunk = await self._reader.readexactly(min(CHUNK_BYTES, self.unread_bytes))
        self.unread_bytes -= len(chunk)
        return chunk

    async def respond(self, status: HTTPStatus, size_bytes: int = 0) -> None:
        self.has_responded = True
        await self.write(
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Length: {size_bytes}\r\n"
            "Content-Type: application/vnd.x.restic.rest.v2\r\nConnection: close\r\n\r\n".encode()
        )

    async def write(self, data: bytes) -> None:
        if self._writer.is_closing():
            raise ConnectionResetError
        self._writer.write(data)
        await self._writer.drain()


class _Endpoint:
    def __init__(self, run: RunOperation, password: str) -> None:
        self._run = run
        self._authorization = "Basic " + base64.b64encode(f"{_USER}:{password}".encode()).decode()
        self._connections: set[asyncio.Task[None]] = set()
        self._unauthenticated: list[asyncio.StreamWriter] = []
        self.failure: CloudlessError | None = None
        self.space_error: TargetFull | None = None

    def accept(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._unauthenticated = [other for other in (*self._unauthenticated, writer) if not other.is_closing()]
        if len(self._unauthenticated) > UNAUTHENTICATED_MAX:  # Idle connections of tasks must not lock restic out.
            self._unauthenticated.pop(0).close()
        connection = asyncio.create_task(self._serve(reader, writer), name="restic-request")
        self._connections.add(connection)
        connection.add_done_callback(self._connections.discard)

    async def close(self) -> None:
        for connection in self._connections:
            connection.cancel()
        await asyncio.gather(*self._connections, return_exceptions=True)

    async def _serve(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with closing(writer), suppress(OSError, EOFError, ValueError, asyncio.LimitOverrunError):
            async with asyncio.timeout(HEADER_TIMEOUT_S):
                exchange = _Exchange(await reader.readuntil(b"\r\n\r\n"), reader, writer)
            if not secrets.compare_digest(exchange.headers.get("authorization", ""), self._authorization):
                return await exchange.respond(HTTPStatus.UNAUTHORIZED)
            self._unauthenticated.remove(writer)
            status = await self._handle(exchange)
            while exchange.unread_bytes:  # Otherwise, restic gets a broken connection instead of the status.
                await exchange.read_chunk()
            if not exchange.has_responded:
                await exchange.respond(status)

    async def _handle(self, exchange: _Exchange) -> HTTPStatus:
        """Serve a request. restic does not retry after the statuses that are used for errors here."""
        try:
            if self.failure is None:
                return await self._dispatch(exchange)
        except NotFound:
            return HTTPStatus.NOT_FOUND
        except TargetFull as error:  # restic must still be able to remove its lock.
            self.space_error = error
            return HTTPStatus.INSUFFICIENT_STORAGE
        except CloudlessError as error:
            # restic tries to delete a file that did not fit, which append-only access does not allow.
            is_cleanup = self.space_error is not None and exchange.method == "DELETE"
            self.failure = self.failure or (None if is_cleanup else error)
        return HTTPStatus.FORBIDDEN

    async def _dispatch(self, exchange: _Exchange) -> HTTPStatus:
        file_type, slash, name = exchange.path.removeprefix("/").partition("/")
        match exchange.method:
            case "POST" if exchange.path == "/?create=true":
                await self._execute(Operation(kind=Operation.CREATE_REPOSITORY))
            case "POST" if exchange.unread_bytes > 0:
                await self._receive_file(exchange, Operation(kind=Operation.WRITE, file_type=file_type, name=name))
            case "GET" if slash and not name:
                await self._send_listing(exchange, file_type)
            case "GET" | "HEAD":
                await self._send_file(exchange, Operation(kind=Operation.READ, file_type=file_type, name=name))
            case "DELETE":
                await self._execute(Operation(kind=Operation.DELETE, file_type=file_type, name=name))
            case _:
                return HTTPStatus.FORBIDDEN
        return HTTPStatus.OK

    async def _execute(self, operation: Operation) -> list[RepositoryData]:
        return [response async for response in self._run(operation)]

    async def _receive_file(self, exchange: _Exchange, operation: Operation) -> None:
        operation.upload_id, operation.size_bytes = secrets.token_hex(16), exchange.unread_bytes
        while exchange.unread_bytes:
            # A message keeps the memory of replaced values, so each chunk needs a new message.
            chunk = Operation(offset=operation.size_bytes - exchange.unread_bytes, data=await exchange.read_chunk())
            chunk.MergeFrom(operation)
            await self._execute(chunk)

    async def _send_listing(self, exchange: _Exchange, file_type: str) -> None:
        responses = await self._execute(Operation(kind=Operation.LIST, file_type=file_type))
        files = [{"name": name, "size": size} for response in responses for name, size in response.files.items()]
        body = json.dumps(files).encode()
        await exchange.respond(HTTPStatus.OK, len(body))
        await exchange.write(body)

    async def _send_file(self, exchange: _Exchange, operation: Operation) -> None:
        byte_range = re.fullmatch(r"bytes=(\d+)-(\d*)", exchange.headers.get("range", ""))
        start = int(byte_range[1]) if byte_range else 0
        end = int(byte_range[2]) + 1 if byte_range and byte_range[2] else _FILE_BYTES_MAX
        operation.offset, operation.size_bytes = start, 0 if exchange.method == "HEAD" else end - start
        async with aclosing(self._run(operation)) as responses:
            # restic detects a truncated file by the length of the response.
            size_bytes = max(0, min(end, (await anext(responses)).size_bytes) - start)
            await exchange.respond(HTTPStatus.PARTIAL_CONTENT if byte_range else HTTPStatus.OK, size_bytes)
            async for response in responses:
                await exchange.write(response.data)
