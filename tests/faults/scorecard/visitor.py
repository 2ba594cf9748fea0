"""A visitor outside the cluster, who reads a page and places orders over HTTPS and never repeats a request."""

from __future__ import annotations

import itertools
import ssl
import threading
import time
from collections import Counter
from collections.abc import Callable, Container, Iterable, Sequence
from contextlib import closing, suppress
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
PATIENT_TIMEOUT_S = 35.0
LATE_QUERY_S = 3
"""How long a late request runs before it connects to the database."""
LATE_PAUSE_S = 1.0
_ORDERS = "/cgi-bin/orders"
_LATE_ORDERS = f"{_ORDERS}?{LATE_QUERY_S}"


class Request(NamedTuple):
    """The times are in seconds since the visitor's start. `error` is empty if the request succeeded."""

    started_s: float
    ended_s: float
    address: str
    error: str = ""
    work_s: float = 0
    """How long the application takes on purpose."""


class _Order(NamedTuple):
    number: str


class _Load(NamedTuple):
    """A series of similar requests. `send` receives an address, and returns an `_Order` if it has placed one."""

    send: Callable[[str], object]
    requests: list[Request]
    pause_s: float
    work_s: float = 0
    first_host: int = 0
    delay_s: float = 0


def count_failed_seconds(requests: Iterable[Request]) -> int:
    """Count the seconds in which a failing request was in progress, so that a timeout counts with its duration."""
    spans = (range(int(request.started_s), int(request.ended_s) + 1) for request in requests if request.error)
    return len(set().union(*spans))


def measure_longest_gap_s(requests: Sequence[Request]) -> float:
    """Return the longest time without a successful response. This includes requests that a proxy only delays."""
    successes = sorted(request.ended_s for request in requests if not request.error)
    times = (min(requests).started_s, *successes, max(request.ended_s for request in requests))
    return max(later - earlier for earlier, later in itertools.pairwise(times))


def measure_longest_wait_s(requests: Iterable[Request]) -> float:
    return max(request.ended_s - request.started_s - request.work_s for request in requests)


def list_lost_writes(acknowledged: dict[str, Request], stored: Container[str]) -> list[Request]:
    """Return the acknowledged orders that are not stored, oldest first."""
    return sorted(request for order, request in acknowledged.items() if order not in stored)


class Visitor:
    """Inside a `with` block, sends requests to all addresses in turn."""

    def __init__(self, domain: str, addresses: Sequence[str], trust: ssl.SSLContext) -> None:
        self.reads: list[Request] = []
        self.writes: list[Request] = []
        self.slow_requests: list[Request] = []
        self.acknowledged: dict[str, Request] = {}
        """The successful writes, by the number of their order."""
        self.resolve: Callable[[], Sequence[str]] = lambda: self._addresses
        self.places_orders = True
        """Without a database, the visitor reads the page instead."""
        self._domain, self._addresses, self._trust = domain, addresses, trust
        self._timeout_s = TIMEOUT_S
        self._is_open_loop = False
        self._order_numbers = itertools.count()
        self._stopping = threading.Event()
        self._loads = [
            _Load(self._read_page, self.reads, READ_PAUSE_S),
            _Load(self._place_order, self.writes, WRITE_PAUSE_S),
        ]

    def __enter__(self) -> Visitor:
        self._started_s = time.monotonic()
        self._threads = [_start_thread(self._run, load) for load in self._loads]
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
            load = _Load(self._read_slow_page, self.slow_requests, READ_PAUSE_S, SLOW_REQUEST_S, number, delay_s)
            self._loads.append(load)

    def become_patient(self) -> None:
        """Wait longer than the proxy's hold, keep sending meanwhile, and add late requests. Call this first."""
        self._timeout_s = PATIENT_TIMEOUT_S
        self._is_open_loop = True
        self._loads += [
            _Load(self._place_late_order, self.slow_requests, LATE_PAUSE_S, LATE_QUERY_S),
            _Load(self._list_orders_late, self.slow_requests, LATE_PAUSE_S, LATE_QUERY_S, 1, LATE_PAUSE_S / 2),
        ]

    def list_requests(self) -> list[Request]:
        return self.reads + self.writes + self.slow_requests

    def list_failures(self) -> list[Request]:
        return sorted(request for request in self.list_requests() if request.error)

    def sees_version(self, version: str) -> bool:
        """Return whether every address serves this version of the page."""
        try:
            return all(self._read_page(address) == version for address in self._addresses)
        except (OSError, HTTPException):
            return False

    def find_stored_orders(self) -> Counter[str] | None:
        """Return how often each order is stored, or None if no address can list the orders."""
        if not self.places_orders:
            return Counter()
        for address in self._addresses:
            with suppress(OSError, HTTPException):
                return Counter(self._send(address, "GET", _ORDERS).split())
        return None

    def _run(self, load: _Load) -> None:
        pending = []
        self._stopping.wait(load.delay_s)
        for number in itertools.count(load.first_host):
            addresses = self.resolve()
            address = addresses[number % len(addresses)]
            if self._is_open_loop:
                pending.append(_start_thread(self._measure, load, address))
            else:
                self._measure(load, address)
            if self._stopping.wait(load.pause_s):
                break
        for thread in pending:
            thread.join()

    def _measure(self, load: _Load, address: str) -> None:
        started_s, failure, result = time.monotonic() - self._started_s, "", None
        try:
            result = load.send(address)
        except (OSError, HTTPException) as error:
            failure = f"{error!r} at {time.strftime('%X')}"
        request = Request(started_s, time.monotonic() - self._started_s, address, failure, load.work_s)
        if isinstance(result, _Order):
            self.acknowledged[result.number] = request
        load.requests.append(request)

    def _read_page(self, address: str) -> str:
        return self._send(address, "GET", "/")

    def _read_slow_page(self, address: str) -> None:
        if (response := self._send(address, "GET", f"/cgi-bin/slow?{SLOW_REQUEST_S}")) != "done":
            raise HTTPException(f"the slow page returned {response!r}")

    def _list_orders_late(self, address: str) -> None:
        self._send(address, "GET", _LATE_ORDERS)

    def _place_late_order(self, address: str) -> _Order | None:
        return self._place_order(address, _LATE_ORDERS)

    def _place_order(self, address: str, path: str = _ORDERS) -> _Order | None:
        if not self.places_orders:
            self._read_page(address)
            return None
        number = str(next(self._order_numbers))
        if (response := self._send(address, "POST", path, number)) != number:
            raise HTTPException(f"order {number} returned {response!r}")
        return _Order(number)

    def _send(self, address: str, method: str, path: str, body: str | None = None) -> str:
        with closing(connect_https(address, self._domain, self._trust, self._timeout_s)) as connection:
            connection.request(method, path, body)
            response = connection.getresponse()
            text = response.read().decode().strip()
        if response.status != HTTPStatus.OK:
            raise HTTPException(f"{method} {path} returned {response.status}")
        return text


def _start_thread(target: Callable[..., None], *arguments: object) -> threading.Thread:
    thread = threading.Thread(target=target, args=arguments, daemon=True)
    thread.start()
    return thread
