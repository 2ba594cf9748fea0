"""Pass questions on to the resolvers that the host's resolv.conf names at that moment. Nothing is cached.

Resolvers are always asked in their order, because the first may know names that the others deny; one that was silent
the last time only gets less time. Equal questions share one exchange, which also ends a loop: a question that comes
back through the host's resolver is not sent again.
"""

from __future__ import annotations

import functools
import os
import socket
import threading
import time
from collections.abc import Callable, Hashable
from contextlib import suppress

from cloudless.adapters.name_server import wire
from cloudless.adapters.name_server.threads import Threads
from cloudless.adapters.name_server.wire import Query

EXCHANGES_MAX = 256
ASKERS_MAX = 128
QUERY_BYTES_MAX = 1232
RESOLVERS_MAX = 3
TIMEOUT_S = 3.8
"""For all resolvers together. Docker's resolver waits 4 s for us, the C libraries 5 s."""
SILENT_TIMEOUT_S = 0.3
RESEND_S = 1.0

Send = Callable[[bytes], None]


class Forwarder:
    """Asks the resolvers of the file `resolv_conf` at `port`."""

    def __init__(self, resolv_conf: str, port: int) -> None:
        self._resolv_conf = resolv_conf
        self._port = port
        self._resolvers = ["127.0.0.1"]
        self._domains: list[str] = []
        self._silent: set[str] = set()
        self._threads = Threads(EXCHANGES_MAX)
        self._askers: dict[Hashable, list[tuple[Query, Send]]] = {}
        self._lock = threading.Lock()

    def forward(self, query: Query, send: Send, own_address: str, *, search: bool) -> None:
        """Return at once; `send` gets the answer, which is SERVFAIL if there is none or too many are awaited.

        `search`: a bare name is tried in the host's search domains, as musl does not do behind Docker's resolver.
        """
        search &= bool(query.name) and "." not in query.name and query.type in (wire.TYPES["A"], wire.TYPES["AAAA"])
        with self._lock:
            askers = self._askers.get(_key(query, search), [])
            has_room = len(askers) < ASKERS_MAX and len(query.raw) <= QUERY_BYTES_MAX
            if has_room and (askers or self._threads.start(self._serve, query, own_address, search)):
                self._askers[_key(query, search)] = [*askers, (query, send)]
                return
        send(query.reply(wire.SERVFAIL))

    def _serve(self, query: Query, own_address: str, search: bool) -> None:
        try:
            self._read_resolv_conf()
            resolvers = [one for one in self._resolvers if one != own_address]
            ask = functools.partial(self._ask_in_turn, resolvers, time.monotonic() + TIMEOUT_S)
            reply = _search(query, self._domains if search else [], ask)
        finally:
            with self._lock:
                askers = self._askers.pop(_key(query, search))
        for asker, send in askers:
            send(asker.raw[:2] + reply[2:])

    def _read_resolv_conf(self) -> None:
        """Take the host's settings. The last ones stay while it names no resolver, as when it is being written."""
        try:
            with open(self._resolv_conf, encoding="utf-8", errors="replace") as file:
                lines = [line.replace(";", "#").partition("#")[0].split() for line in file]
        except OSError:
            lines = []
        named = [words[1] for words in lines if len(words) > 1 and words[0] == "nameserver"]
        if named:
            self._resolvers = named[:RESOLVERS_MAX]
            self._domains = next((words[1:] for words in reversed(lines) if words[:1] in (["search"], ["domain"])), [])

    def _ask_in_turn(self, resolvers: list[str], deadline_s: float, query: Query) -> bytes:
        reply = query.reply(wire.SERVFAIL)
        for index, resolver in enumerate(resolvers):
            timeout_s = (deadline_s - time.monotonic()) / (len(resolvers) - index)
            if resolver in self._silent and not self._silent.issuperset(resolvers[index:]):
                timeout_s = SILENT_TIMEOUT_S
            try:
                reply = _exchange(query, resolver, self._port, max(timeout_s, SILENT_TIMEOUT_S))
            except OSError:
                self._silent.add(resolver)
                continue
            self._silent.discard(resolver)
            if reply[3] & 0xF not in (wire.SERVFAIL, wire.NOTIMP, wire.REFUSED):
                break
        return reply


def _key(query: Query, search: bool) -> Hashable:
    return query.datagram, search, query.raw[2:]


def _search(query: Query, domains: list[str], ask: Callable[[Query], bytes]) -> bytes:
    """Return the answer from the first domain that has the name, else that for the name as it is."""
    for domain in domains:
        with suppress(ValueError, IndexError):
            longer = query.within(domain)
            reply = ask(longer)
            if reply[3] & 0xF == wire.NOERROR:
                return query.reply(wire.NOERROR, longer.read_addresses(reply))
    return ask(query)


def _exchange(query: Query, resolver: str, port: int, timeout_s: float) -> bytes:
    """Ask as we were asked, by UDP or TCP, from a new port and with an id that no task knows. Raises OSError."""
    kind = socket.SOCK_DGRAM if query.datagram else socket.SOCK_STREAM
    family, _, _, _, address = socket.getaddrinfo(resolver.encode(), port, type=kind, flags=socket.AI_NUMERICHOST)[0]
    message, deadline_s = os.urandom(2) + query.raw[2:], time.monotonic() + timeout_s
    with socket.socket(family, kind) as connection:
        connection.settimeout(timeout_s)
        connection.connect(address)
        connection.sendall(message if query.datagram else wire.frame(message))
        while (left_s := deadline_s - time.monotonic()) > 0:
            connection.settimeout(min(left_s, RESEND_S) if query.datagram else left_s)
            try:
                reply = connection.recv(wire.MESSAGE_BYTES_MAX) if query.datagram else wire.read_frame(connection)
            except TimeoutError:
                if query.datagram and left_s > RESEND_S:
                    connection.send(message)
                continue
            if reply[:2] == message[:2] and _is_reply(reply, query):
                return reply
    raise TimeoutError


def _is_reply(reply: bytes, query: Query) -> bool:
    """Return whether it repeats the question, or is a bare header, as some refusals are."""
    repeated = reply[wire.HEADER_BYTES :][: len(query.question)].lower()
    return len(reply) >= wire.HEADER_BYTES and not wire.is_query(reply) and repeated in (query.question.lower(), b"")
