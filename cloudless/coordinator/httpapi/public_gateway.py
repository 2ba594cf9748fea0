"""Admit the requests that the reverse proxy forwards from the published console's host.

Such a request may come from anyone on the internet. Without a session, it can reach only the static files and the
rate-limited sign-in endpoints, and its rejection writes no audit event to etcd. A client certificate on the connection
belongs to the proxy, and is ignored.
"""

from __future__ import annotations

import ipaddress
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace

from cloudless.adapters.http.console_assets import Assets
from cloudless.adapters.http.messages import AnyResponse, HttpCaller, HttpRequest, HttpResponse
from cloudless.coordinator.api.identity.sign_in.browser import BrowserSignIn
from cloudless.coordinator.api.identity.sign_in.provider import CALLBACK_PATH
from cloudless.coordinator.api.identity.sign_in.sessions import SIGN_IN_PAGE
from cloudless.coordinator.httpapi.allowed_origins import CLIENT_HEADER, require_same_origin
from cloudless.coordinator.httpapi.sign_in_endpoints import SESSION_COOKIE, read_cookie, serve_sign_in
from cloudless.core.identity.rate_limit import AttemptLimiter
from cloudless.core.identity.sessions import find_by_token, get_session
from cloudless.core.model import ConsoleSession
from cloudless.core.network.console.publication import find_published_console, list_proxy_hosts
from cloudless.core.state import View
from cloudless.errors import NotFound, RateLimited, Unauthenticated

ANONYMOUS_REQUESTS_MAX = 32
ANONYMOUS_REQUESTS_PER_SOURCE_MAX = 8
IPV6_SOURCE_PREFIX = 64
_DEFAULT_HEADERS = {
    "Strict-Transport-Security": "max-age=31536000",
    "Cache-Control": "no-store",
    "Content-Security-Policy": "default-src 'none'; frame-ancestors 'none'",
    "Cross-Origin-Resource-Policy": "same-origin",
    "Referrer-Policy": "no-referrer",
    "X-Content-Type-Options": "nosniff",
}


class PublicGateway:
    """Serves anonymous requests, and attaches the session to all other requests."""

    def __init__(self, get_sign_in: Callable[[], BrowserSignIn], assets: Assets) -> None:
        self._get_sign_in = get_sign_in
        self._assets = assets
        self._limiter = AttemptLimiter()
        self._refresh_limiter = AttemptLimiter()  # separate, so that a tab with an expired session blocks no sign-in
        self._running: Counter[str] = Counter()

    async def admit(self, request: HttpRequest) -> HttpRequest | HttpResponse:
        """Return either the final response, or the request with which the API must continue."""
        sign_in = self._get_sign_in()
        _require_published_host(sign_in.view, request)
        request = replace(request, caller=HttpCaller(_find_client_address(sign_in.view, request), b""))
        if request.verb in ("GET", "HEAD") and (file := self._assets.find(request)) is not None:
            return file
        if request.path != CALLBACK_PATH:
            require_same_origin(request)
        if request.path == "/auth/sign-out" and _find_session(sign_in, request):  # never limited
            return await serve_sign_in(sign_in, request)
        if request.path.startswith("/auth/"):
            with self._limit(request.caller.address, sign_in.clock.monotonic_s()):
                return await serve_sign_in(sign_in, request)
        if not request.path.startswith("/v1/") and request.path != "/openapi.json":
            raise NotFound(f"{request.path[:200]} does not exist")
        return await self._attach_session(sign_in, request)

    def add_headers(self, response: AnyResponse) -> AnyResponse:
        headers = {**_DEFAULT_HEADERS, **response.headers}
        if isinstance(response, HttpResponse) and response.status == 401:
            headers["Cloudless-Sign-In"] = SIGN_IN_PAGE
        return replace(response, headers=headers)

    async def _attach_session(self, sign_in: BrowserSignIn, request: HttpRequest) -> HttpRequest:
        token = read_cookie(request, SESSION_COOKIE)
        if not token:
            raise Unauthenticated("you are not signed in", hint="open the console and sign in")
        session = _find_session(sign_in, request)
        if session is None and self._refresh_limiter.take(request.caller.address, sign_in.clock.monotonic_s()):
            await sign_in.refresh_state()
        session = session or get_session(sign_in.view, token, sign_in.clock.wall_ms())
        return replace(request, caller=replace(request.caller, session_token=token, session_user=session.user))

    @contextmanager
    def _limit(self, address: str, now_s: float) -> Iterator[None]:
        source = str(ipaddress.ip_network((address, IPV6_SOURCE_PREFIX), strict=False)) if ":" in address else address
        if (
            self._running.total() >= ANONYMOUS_REQUESTS_MAX
            or self._running[source] >= ANONYMOUS_REQUESTS_PER_SOURCE_MAX
            or not self._limiter.take(source, now_s)
        ):
            raise RateLimited("there are too many sign-in attempts", hint="wait a few seconds, then try again")
        self._running[source] += 1
        try:
            yield
        finally:
            self._running -= Counter([source])


def _find_session(sign_in: BrowserSignIn, request: HttpRequest) -> ConsoleSession | None:
    return find_by_token(sign_in.view, read_cookie(request, SESSION_COOKIE), sign_in.clock.wall_ms())


def _require_published_host(view: View, request: HttpRequest) -> None:
    host = request.headers.get("host", "").lower().partition(":")[0]
    console = find_published_console(view)
    if not request.secure or console is None or host != console.host:
        raise NotFound("the console is not published at this host")


def _find_client_address(view: View, request: HttpRequest) -> str:
    """Return the address that the proxy reports, if the request comes from a host that may run the console's proxy."""
    peer = request.caller.address
    with suppress(ValueError):
        # The proxy on this host may be listed by its DNS name.
        if request.caller.is_local or ipaddress.ip_address(peer).is_loopback or peer in list_proxy_hosts(view):
            return str(ipaddress.ip_address(request.headers[CLIENT_HEADER].partition("%")[0]))
    return peer
