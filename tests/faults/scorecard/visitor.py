"""A visitor outside the cluster, who reads a page and places orders over HTTPS and never repeats a request."""

from __future__ import annotations

import itertools
import ssl
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing
from http import HTTPStatus
from http.client import HTTPException
from typing import NamedTuple

from tests.faults.site.hosting import connect_https

TIMEOUT_S = 5.0
READ_PAUSE_S = 0.1
WRITE_PAUSE_S = 0.25
SLOW_REQUEST_S = 10
SLOW_TIMEOUT_S = 15.0
SLOW_CONNECTIONS = 5
_ORDERS = "/cgi-bin/orders"


class Request(NamedTuple):
    """The times are in seconds since the visitor's start. `error` is empty if the request succeeded."""

    started_s: float
    ended_s: float
    address: str
    error: str = ""


def count_failed_seconds(requests: Iterable[Request]) -> int:
    """Count the seconds in which a failing request was in progress, so that a timeout counts with its duration."""
    spans = (range(int(request.started_s), int(request.ended_s) + 1) for request in requests if request.error)
    return len(set().union(*spans))


def measure_longest_gap_s(requests: Sequence[Request]) -> float:
    """Return the longest time without a successful response. This includes requests that a proxy only delays."""
    successes = (request.ended_s for request in requests if not request.error)
    times = (requests[0].started_s, *successes, requests[-1].ended_s)
    return max(later - earlier for earlier, later in itertools.pairwise(times))


class Visitor:
    """Inside a `with` block, sends requests to all addresses in turn."""

    def __init__(self, domain: str, addresses: Sequence[str], trust: ssl.SSLContext) -> None:
        self.reads: list[Request] = []
        self.writes: list[Request] = []
        self.slow_reads: list[Request] = []
        self.acknowledged: set[str] = set()
        self.resolve: Callable[[], Sequence[str]] = lambda: self._addresses
        self.places_orders = True
        """Without a database, the visitor reads the page instead."""
        self._domain, self._addresses, self._trust = domain, addresses, trust
        self._timeout_s = TIMEOUT_S
        self._stopping = threading.Event()
        self._threads = [
            threading.Thread(target=self._run, args=load, daemon=True)
            for load in ((self._read_page, self.reads, READ_PAUSE_S), (self._place_order, self.writes, WRITE_PAUSE_S))
        ]

    def __enter__(self) -> Visitor:
        self._started_s = time.monotonic()
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stopping.set()
        for thread in self._threads:
            thread.join()

    def use_addresses(self, addresses: Sequence[str]) -> None:
        self._addresses = addresses

    def add_slow_requests(self) -> None:
        """Also keep staggered slow requests in flight, and raise the timeout. Call this before the `with` block."""
        self._timeout_s = SLOW_TIMEOUT_S
        for number in range(SLOW_CONNECTIONS):
            delay_s = number * SLOW_REQUEST_S / SLOW_CONNECTIONS
            thread = threading.Timer(delay_s, self._run, (self._read_slow_page, self.slow_reads, READ_PAUSE_S, number))
            thread.daemon = True
            self._threads.append(thread)

    def list_requests(self) -> list[Request]:
        return self.reads + self.writes + self.slow_reads

    def list_failures(self) -> list[Request]:
        return sorted(request for request in self.list_requests() if request.error)

    def sees_version(self, version: str) -> bool:
        """Return whether every address serves this version of the page."""
        try:
            return all(self._read_page(address) == version for address in self._addresses)
        except (OSError, HTTPException):
            return False

    def find_lost_writes(self) -> list[Request] | None:
        """Return the acknowledged orders that are missing, oldest first, or None if no address can list the orders."""
        if not self.places_orders:
            return []
        for address in self._addresses:
            try:
                lost = set(self.acknowledged) - set(self._send(address, "GET", _ORDERS).split())
                return sorted(self.writes[int(number)] for number in lost)
            except (OSError, HTTPException):
                continue
        return None

    def _run(self, send: Callable[[str], object], requests: list[Request], pause_s: float, first_host: int = 0) -> None:
        for number in itertools.count(first_host):
            addresses = self.resolve()
            address = addresses[number % len(addresses)]
            started_s, failure = time.monotonic() - self._started_s, ""
            try:
                send(address)
            except (OSError, HTTPException) as error:
                failure = f"{error!r} at {time.strftime('%X')}"
            requests.append(Request(started_s, time.monotonic() - self._started_s, address, failure))
            if self._stopping.wait(pause_s):
                return

    def _read_page(self, address: str) -> str:
        return self._send(address, "GET", "/")

    def _read_slow_page(self, address: str) -> None:
        if (response := self._send(address, "GET", f"/cgi-bin/slow?{SLOW_REQUEST_S}")) != "done":
            raise HTTPException(f"the slow page returned {response!r}")

    def _place_order(self, address: str) -> None:
        if not self.places_orders:
            self._read_page(address)
            return
        number = str(len(self.writes))
        if (response := self._send(address, "POST", _ORDERS, number)) != number:
            raise HTTPException(f"order {number} returned {response!r}")
        self.acknowledged.add(number)

    def _send(self, address: str, method: str, path: str, body: str | None = None) -> str:
        with closing(connect_https(address, self._domain, self._trust, self._timeout_s)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            text = response.read().decode().strip()
        if response.status != HTTPStatus.OK:
            raise HTTPException(f"{method} {path} returned {response.status}")
        return text
