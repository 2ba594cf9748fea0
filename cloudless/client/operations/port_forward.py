"""Forward local TCP connections to a port of a workload through the API.

Each connection is a separate stream and selects its task when it is opened. Forwarding therefore continues after a
rollout or the failure of a coordinator. A connection whose stream breaks is reset instead of closed, so that neither
side mistakes an interrupted transfer for a complete one.
"""

from __future__ import annotations

import contextvars
import queue
import selectors
import socket
import struct
import threading
from collections.abc import Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass
from typing import NoReturn

from cloudless.client.operations.tasks.queries import find_running_task
from cloudless.client.progress import warn
from cloudless.client.transport.rpc_catalog import FORWARD_PORT
from cloudless.client.transport.sync_client import Client
from cloudless.errors import CloudlessError, PortInUse, Unavailable
from cloudless.rpc.v1.exec_pb2 import ForwardPortRequest, ForwardStart

DATA_BYTES = 64 * 1024
CONNECTIONS_MAX = 100
"""Further local connections wait until an open connection ends."""
_RESET_ON_CLOSE, _FINISH_ON_CLOSE = struct.pack("ii", 1, 0), struct.pack("ii", 0, 0)


@dataclass(frozen=True, slots=True)
class RemotePort:
    """A port of a workload, by number or name. If `slot` is None, the lowest slot with a running task is used."""

    namespace: str
    workload: str
    slot: int | None
    port: str


def resolve_port(client: Client, remote: RemotePort) -> int:
    """Check that the caller may forward to the port, and return its number. No connection is made."""
    request = ForwardPortRequest(start=_build_start(client, remote))
    request.start.dry_run = True
    (response,) = client.duplex(FORWARD_PORT, lambda: iter([request]))
    return response.started.port


def listen(address: str, port: int) -> socket.socket:
    """Open a local listening socket. Port 0 selects a free port. Raises PortInUse."""
    try:
        return socket.create_server((address, port), family=socket.AF_INET6 if ":" in address else socket.AF_INET)
    except OSError as error:
        raise PortInUse(
            f"cannot listen on port {port} of local address {address}: {(error.strerror or '').partition(' (')[0]}",
            hint="choose another local port with LOCAL_PORT:PORT, or use :PORT for any free port",
        ) from error


def forward_ports(client: Client, listeners: Mapping[socket.socket, RemotePort]) -> NoReturn:
    """Accept and forward connections until the program is interrupted. Failed connections are reported as warnings."""
    free = threading.Semaphore(CONNECTIONS_MAX)

    def serve(connection: socket.socket, remote: RemotePort) -> None:
        try:
            forward_connection(client, connection, remote)
        except CloudlessError as error:
            warn(f"a connection to port {remote.port} failed: {error}")
        finally:
            free.release()

    with selectors.DefaultSelector() as selector:
        for listener in listeners:
            selector.register(listener, selectors.EVENT_READ, listener)
        while True:
            for key, _ in selector.select():
                free.acquire()
                arguments = (serve, key.data.accept()[0], listeners[key.data])
                threading.Thread(target=contextvars.copy_context().run, args=arguments, daemon=True).start()


def forward_connection(client: Client, connection: socket.socket, remote: RemotePort) -> None:
    """Forward one local connection until both directions have ended, and close it."""
    uploads: list[_Upload] = []

    def open_requests() -> Iterator[ForwardPortRequest]:
        uploads.append(_Upload(start, connection))
        return iter(uploads[-1])

    with connection:
        try:
            # The option is set in advance, so that the connection is also reset if this process exits.
            connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _RESET_ON_CLOSE)
            start = _build_start(client, remote)
            if connection.family != socket.AF_UNIX:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            for response in client.duplex(FORWARD_PORT, open_requests):
                if response.HasField("started"):
                    uploads[-1].accepted.put(True)
                elif response.end_of_data:
                    uploads[-1].download_has_ended = True
                    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, _FINISH_ON_CLOSE)
                    connection.shutdown(socket.SHUT_WR)
                else:
                    connection.sendall(response.data)
            if not uploads[-1].download_has_ended and not uploads[-1].is_reset:
                raise Unavailable("the stream ended before the task closed the connection")
        except OSError:
            pass  # The local program has closed or reset its connection.
        finally:
            for upload in uploads:
                upload.accepted.put(False)
            with suppress(OSError):
                connection.shutdown(socket.SHUT_RD)  # This ends the pending read of the upload.


class _Upload:
    """The request stream to one coordinator, which gRPC consumes in a thread of its own.

    Local data is read only after the task has accepted the connection, so that a failover loses nothing.
    """

    def __init__(self, start: ForwardStart, connection: socket.socket) -> None:
        self._start = start
        self._connection = connection
        self.accepted: queue.SimpleQueue[bool] = queue.SimpleQueue()
        self.is_reset = False
        self.download_has_ended = False

    def __iter__(self) -> Iterator[ForwardPortRequest]:
        yield ForwardPortRequest(start=self._start)
        if not self.accepted.get():
            return
        try:
            while data := self._connection.recv(DATA_BYTES):
                yield ForwardPortRequest(data=data)
            self._raise_if_reset()
        except OSError:
            self.is_reset = True
            return
        if self.accepted.empty():  # Otherwise the forwarding was aborted, and the local program has not finished.
            yield ForwardPortRequest(end_of_data=True)

    def _raise_if_reset(self) -> None:
        """Distinguish a reset from the end of the local data.

        The kernel reports a reset only once. If the download's `sendall` receives that error, `recv` returns no data.
        """
        try:
            self._connection.getpeername()
        except OSError:
            if not self.download_has_ended:  # A connection that both sides have finished has no peer either.
                raise


def _build_start(client: Client, remote: RemotePort) -> ForwardStart:
    task_id = find_running_task(client, remote.namespace, remote.workload, remote.slot)
    return ForwardStart(task_id=task_id, port=remote.port)
