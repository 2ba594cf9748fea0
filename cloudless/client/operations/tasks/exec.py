"""Run a command in a task's environment, and stream its input and output.

Input is accepted only after the command has started, so that no input is lost on an unreachable coordinator.
"""

from __future__ import annotations

import queue
import threading
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from typing import cast

from cloudless.client.transport.rpc_catalog import EXEC_TASK, EXEC_TASK_AS_USER
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Unavailable
from cloudless.rpc.v1.exec_pb2 import ExecStart, ExecTaskRequest, ExecTaskResponse, TerminalSize

INPUT_BYTES = 32 * 1024
QUEUED_REQUESTS_MAX = 16
_END_CHECK_PERIOD_S = 0.2


class _RequestStream:
    """The request stream to one coordinator: a start message followed by queued requests. None ends the stream."""

    def __init__(self, start: ExecStart) -> None:
        self._waiting: queue.Queue[ExecTaskRequest | None] = queue.Queue(QUEUED_REQUESTS_MAX)
        self._start = start
        self._has_ended = False

    def __iter__(self) -> Iterator[ExecTaskRequest]:
        yield ExecTaskRequest(start=self._start)
        while (request := self._waiting.get()) is not None:
            yield request

    def put(self, request: ExecTaskRequest) -> None:
        """Queue a request, and block while the queue is full. The request is dropped if the stream has ended."""
        while not self._has_ended:
            with suppress(queue.Full):
                return self._waiting.put(request, timeout=_END_CHECK_PERIOD_S)

    def put_nowait(self, request: ExecTaskRequest | None) -> None:
        """Queue a request without blocking, or drop it if the queue is full. For signal handlers and shutdown."""
        with suppress(queue.Full):
            self._waiting.put_nowait(request)

    def end(self) -> None:
        self._has_ended = True
        while True:
            with suppress(queue.Empty):
                self._waiting.get_nowait()
            try:
                self._waiting.put_nowait(None)
                return
            except queue.Full:
                continue


class ExecSession:
    """A running command. One thread may send input while another thread reads the output."""

    def __init__(self, requests: _RequestStream, responses: Iterator[ExecTaskResponse]) -> None:
        self._requests = requests
        self._responses = responses
        self.exit_code = -1
        """The exit code of the command. It is set when `read_output` ends."""

    def write_input(self, data: bytes) -> None:
        for start in range(0, len(data), INPUT_BYTES):
            self._requests.put(ExecTaskRequest(input=data[start : start + INPUT_BYTES]))

    def close_input(self) -> None:
        self._requests.put(ExecTaskRequest(end_of_input=True))

    def resize_terminal(self, columns: int, rows: int) -> None:
        """Change the size of the command's terminal. This method never blocks, so a signal handler may call it."""
        self._requests.put_nowait(ExecTaskRequest(resize=TerminalSize(columns=columns, rows=rows)))

    def read_output(self) -> Iterator[tuple[str, bytes]]:
        """Yield the stream name and data of each output chunk until the command exits.

        Raises Unavailable if the connection is lost first.
        """
        for response in self._responses:
            match response.WhichOneof("body"):
                case "output":
                    yield response.output.stream, response.output.data
                case "exit_code":
                    self.exit_code = response.exit_code
                    return
        raise Unavailable(
            "the connection was lost while the command was running",
            hint="losing the connection also stops the command in the task",
        )


@contextmanager
def start_command(
    client: Client,
    task_id: str,
    command: Sequence[str],
    *,
    stdin: bool = False,
    terminal_size: tuple[int, int] | None = None,
    user: str = "",
) -> Iterator[ExecSession]:
    """Start a command in a task. The command is terminated if it is still running when the `with` block exits.

    If `terminal_size` (columns and rows) is given, the command gets a terminal. `user` selects another user in a
    container, as USER or USER:GROUP.
    """
    terminal = TerminalSize(columns=terminal_size[0], rows=terminal_size[1]) if terminal_size else None
    start = ExecStart(task_id=task_id, command=command, stdin=stdin, terminal=terminal, user=user)
    method = EXEC_TASK_AS_USER if user else EXEC_TASK
    opened: list[_RequestStream] = []

    def open_requests() -> Iterator[ExecTaskRequest]:
        for earlier in opened:
            earlier.end()
        opened.append(_RequestStream(start))
        return iter(opened[-1])

    with closing(cast("Generator[ExecTaskResponse]", client.duplex(method, open_requests))) as responses:
        try:
            first = next(responses, ExecTaskResponse())
            if first.WhichOneof("body") != "started":
                raise Unavailable("cannot determine whether the remote command was started")
            yield ExecSession(opened[-1], responses)
        finally:
            for requests in opened:
                requests.end()


@dataclass(frozen=True, slots=True)
class ExecResult:
    """The exit code and the complete output of a command."""

    exit_code: int
    stdout: bytes
    stderr: bytes


def execute_command(client: Client, task_id: str, command: Sequence[str], *, stdin: bytes | None = None) -> ExecResult:
    """Run a command in a task, wait until it exits, and return its output. `stdin` is the command's complete input."""
    stdout, stderr = bytearray(), bytearray()
    with start_command(client, task_id, command, stdin=stdin is not None) as session:
        if stdin is not None:  # a command may have to write output before it reads more input
            threading.Thread(target=_send_input, args=(session, stdin), name="exec-input", daemon=True).start()
        for stream, data in session.read_output():
            (stderr if stream == "stderr" else stdout).extend(data)
    return ExecResult(session.exit_code, bytes(stdout), bytes(stderr))


def _send_input(session: ExecSession, data: bytes) -> None:
    session.write_input(data)
    session.close_input()
