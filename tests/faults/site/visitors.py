"""Load from outside that repeats nothing, and notes every request and WebSocket that is lost.

Through each node go POSTs on a kept connection, on new ones and to the published port, and one WebSocket.
"""

from __future__ import annotations

import threading
import time
from collections import Counter
from contextlib import closing
from typing import NamedTuple

from tests.faults.site.hosting import HOST, NODES, PUBLISHED, Site, post, post_plain

PATIENCE_S = 30.0
PAUSE_S = 0.01


class Loss(NamedTuple):
    way: str
    node: str
    began_s: float
    error: str


class Visitors:
    """Use it in `with`."""

    def __init__(self, site: Site, nodes=NODES):
        self.lost: list[Loss] = []
        self.answered = Counter()
        self.longest_s = 0.0
        self._site = site
        self._leaving = threading.Event()
        ways = (self._kept, self._new, self._published, self._websocket)
        self._visits = [(way, node) for way in ways for node in nodes]
        self._threads = [threading.Thread(target=self._visit, args=visit, daemon=True) for visit in self._visits]

    def __enter__(self):
        for thread in self._threads:
            thread.start()
        self.wait_answers()
        return self

    def __exit__(self, *_):
        self._leaving.set()
        for thread in self._threads:
            thread.join()

    def wait_answers(self, count=10):
        """Wait until every visitor has had so many more."""
        wanted = {visit: self.answered[visit] + count for visit in self._visits}
        try:
            self._site.cluster.until(
                lambda: all(self.answered[visit] >= wanted[visit] for visit in wanted), "answers", 2 * PATIENCE_S
            )
        except AssertionError as error:
            raise AssertionError(f"{error}; lost last: {self.lost[-5:]}") from None

    def _visit(self, way, node):
        steps = way(node)
        while not self._leaving.wait(PAUSE_S):
            began_s = time.monotonic()
            try:
                next(steps)
            except OSError as error:
                self.lost.append(Loss(way.__name__.lstrip("_"), node, began_s, repr(error)))
                steps = way(node)
            else:
                self.answered[way, node] += 1
                self.longest_s = max(self.longest_s, time.monotonic() - began_s)
        steps.close()

    def _kept(self, node):
        while True:
            with closing(self._site.connect(node, timeout_s=PATIENCE_S)) as connection:
                while connection.sock is not None:  # until an answer says "Connection: close"
                    yield post(connection)

    def _new(self, node):
        while True:
            with closing(self._site.connect(node, timeout_s=PATIENCE_S)) as connection:
                yield post(connection)

    def _published(self, node):
        while True:
            yield post_plain(self._site.net.host_of(node), PUBLISHED, timeout_s=PATIENCE_S)

    def _websocket(self, node):
        with self._site.connect(node, timeout_s=PATIENCE_S).sock as stream, stream.makefile("rb") as answers:
            stream.sendall(
                f"GET /chat HTTP/1.1\r\nHost: {HOST}\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n"
                f"Sec-WebSocket-Version: 13\r\nSec-WebSocket-Key: {'A' * 22}==\r\n\r\n".encode()
            )
            while answers.readline().strip():
                pass
            while True:
                stream.sendall(b"\x81\x82\0\0\0\0hi")
                if (echo := answers.read(4)) != b"\x81\x02hi":
                    raise OSError(f"the WebSocket answers {echo!r}")
                yield self._leaving.wait(10 * PAUSE_S)
