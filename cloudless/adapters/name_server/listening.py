"""Take questions over UDP and TCP from this host's processes and containers.

Other hosts get no answer, also while the kernel's rules that keep them out are flushed. Both sockets are shared with
the server that replaces this one, so what was announced may have been taken by the other.
"""

from __future__ import annotations

import socket
import threading
from contextlib import suppress

from cloudless.adapters.host.routes import read_routes
from cloudless.adapters.name_server import wire
from cloudless.adapters.name_server.answers import Answers, Asker
from cloudless.adapters.name_server.forwarding import Forwarder, Send
from cloudless.adapters.name_server.threads import Threads
from cloudless.adapters.name_server.wire import Query

IP_PKTINFO = 8
CONNECTIONS_MAX = 128
HELD_MAX = 64
IDLE_S = 5.0
DATAGRAM_BYTES_MAX = 4096
_PKTINFO_SPACE = socket.CMSG_SPACE(12)


class Listener:
    """Answers on sockets that do not block. `bridges` are how the names of containers' interfaces begin."""

    def __init__(self, answers: Answers, forwarder: Forwarder, bridges: tuple[str, ...]) -> None:
        self._answers = answers
        self._forwarder = forwarder
        self._bridges = bridges
        self._held = Threads(HELD_MAX)
        # Apart: a task that leaves connections open must not take the proxy's.
        self._task_connections = Threads(CONNECTIONS_MAX)
        self._proxy_connections = Threads(CONNECTIONS_MAX)

    def take_datagram(self, udp: socket.socket) -> None:
        """Answer the next datagram, or leave it to a thread. Raises OSError."""
        raw, notes, _, client = udp.recvmsg(DATAGRAM_BYTES_MAX, _PKTINFO_SPACE)
        asked_at = notes[0][2][8:]

        def send(reply: bytes) -> None:
            # From the address that was asked, or the kernel would not translate it back.
            with suppress(OSError):
                udp.sendmsg([reply], [(socket.IPPROTO_IP, IP_PKTINFO, bytes(4) + asked_at + bytes(4))], 0, client)

        asker = self._find_asker(client[0], socket.inet_ntoa(asked_at))
        if asker is not None and wire.is_query(raw):
            self._take(Query(raw, datagram=True), asker, send)

    def take_connection(self, tcp: socket.socket) -> None:
        """Give the next connection a thread, or close it. Raises OSError."""
        connection, (client, _) = tcp.accept()
        asker = self._find_asker(client, connection.getsockname()[0])
        threads = self._proxy_connections if client.startswith("127.") else self._task_connections
        if asker is None or not threads.start(self._serve, connection, asker):
            connection.close()

    def _serve(self, connection: socket.socket, asker: Asker) -> None:
        sending, answered, asked = threading.Lock(), threading.Semaphore(0), 0

        def send(reply: bytes) -> None:
            with sending, suppress(OSError):
                try:
                    connection.sendall(wire.frame(reply))
                except TimeoutError:  # it does not read: nobody else shall wait for it
                    connection.shutdown(socket.SHUT_RDWR)
            answered.release()

        with connection:
            with suppress(OSError):
                connection.settimeout(IDLE_S)
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                while wire.is_query(raw := wire.read_frame(connection)):
                    asked += 1
                    self._take(Query(raw, datagram=False), asker, send)
            while asked and answered.acquire(timeout=IDLE_S):
                asked -= 1

    def _find_asker(self, client: str, asked_at: str) -> Asker | None:
        """Return who asks, None if it is not of this host."""
        if asked_at.startswith("127.") or client == asked_at:
            return Asker()
        number = int.from_bytes(socket.inet_aton(client))
        matching = [(mask, interface) for interface, network, mask in read_routes() if number & mask == network]
        _, interface = max(matching, default=(0, ""))
        is_container = interface.startswith(self._bridges)
        return Asker(self._answers.searches.get(interface, ""), client) if is_container else None

    def _take(self, query: Query, asker: Asker, send: Send) -> None:
        if query.fault:
            send(query.reply(query.fault))
            return
        awaited = self._answers.find_awaited(query, asker.search)
        if not awaited or not self._held.start(self._answer_later, awaited, query, asker, send):
            self._answer(query, asker, send)

    def _answer_later(self, awaited: str, query: Query, asker: Asker, send: Send) -> None:
        self._answers.wait_for(awaited)
        self._answer(query, asker, send)

    def _answer(self, query: Query, asker: Asker, send: Send) -> None:
        reply = self._answers.find_reply(query, asker)
        if reply is None:
            self._forwarder.forward(query, send, self._answers.address, search=bool(asker.search))
        else:
            send(reply)
