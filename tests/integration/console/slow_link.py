"""A TCP relay that delays all data, like the network path to a distant server."""

import asyncio
import threading
from contextlib import contextmanager, suppress
from dataclasses import dataclass

from tests.waiting import DEADLINE_S

CHUNK_BYTES = 64 * 1024


@dataclass
class SlowLink:
    """Connect to `address`. A change of `round_trip_s` also applies to the open connections."""

    target: str
    round_trip_s: float = 0.0
    address: str = ""

    async def serve(self, stop, started):
        async with await asyncio.start_server(self._relay, "127.0.0.1", 0) as server:
            self.address = f"127.0.0.1:{server.sockets[0].getsockname()[1]}"
            started.set()
            await asyncio.to_thread(stop.wait)
            for task in asyncio.all_tasks() - {asyncio.current_task()}:
                task.cancel()

    async def _relay(self, client_reader, client_writer):
        host, _, port = self.target.rpartition(":")
        writers = [client_writer]
        try:
            with suppress(OSError, asyncio.CancelledError):
                await asyncio.sleep(self.round_trip_s)  # the TCP handshake
                reader, writer = await asyncio.open_connection(host, int(port))
                writers.append(writer)
                await asyncio.gather(self._forward(client_reader, writer), self._forward(reader, client_writer))
        finally:
            for writer in writers:
                writer.transport.abort()

    async def _forward(self, reader, writer):
        now_s = asyncio.get_running_loop().time
        queue = asyncio.Queue()

        async def receive():
            with suppress(OSError):
                while data := await reader.read(CHUNK_BYTES):
                    queue.put_nowait((now_s() + self.round_trip_s / 2, data))
            queue.put_nowait(None)

        async def deliver():
            while item := await queue.get():
                due_s, data = item
                await asyncio.sleep(due_s - now_s())
                if not writer.is_closing():
                    writer.write(data)
            writer.close()

        await asyncio.gather(receive(), deliver())


@contextmanager
def slow_link(target):
    """Yield a link to `target` (host:port), which has no delay yet."""
    link, stop, started = SlowLink(target), threading.Event(), threading.Event()
    thread = threading.Thread(target=lambda: asyncio.run(link.serve(stop, started)), name="slow-link")
    thread.start()
    try:
        assert started.wait(DEADLINE_S)
        yield link
    finally:
        stop.set()
        thread.join()
