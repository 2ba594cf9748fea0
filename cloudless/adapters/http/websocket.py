"""Exchange text messages over an aiohttp WebSocket, as a server or as a client."""

from __future__ import annotations

import asyncio
from contextlib import suppress

from cloudless.adapters.http.aiohttp_loader import aiohttp, web

MESSAGE_BYTES_MAX = 128 * 1024
"""The limit for messages that a server receives."""
HEARTBEAT_S = 20.0
"""The idle time before a ping. The connection is closed if the pong takes longer than half of this time."""
SEND_TIMEOUT_S = 30.0
CLOSE_TIMEOUT_S = 2.0


class TextSocket:
    """An implementation of `messages.WebSocket`. Pings are answered only while a task waits in `receive`."""

    def __init__(self, socket: web.WebSocketResponse | aiohttp.ClientWebSocketResponse) -> None:
        self._socket = socket

    async def receive(self) -> str | None:
        message = await self._socket.receive()
        return message.data if message.type is aiohttp.WSMsgType.TEXT else None

    async def send(self, text: str) -> None:
        try:
            async with asyncio.timeout(SEND_TIMEOUT_S):
                await self._socket.send_str(text)
        except TimeoutError as error:
            await self.close()
            raise ConnectionError("the peer has stopped reading from the WebSocket") from error

    async def close(self) -> None:
        with suppress(ConnectionError, TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_S):
                await self._socket.close()
