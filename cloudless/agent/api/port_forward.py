"""Carry one TCP connection between a coordinator's stream and a port of a task.

Each direction ends with an explicit `end_of_data` message. If the stream ends without it, the connection is reset, so
that the task cannot mistake an interrupted upload for a complete one.

All ports of a container are reachable, even on loopback. An agent without root on the Docker host reaches only the
declared and discovered ports. A process shares the node's network, so only its declared ports are reachable.
"""

from __future__ import annotations

import asyncio
import socket
import struct
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import nullcontext, suppress

from cloudless.adapters.docker.container_sockets import create_container_sockets
from cloudless.adapters.grpc.start_message import read_start_message
from cloudless.agent.api.missing_task import build_missing_task_error
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.model import TaskState
from cloudless.core.tasks.forwarded_ports import ForwardedPort, resolve_port
from cloudless.errors import Conflict
from cloudless.rpc.v1 import exec_pb2 as pb

CONNECT_TIMEOUT_S = 3.0
DATA_BYTES = 64 * 1024
_LOOPBACK = {socket.AF_INET: "127.0.0.1", socket.AF_INET6: "::1"}
_RESET_ON_CLOSE, _FINISH_ON_CLOSE = struct.pack("ii", 1, 0), struct.pack("ii", 0, 0)


async def forward_connection(
    runner: TaskRunner,
    requests: AsyncIterator[pb.ForwardPortRequest],
    source_address: str = "",
    *,
    is_user: bool = False,
) -> AsyncGenerator[pb.ForwardPortResponse, None]:
    """With `source_address`, the task sees the connection as coming from that loopback address."""
    start = (await read_start_message(requests)).start
    task = runner.tasks.get(start.task_id)
    target = runner.starter.find_probe_target(task) if task is not None else None
    if task is None or target is None:
        raise build_missing_task_error(runner, start.task_id)
    if task.state is not TaskState.RUNNING:
        raise Conflict(f"task {task.id} is not running", hint="run `cloudless task list` to list the running tasks")
    port = resolve_port(task.desired.spec, task.ports, start.port)
    started = pb.ForwardPortResponse(started=pb.ForwardStarted(port=port.number))
    if start.dry_run:
        yield started
        return
    session = runner.accesses.track_session(task.id) if is_user else nullcontext()
    with session, await _connect(task.id, task.pid, target.host, port, source_address) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
        yield started
        sending = asyncio.create_task(_send_to_task(requests, connection), name="forward-input")
        try:
            while data := await asyncio.get_running_loop().sock_recv(connection, DATA_BYTES):
                yield pb.ForwardPortResponse(data=data)
            # The kernel reports a reset only once. If a write received the error, the read ends as if it were complete.
            if sending.done() and isinstance(sending.exception(), ConnectionResetError):
                await sending
            yield pb.ForwardPortResponse(end_of_data=True)
            await sending
        except OSError as error:
            raise Conflict(f"the connection to port {port.number} of task {task.id} was reset") from error
        finally:
            sending.cancel()
            await asyncio.gather(sending, return_exceptions=True)


async def _send_to_task(requests: AsyncIterator[pb.ForwardPortRequest], connection: socket.socket) -> None:
    async for request in requests:
        if request.end_of_data:
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _FINISH_ON_CLOSE)
            with suppress(OSError):  # The task has already closed the connection.
                connection.shutdown(socket.SHUT_WR)
            return
        await asyncio.get_running_loop().sock_sendall(connection, request.data)
    connection.shutdown(socket.SHUT_RD)  # This ends the pending read without sending anything to the task.


async def _connect(
    task_id: str, pid: int, node_address: str, port: ForwardedPort, source_address: str
) -> socket.socket:
    """Connect to the port on the task's loopback interface, or else at the node's address. Raises Conflict."""
    candidates: list[tuple[socket.socket, tuple[str, int]]] = []
    if port.isolated:
        inside = await asyncio.to_thread(create_container_sockets, pid)
        candidates += [(candidate, (_LOOPBACK[candidate.family], port.number)) for candidate in inside]
    else:
        candidates.append((socket.socket(), ("127.0.0.1", port.node_port)))
    if port.node_port:
        family = socket.AF_INET6 if ":" in node_address else socket.AF_INET
        candidates.append((socket.socket(family), (node_address, port.node_port)))
    if not candidates:
        raise Conflict(
            f"port {port.number} of task {task_id} is not declared, and the agent cannot enter the task's network",
            hint="declare the port in `spec.ports`, or run the agent as root on the Docker host",
        )
    try:
        for candidate, address in candidates:
            candidate.setblocking(False)
            with suppress(OSError):
                if source_address:
                    candidate.bind((source_address, 0))
                async with asyncio.timeout(CONNECT_TIMEOUT_S):
                    await asyncio.get_running_loop().sock_connect(candidate, address)
                return candidate.dup()
    finally:
        for candidate, _ in candidates:
            candidate.close()
    raise Conflict(
        f"task {task_id} does not accept connections on port {port.number}",
        hint=f"check the port number, and run `cloudless task logs {task_id}` to see whether the program has started",
    )
