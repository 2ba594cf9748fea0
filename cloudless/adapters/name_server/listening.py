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
from cloudless.adapters.name_server.answers import Answers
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

        search = self._find_search(client[0], socket.inet_ntoa(asked_at))
        if search is not None and wire.is_query(raw):
            self._take(Query(raw, datagram=True), search, send)

    def take_connection(self, tcp: socket.socket) -> None:
        """Give the next connection a thread, or close it. Raises OSError."""
        connection, (client, _) = tcp.accept()
        search = self._find_search(client, connection.getsockname()[0])
        threads = self._proxy_connections if client.startswith("127.") else self._task_connections
        if search is None or not threads.start(self._serve, connection, search):
            connection.close()

    def _serve(self, connection: socket.socket, search: str) -> None:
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
                    self._take(Query(raw, datagram=False), search, send)
            while asked and answered.acquire(timeout=IDLE_S):
                asked -= 1

    def _find_search(self, client: str, asked_at: str) -> str | None:
        """Return the domain of the client's namespace, "" if that is unknown, None if it is not of this host."""
        if asked_at.startswith("127.") or client == asked_at:
            return ""
        number = int.from_bytes(socket.inet_aton(client))
        matching = [(mask, interface) for interface, network, mask in read_routes() if number & mask == network]
        _, interface = max(matching, default=(0, ""))
        return self._answers.searches.get(interface, "") if interface.startswith(self._bridges) else None

    def _take(self, query: Query, search: str, send: Send) -> None:
        if query.fault:
            send(query.reply(query.fault))
            return
        awaited = self._answers.find_awaited(query, search)
        if not awaited or not self._held.start(self._answer_later, awaited, query, search, send):
            self._answer(query, search, send)

    def _answer_later(self, awaited: str, query: Query, search: str, send: Send) -> None:
        self._answers.wait_for(awaited)
        self._answer(query, search, send)

    def _answer(self, query: Query, search: str, send: Send) -> None:
        reply = self._answers.find_reply(query, search)
        if reply is None:
            self._forwarder.forward(query, send, self._answers.address, search=bool(search))
        else:
            send(reply)
