"""Plain HTTP request and response types that keep handlers independent of the server library."""

from __future__ import annotations

import ssl
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine, Mapping
from dataclasses import dataclass, field
from typing import Protocol, TypeAlias

JSON = "application/json"
TEXT = "text/plain"
WEBSOCKET_PROTOCOL = "cloudless.v1"


@dataclass(frozen=True, slots=True)
class HttpCaller:
    """The address of an HTTP client and its verified PEM certificate, which is empty if the client sent none.

    The session fields are set only after a request to the published console has passed its origin check.
    `is_local` is true if the connection comes from the server's own address.
    """

    address: str
    certificate_pem: bytes
    session_token: str = field(default="", repr=False)
    session_user: str = ""
    is_local: bool = False

    @property
    def quota_key(self) -> str:
        """The key for per-client limits. Signed-in users who share an address have separate limits."""
        return f"person/{self.session_user}" if self.session_user else self.address

    @classmethod
    def of(cls, address: str, certificate_der: bytes | None, *, is_local: bool = False) -> HttpCaller:
        certificate_pem = ssl.DER_cert_to_PEM_cert(certificate_der).encode() if certificate_der else b""
        return cls(address, certificate_pem, is_local=is_local)


@dataclass(frozen=True, slots=True)
class HttpRequest:
    """An HTTP request.

    `path` and `query` are still percent-encoded, and the names in `headers` are lowercase. `read` reads the body on
    demand. It raises TooLarge if the body is too large, and InvalidSpec if the body does not arrive in time.
    """

    verb: str
    path: str
    query: str
    headers: Mapping[str, str]
    caller: HttpCaller
    read: Callable[[], Awaitable[bytes]]
    secure: bool = False


@dataclass(frozen=True, slots=True)
class HttpResponse:
    """A complete HTTP response. If `text` is a string, it is encoded as UTF-8. Bytes are sent unchanged."""

    status: int
    text: str | bytes
    content_type: str = TEXT
    headers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class StreamingResponse:
    """A streaming HTTP response. `close` is always called, when the stream ends or the client disconnects."""

    content_type: str
    chunks: AsyncIterator[bytes]
    close: Callable[[], Awaitable[None]]
    headers: Mapping[str, str] = field(default_factory=dict)


class WebSocket(Protocol):
    """An open WebSocket that carries text messages."""

    async def receive(self) -> str | None:
        """Return the next message. Return None if the connection is closed or the message is not valid text."""

    async def send(self, text: str) -> None:
        """Send a message. Raises ConnectionError."""


@dataclass(frozen=True, slots=True)
class WebSocketResponse:
    """Accepts a WebSocket handshake.

    The socket is closed when `serve` returns. `close` is always called, even if the handshake fails.
    """

    serve: Callable[[WebSocket], Coroutine[None, None, None]]
    close: Callable[[], Awaitable[None]]
    headers: Mapping[str, str] = field(default_factory=dict)


def is_websocket_handshake(request: HttpRequest) -> bool:
    return request.verb == "GET" and request.headers.get("upgrade", "").strip().lower() == "websocket"


AnyResponse: TypeAlias = HttpResponse | StreamingResponse | WebSocketResponse
RequestHandler: TypeAlias = Callable[[HttpRequest], Awaitable[AnyResponse]]
