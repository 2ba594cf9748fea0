"""Request the home page of a route directly from one task, with the headers that the proxy would send."""

from __future__ import annotations

import socket
import ssl
import threading
from contextlib import closing, suppress
from dataclasses import replace
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote, urljoin, urlsplit

from cloudless.adapters.http.probes import BODY_BYTES_MAX, DRAIN_S
from cloudless.core.model import Route, RouteProtocol, RouteTls
from cloudless.core.model.service_fault import (
    APPLICATION_ERROR,
    INVALID_RESPONSE,
    REDIRECT_LOOP,
    REFUSED,
    TIMEOUT,
    UNREACHABLE,
)
from cloudless.core.network.proxy.request_log import hash_page
from cloudless.core.network.route_health.detector import ProbeResult
from cloudless.core.network.route_health.traffic import is_failure
from cloudless.core.text.urls import is_below

CONNECT_TIMEOUT_S = 2.0
RESPONSE_TIMEOUT_S = 9.0
REDIRECTS_MAX = 2
VISITS_MAX = 2
"""A page may redirect to itself once to set a cookie."""
_URL_PUNCTUATION = "%/?=&:@!$'()*+,;"


class PageProbe:
    """Connects only to the task at `address`, and follows only redirects that stay within the route."""

    def __init__(self, route: Route, address: tuple[str, int], timeout_s: float = RESPONSE_TIMEOUT_S) -> None:
        self._route = route
        self._address = address
        self._timeout_s = timeout_s
        self._host = min(route.hosts, key=lambda host: "*" in host).replace("*.", "www.").replace("*", "localhost")
        self._prefix = route.paths[0] if route.paths else "/"
        self._socket: socket.socket | None = None
        self._is_aborted = False
        self._cookies: dict[str, str] = {}

    def run(self) -> ProbeResult:
        """This call blocks. For a gRPC route, it only opens a connection."""
        deadline = threading.Timer(self._timeout_s, self.abort)  # a socket timeout does not limit a trickling response
        deadline.start()
        try:
            target, result = self._prefix, ProbeResult()
            visited: list[str] = []
            while len({*visited, target}) <= REDIRECTS_MAX + 1:
                if visited.count(target) == VISITS_MAX:
                    return replace(result, reason=REDIRECT_LOOP) if target == self._prefix else result
                visited.append(target)
                result, location = self._request(target)
                if target != self._prefix:
                    result = replace(result, redirected_to=hash_page(quote(target, _URL_PUNCTUATION)))
                if not (target := self._find_redirect(target, result.status, location)):
                    break
            return result
        finally:
            deadline.cancel()

    def abort(self) -> None:
        """Make `run` return. Any thread may call this method."""
        self._is_aborted = True
        if self._socket is not None:
            with suppress(OSError):
                self._socket.shutdown(socket.SHUT_RDWR)

    def _request(self, target: str) -> tuple[ProbeResult, str]:
        try:
            self._socket = socket.create_connection(self._address, CONNECT_TIMEOUT_S)
        except OSError as error:
            return ProbeResult(REFUSED if isinstance(error, ConnectionRefusedError) else UNREACHABLE), ""
        with self._socket:
            if self._route.protocol is RouteProtocol.GRPC:
                return ProbeResult(), ""
            if self._is_aborted:
                return ProbeResult(TIMEOUT), ""
            try:
                return self._exchange(self._socket.dup(), target)
            except (OSError, HTTPException, ValueError):
                return ProbeResult(TIMEOUT if self._is_aborted else INVALID_RESPONSE), ""

    def _exchange(self, stream: socket.socket, target: str) -> tuple[ProbeResult, str]:
        stream.settimeout(2 * self._timeout_s)
        if self._route.protocol is RouteProtocol.HTTPS:
            context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
            context.check_hostname, context.verify_mode = False, ssl.CERT_NONE  # as in the proxy
            stream = context.wrap_socket(stream, server_hostname=self._host)
        if self._route.strip_path:
            target = "/" + target[len(self._prefix) :].lstrip("/")
        with closing(HTTPConnection(*self._address)) as connection:
            connection.sock = stream
            connection.request("GET", quote(target, _URL_PUNCTUATION), headers=self._build_headers())
            with connection.getresponse() as response:
                with suppress(OSError, HTTPException):  # servers log an error if a client disconnects early
                    stream.settimeout(DRAIN_S)
                    response.read(BODY_BYTES_MAX)
                for cookie in response.headers.get_all("Set-Cookie", ()):
                    self._cookies[cookie.partition("=")[0]] = cookie.partition(";")[0]
                reason = APPLICATION_ERROR if is_failure(response.status) else ""
                return ProbeResult(reason, response.status), response.getheader("Location", "")

    def _build_headers(self) -> dict[str, bytes]:
        headers = {
            "Host": self._host,
            "User-Agent": "cloudless-probe",
            "Accept": "*/*",
            "Connection": "close",
            "Cookie": "; ".join(self._cookies.values()),
            "X-Forwarded-Host": self._host,
            "X-Forwarded-Proto": "http" if self._route.tls is RouteTls.NONE else "https",
            "X-Forwarded-Prefix": quote(self._prefix.rstrip("/")) if self._route.strip_path else "",
            **{name.title(): value for name, value in self._route.request_headers.items()},
        }
        return {name: value.encode() for name, value in headers.items() if value}

    def _find_redirect(self, target: str, status: int, location: str) -> str:
        if location and HTTPStatus.MULTIPLE_CHOICES <= status < HTTPStatus.BAD_REQUEST:
            with suppress(ValueError):
                url = urlsplit(urljoin(f"http://{self._host}{target}", location))
                if url.hostname == self._host and is_below(path := url.path or "/", self._prefix):
                    return f"{path}?{url.query}".removesuffix("?")
        return ""
