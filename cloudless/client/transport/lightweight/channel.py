"""Make unary gRPC calls over an `Http2Connection`.

The channel declines a call, before it sends the request, in these cases. The caller then uses the gRPC library:

- The request is large, or the call may take so long that it needs keepalive pings.
- Another thread is using the channel.
- The address is a host name, or a connection has failed or was slow to open. The gRPC library therefore still handles
  reconnection and produces the messages for connection errors.
"""

from __future__ import annotations

import binascii
import math
import threading
import time
from collections.abc import Iterable
from contextlib import suppress
from typing import TYPE_CHECKING

from cloudless.client.transport.call_status import STATUS_CODES, STREAM_REFUSED, CallStatus
from cloudless.client.transport.lightweight.dialer import open_connection
from cloudless.client.transport.lightweight.hpack import Header
from cloudless.client.transport.lightweight.http2 import FRAME_BYTES_MAX, REFUSED_STREAM, Http2Connection, Response
from cloudless.core.identity.identity_uri import ANY_COORDINATOR

if TYPE_CHECKING:
    from cloudless.ports import Credentials

TIMEOUT_S_MAX = 20.0
IDLE_S_MAX = 12.0
"""A coordinator closes a connection that has ignored its keepalive ping, 15 seconds after the last frame."""
_PREFIX_BYTES = 5
_CODE_NAMES = {str(number): name for number, name in enumerate(STATUS_CODES)}


class LightweightChannel:
    """A channel to one coordinator. It connects on first use, and is thread-safe."""

    def __init__(self, address: str, credentials: Credentials | None) -> None:
        self._address = address
        self._credentials = credentials
        self._connection: Http2Connection | None = None
        self._is_usable = True
        self._lock = threading.Lock()

    def call(
        self, path: str, message: bytes, metadata: Iterable[Header], timeout_s: float
    ) -> tuple[CallStatus, bytes] | None:
        """Return the status and the serialized response, or None if the channel declines the call."""
        body = _frame_message(message)
        if len(body) > FRAME_BYTES_MAX or timeout_s > TIMEOUT_S_MAX or not self._lock.acquire(blocking=False):
            return None
        try:
            if not self._is_usable or (connection := self._find_connection(len(body))) is None:
                return None
            headers = (*self._build_headers(path, timeout_s), *metadata)
            return _parse_response(connection.request(headers, body, time.monotonic() + timeout_s))
        except (OSError, ValueError) as error:
            self._is_usable = False
            return CallStatus("UNAVAILABLE", getattr(error, "strerror", None) or str(error), {}), b""
        except BaseException:  # after Ctrl-C, the connection may be in the middle of a frame
            self._disconnect()
            raise
        finally:
            if not self._is_usable:
                self._disconnect()
            self._lock.release()

    def close(self) -> None:
        """Close the connection, as soon as a call in another thread has ended."""
        self._is_usable = False
        if self._lock.acquire(blocking=False):
            self._disconnect()
            self._lock.release()

    def _find_connection(self, body_bytes: int) -> Http2Connection | None:
        with suppress(OSError, ValueError):
            existing = self._connection
            if existing and time.monotonic() - existing.last_received_s < IDLE_S_MAX and existing.can_send(body_bytes):
                return existing
        self._disconnect()
        with suppress(OSError, ValueError):
            self._connection = opened = open_connection(self._address, self._credentials)
            if opened.can_send(body_bytes):
                return opened
        self._is_usable = False
        return None

    def _disconnect(self) -> None:
        connection, self._connection = self._connection, None
        if connection is not None:
            connection.close()

    def _build_headers(self, path: str, timeout_s: float) -> tuple[Header, ...]:
        return (
            (":method", "POST"),
            (":scheme", "http" if self._credentials is None else "https"),
            (":path", path),
            (":authority", self._address if self._credentials is None else ANY_COORDINATOR),
            ("te", "trailers"),
            ("content-type", "application/grpc"),
            ("grpc-accept-encoding", "identity"),
            ("grpc-timeout", f"{math.ceil(timeout_s * 1000)}m"),
        )


def _frame_message(message: bytes) -> bytes:
    return len(message).to_bytes(_PREFIX_BYTES) + message  # the first byte is 0, which means uncompressed


def _parse_response(response: Response | None) -> tuple[CallStatus, bytes]:
    """Return the status and the message of a response. Raises ValueError if it is not a gRPC response."""
    if response is None:
        return CallStatus("DEADLINE_EXCEEDED", "Deadline Exceeded", {}), b""
    if response.reset_code == REFUSED_STREAM:
        return CallStatus("UNAVAILABLE", STREAM_REFUSED, {}), b""
    if response.reset_code is not None:
        return CallStatus("CANCELLED", "the server aborted the call", {}), b""
    if "grpc-status" not in response.headers:
        raise ValueError("the response has no gRPC status")
    code = _CODE_NAMES.get(response.headers["grpc-status"], "UNKNOWN")
    message = bytes(response.body[_PREFIX_BYTES:])
    if code == "OK" and response.body[:_PREFIX_BYTES] != len(message).to_bytes(_PREFIX_BYTES):
        raise ValueError("the response is not one uncompressed gRPC message")
    metadata = {name: _decode_metadata(name, value) for name, value in response.headers.items()}
    return CallStatus(code, _decode_details(response.headers.get("grpc-message", "")), metadata), message


def _decode_metadata(name: str, value: str) -> str | bytes:
    return binascii.a2b_base64(f"{value}==") if name.endswith("-bin") else value  # gRPC omits the padding


def _decode_details(text: str) -> str:
    if "%" not in text:
        return text
    from urllib.parse import unquote

    return unquote(text)
