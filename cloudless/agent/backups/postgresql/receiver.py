"""Run pg_receivewal for one connection to the server. The leader's next request starts it again."""

from __future__ import annotations

import asyncio
import os
import socket
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import ExitStack, aclosing, suppress
from pathlib import Path

from cloudless.agent.backups.postgresql.programs import Program, ProgramRunner
from cloudless.agent.backups.postgresql.spool import Spool
from cloudless.agent.backups.presets import build_script_command
from cloudless.errors import BackupError, CloudlessError
from cloudless.rpc.v1 import agent_wal_pb2 as pb
from cloudless.rpc.v1.exec_pb2 import ForwardPortResponse

SILENCE_TIMEOUT_S = 20.0
"""The server sends a keepalive message every few seconds."""
STREAMING_AFTER_S = 2.0
"""A rejected connection ends within this time."""
HANDSHAKE_BYTES_MAX = 16_384
"""A server that has sent more is sending its log. If it is idle, its next message can take ten seconds."""
SPACE_CHECK_PERIOD_S = 1.0
LEASE_S = 3_600.0
_SOCKET_NAME = ".s.PGSQL.5432"

OpenRelay = Callable[
    [pb.ReceiveWalRequest, AsyncIterator[pb.RelayWalRequest]], AsyncGenerator[ForwardPortResponse, None]
]


class WalReceiver:
    """`error` is the reason why the last run has ended."""

    def __init__(self, spool: Spool, programs: ProgramRunner, open_relay: OpenRelay, reserve_bytes: int) -> None:
        self._spool = spool
        self._programs = programs
        self._open_relay = open_relay
        self._reserve_bytes = reserve_bytes
        self._task: asyncio.Task[None] | None = None
        self._requested_at_s = 0.0
        self.is_streaming = False
        self.error = ""

    def keep_running(self, request: pb.ReceiveWalRequest) -> None:
        self._requested_at_s = time.monotonic()
        if self._task is None or self._task.done():
            self._task = asyncio.create_task(self._run(request), name="wal-receiver")

    async def stop(self) -> None:
        if (task := self._task) is not None:
            if not task.cancelling():
                task.cancel()
            await asyncio.wait({task})

    async def _run(self, request: pb.ReceiveWalRequest) -> None:
        try:
            await asyncio.to_thread(self._spool.require_space, self._reserve_bytes)
            await asyncio.to_thread(self._spool.remove_truncated)
            with await asyncio.to_thread(_listen, self._spool.path / "socket") as listener:
                async with asyncio.TaskGroup() as group:
                    group.create_task(self._enforce_limits())
                    group.create_task(self._relay(request, listener))
                    group.create_task(self._run_program(request))
        except* Exception as errors:
            self.error = str(errors.exceptions[0]) or repr(errors.exceptions[0])
        finally:
            self.is_streaming = False

    async def _run_program(self, request: pb.ReceiveWalRequest) -> None:
        program = Program(
            title="receiver",
            image=request.image,
            command=build_script_command(["postgresql_offline", "postgresql_wal_receive"], request.stream.id),
            env={"WAL": "/wal", "PGHOST": "/socket", "PGPORT": "5432", "PGPASSWORD": request.secret},
            mounts={"/wal": self._spool.received},
            inputs={"/socket": self._spool.path / "socket"},
        )
        await self._programs.run(program, self._spool.path)
        raise BackupError("the receiver was stopped")

    async def _enforce_limits(self) -> None:
        while time.monotonic() - self._requested_at_s < LEASE_S:
            await asyncio.sleep(SPACE_CHECK_PERIOD_S)
            await asyncio.to_thread(self._spool.require_space, self._reserve_bytes)
        raise BackupError("the receiver was stopped after an hour without a leader")

    async def _relay(self, request: pb.ReceiveWalRequest, listener: socket.socket) -> None:
        """When the connection ends, the program first stores the data that it has received, and then exits."""
        connection, _ = await asyncio.get_running_loop().sock_accept(listener)
        reader, writer = await asyncio.open_unix_connection(sock=connection)
        failure = ""
        try:
            async with aclosing(self._open_relay(request, _read_requests(request, reader))) as responses:
                await self._forward(responses, writer)
        except TimeoutError:
            failure = f"the database on node {request.source_node_id} has stopped responding"
        except CloudlessError as error:
            failure = str(error)
        except ConnectionError:
            pass  # The program has exited, and reports the reason.
        finally:
            writer.close()
        if failure and not self.is_streaming:
            raise BackupError(failure)
        self.is_streaming = False

    async def _forward(self, responses: AsyncIterator[ForwardPortResponse], writer: asyncio.StreamWriter) -> None:
        loop = asyncio.get_running_loop()
        accepted_at_s, received_bytes = loop.time() + STREAMING_AFTER_S, 0
        with ExitStack() as timers:
            async with asyncio.timeout(SILENCE_TIMEOUT_S) as timeout:
                async for response in responses:
                    if response.end_of_data or writer.is_closing():
                        return
                    timeout.reschedule(loop.time() + SILENCE_TIMEOUT_S)
                    writer.write(response.data)
                    await writer.drain()
                    if loop.time() > accepted_at_s:
                        self._mark_streaming()
                    elif received_bytes <= HANDSHAKE_BYTES_MAX < received_bytes + len(response.data):
                        timers.callback(loop.call_at(accepted_at_s, self._mark_streaming).cancel)
                    received_bytes += len(response.data)

    def _mark_streaming(self) -> None:
        self.is_streaming, self.error = True, ""


async def _read_requests(
    request: pb.ReceiveWalRequest, reader: asyncio.StreamReader
) -> AsyncIterator[pb.RelayWalRequest]:
    yield pb.RelayWalRequest(volume_id=request.stream.volume_id, secret=request.secret)
    with suppress(ConnectionError):
        while data := await reader.read(1 << 16):
            yield pb.RelayWalRequest(data=data)


def _listen(directory: Path) -> socket.socket:
    """The socket is bound through a file descriptor, because the length of its path is limited."""
    directory.mkdir(exist_ok=True)
    (directory / _SOCKET_NAME).unlink(missing_ok=True)
    descriptor = os.open(directory, os.O_PATH)
    try:
        listener = socket.create_server(f"/proc/self/fd/{descriptor}/{_SOCKET_NAME}", family=socket.AF_UNIX)
    finally:
        os.close(descriptor)
    listener.setblocking(False)
    return listener
