"""Authorize requests to the console proxy. Only the console page that the proxy served may send requests.

This matters because the proxy acts with the user's certificate.

To block other pages in the same browser, the Host header must be the loopback address that the proxy listens on, so
another site's host name cannot be used in its place. The Origin must be the proxy's own origin, and every API call must
carry the token in a header, which other pages can neither send nor obtain.

The token also blocks other users of this machine. It has 256 random bits and is passed in the fragment of the printed
URL. It is not stored in a cookie, because browsers send cookies to every port of a host, regardless of who listens
there.
"""

from __future__ import annotations

import json
import secrets

from cloudless.adapters.http.messages import HttpRequest, HttpResponse, is_websocket_handshake
from cloudless.core.cluster.seeds.addresses import join_address

PROBLEM_JSON = "application/problem+json"
SCHEME = "bearer "
TOKEN_PROTOCOL_PREFIX = "cloudless.token."
ALLOWED_FETCH_SITES = ("", "same-origin", "none")
"""Allowed values of the Sec-Fetch-Site header: absent, sent by the console page, or initiated by the user."""


class RequestAuthorizer:
    """Authorize requests to the console proxy that listens on `host:port`."""

    def __init__(self, host: str, port: int, token: str = "") -> None:
        self._token = token or secrets.token_urlsafe(32)
        self._hosts = {join_address(name, port) for name in (host, "localhost")}
        self._address = join_address(host, port)

    @property
    def url(self) -> str:
        """Return the console URL, which contains the access token and must not be shared."""
        return f"http://{self._address}/console/#token={self._token}"

    def check_page_request(self, request: HttpRequest) -> HttpResponse | None:
        """Validate the Host and Origin headers of a request. Return an error response, or None if both headers are
        allowed.
        """
        if request.headers.get("host", "").lower() not in self._hosts:
            return build_problem(
                403, "denied", "the console does not accept this Host header", f"open http://{self._address}/"
            )
        origin = request.headers.get("origin")
        if origin is not None and origin.lower() not in {f"http://{host}" for host in self._hosts}:
            return build_problem(403, "denied", "the console does not accept cross-origin requests")
        return None

    def check_api_request(self, request: HttpRequest) -> HttpResponse | None:
        """Authorize an API request. Return an error response, or None if the request may be forwarded."""
        rejection = self.check_page_request(request)
        if rejection is not None:
            return rejection
        if request.headers.get("sec-fetch-site", "").lower() not in ALLOWED_FETCH_SITES:
            return build_problem(403, "denied", "the console does not accept requests from other web pages")
        if not secrets.compare_digest(_read_token(request).encode(errors="replace"), self._token.encode()):
            return build_problem(
                401,
                "no-token",
                "the token is missing or belongs to an earlier run of `cloudless console`",
                "open the address that `cloudless console` printed",
            )
        return None


def _read_token(request: HttpRequest) -> str:
    """Return the access token. A page cannot add headers to a WebSocket handshake, so it uses a subprotocol there."""
    if is_websocket_handshake(request):
        for protocol in map(str.strip, request.headers.get("sec-websocket-protocol", "").split(",")):
            if protocol.startswith(TOKEN_PROTOCOL_PREFIX):
                return protocol.removeprefix(TOKEN_PROTOCOL_PREFIX)
    authorization = request.headers.get("authorization", "")
    return authorization[len(SCHEME) :] if authorization.lower().startswith(SCHEME) else ""


def build_problem(status: int, code: str, detail: str, hint: str = "", *, retryable: bool = False) -> HttpResponse:
    """Build an HTTP error response in the `application/problem+json` format, which coordinators also use."""
    document = {
        "type": f"urn:cloudless:error:{code}",
        "title": code.replace("-", " "),
        "status": status,
        "code": code,
        "detail": detail,
        "hint": hint,
        "retryable": retryable,
        "problems": [],
        "coordinatorId": "",
    }
    return HttpResponse(status, json.dumps(document) + "\n", PROBLEM_JSON, {"Cache-Control": "no-store"})
