"""Serve TaskService.ExecTask over a WebSocket, for the console's terminal.

Each text message is an ExecTaskRequest or ExecTaskResponse in JSON, an acknowledgement (`{"ack": 1}`), or a final
`{"error": PROBLEM}`. The command is terminated when the socket closes or the caller loses access.

Browsers cannot pause a WebSocket, so each side may send only `WINDOW` messages that the other side has not yet
acknowledged. This also lets the coordinator read the socket at all times, and detect a disconnect even if the command
does not read its input.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncGenerator, AsyncIterator, Callable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import Any

from google.protobuf import json_format

from cloudless.adapters.http.messages import WebSocket
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1.exec_pb2 import ExecTaskRequest, ExecTaskResponse

WINDOW = 32
AUTHORIZE_PERIOD_S = 1.0
DELIVERY_TIMEOUT_S = 30.0
ACK = {"ack": 1}


@dataclass(frozen=True, slots=True)
class ExecCall:
    """An authenticated call.

    `authorize` raises an error if the caller may not send a request or, for None, has lost access. `describe_error`
    returns a problem document.
    """

    handler: Callable[[AsyncIterator[ExecTaskRequest]], AsyncGenerator[ExecTaskResponse, None]]
    authorize: Callable[[ExecTaskRequest | None], None]
    describe_error: Callable[[Exception], dict[str, Any]]


class ExecSocket:
    """Connects one WebSocket to one command."""

    def __init__(self, socket: WebSocket, call: ExecCall) -> None:
        self._socket = socket
        self._call = call
        self._requests: asyncio.Queue[ExecTaskRequest] = asyncio.Queue(WINDOW)
        self._send_window = asyncio.BoundedSemaphore(WINDOW)
        self._has_exited = False

    async def run(self) -> str:
        """Relay messages until the command exits or the socket closes. Return the outcome for the RPC metrics."""
        try:
            with suppress(ConnectionError):
                await self._relay()
            return "ok" if self._has_exited else "cancelled"
        except Exception as error:
            problem = self._call.describe_error(error)
            with suppress(ConnectionError):
                await self._socket.send(json.dumps({"error": problem}))
            return problem["code"]

    async def _relay(self) -> None:
        tasks = [asyncio.create_task(loop()) for loop in (self._send_responses, self._read_socket, self._watch_access)]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            next(task for task in tasks if task.done()).result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _send_responses(self) -> None:
        async with aclosing(self._call.handler(self._take_requests())) as responses:
            async for response in responses:
                await self._send_window.acquire()
                self._call.authorize(None)
                self._has_exited = response.HasField("exit_code")
                await self._socket.send(json.dumps(json_format.MessageToDict(response)))
        # An acknowledgement that reaches a closed socket resets the connection, which would discard the last output.
        with suppress(TimeoutError):
            async with asyncio.timeout(DELIVERY_TIMEOUT_S):
                for _ in range(WINDOW):
                    await self._send_window.acquire()

    async def _take_requests(self) -> AsyncIterator[ExecTaskRequest]:
        while True:
            request = await self._requests.get()
            await self._socket.send(json.dumps(ACK))
            self._call.authorize(None)
            self._call.authorize(request)
            yield request

    async def _read_socket(self) -> None:
        while (text := await self._socket.receive()) is not None:
            request = _parse_request(text)
            try:
                if request is None:
                    self._send_window.release()
                else:
                    self._requests.put_nowait(request)
            except ValueError as error:
                raise InvalidSpec([FieldViolation("ack", "there is no response to acknowledge")]) from error
            except asyncio.QueueFull as error:
                raise InvalidSpec(
                    [FieldViolation("message", f"at most {WINDOW} requests may be unacknowledged")]
                ) from error

    async def _watch_access(self) -> None:
        while True:
            await asyncio.sleep(AUTHORIZE_PERIOD_S)
            self._call.authorize(None)


def _parse_request(text: str) -> ExecTaskRequest | None:
    """Return the request that a message contains, or None for an acknowledgement. Raises InvalidSpec."""
    try:
        document = json.loads(text)
        if not isinstance(document, dict):
            raise ValueError("expected an object")
        return None if document == ACK else json_format.ParseDict(document, ExecTaskRequest())
    except (json_format.ParseError, ValueError, TypeError, OverflowError, RecursionError) as error:
        raise InvalidSpec(
            [FieldViolation("message", f"is not an ExecTaskRequest in JSON: {str(error)[:200]}")]
        ) from error
