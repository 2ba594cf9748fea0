"""Restrict which web origins may call the HTTP API from a browser.

A browser attaches the user's client certificate to any request that a page makes. Cross-origin requests are therefore
allowed only from origins listed in the settings, which receive CORS headers. Requests from other origins are rejected
before they are processed, because browsers send simple requests without a preflight. Without TLS, a page could also use
DNS rebinding to appear same-origin, so only Host headers that can refer to this host are accepted.

The published console accepts only its own origin. SameSite cookies are not sufficient, because an application on a
sibling subdomain belongs to the same site.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from urllib.parse import urlsplit

from cloudless.adapters.http.messages import HttpRequest
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.errors import Denied

PREFLIGHT_MAX_AGE_S = 600
EXPOSED_HEADERS = "ETag, Retry-After"
ALLOWED_HEADERS = "Content-Type, Idempotency-Key, If-Match, Last-Event-ID, Request-Timeout"
LENGTH_MAX = 200
CLIENT_HEADER = "cloudless-console-client"
"""The proxy of the published console sets this header to the browser's IP address on every request."""


class OriginPolicy:
    """Validates the Origin and Host headers of requests and builds CORS response headers.

    `allowed` lists origins such as `https://console.example.org`. `own_hosts` lists the names of this host.
    """

    def __init__(self, allowed: Collection[str] = (), own_hosts: Collection[str] = ()) -> None:
        self._allowed = frozenset(allowed)
        self._own_hosts = {host.lower() for host in own_hosts} | {"localhost"}

    def require_allowed_origin(self, http_request: HttpRequest) -> None:
        """Raise Denied if a request's Origin or Host header is not allowed."""
        host, origin = http_request.headers.get("host", "").lower(), http_request.headers.get("origin", "")
        if not http_request.secure and host and not self._is_local_host_name(host):
            raise Denied(
                f"{host[:LENGTH_MAX]} is not a known host name of this coordinator",
                hint="for plain HTTP requests, use the coordinator's IP address or the host name in "
                "CLOUDLESS_ADVERTISE_ADDR",
            )
        if origin and origin not in self._allowed and _netloc(origin) != host:
            raise Denied(
                f"origin {origin[:LENGTH_MAX]} is not allowed to use this API",
                hint="allow the origin in CLOUDLESS_HTTP_CORS_ORIGINS",
            )
        if (
            not origin
            and _is_from_other_origin(http_request)
            and http_request.headers.get("sec-fetch-dest") != "document"
        ):
            raise Denied("a page from another origin is not allowed to embed the responses of this API")

    def headers(self, http_request: HttpRequest) -> Mapping[str, str]:
        """Return the CORS response headers for a request. Only allowed origins are granted access."""
        origin = http_request.headers.get("origin", "")
        if origin not in self._allowed:
            return {"Vary": "Origin"} if self._allowed else {}
        return {
            "Access-Control-Allow-Origin": origin,
            "Access-Control-Allow-Credentials": "true",
            "Access-Control-Expose-Headers": EXPOSED_HEADERS,
            "Vary": "Origin",
        }

    def preflight(self, http_request: HttpRequest, verbs: Collection[str]) -> Mapping[str, str]:
        """Return the response headers for a CORS preflight request. Browsers send this OPTIONS request without a client
        certificate.
        """
        allow = ", ".join((*verbs, "OPTIONS"))
        if http_request.headers.get("origin", "") not in self._allowed:
            return {"Allow": allow}
        return {
            "Allow": allow,
            "Access-Control-Allow-Methods": ", ".join(verbs),
            "Access-Control-Allow-Headers": ALLOWED_HEADERS,
            "Access-Control-Max-Age": str(PREFLIGHT_MAX_AGE_S),
        }

    def _is_local_host_name(self, host: str) -> bool:
        name = host.rpartition(":")[0] if not host.endswith("]") and ":" in host else host
        name = name.strip("[]").rstrip(".")
        return "." not in name or is_ip(name) or name in self._own_hosts


def require_same_origin(http_request: HttpRequest) -> None:
    """Raise Denied unless a request to the published console comes from the console's own page.

    Browsers send an Origin header with every write and every WebSocket handshake, so only reads may omit it.
    """
    headers = http_request.headers
    own_origin = f"https://{headers.get('host', '').lower()}"
    is_read = http_request.verb in ("GET", "HEAD") and "upgrade" not in headers
    if headers.get("origin", own_origin if is_read else "") != own_origin or _is_from_other_origin(http_request):
        raise Denied("the published console accepts requests only from its own origin")


def _is_from_other_origin(http_request: HttpRequest) -> bool:
    return http_request.headers.get("sec-fetch-site", "none") not in ("same-origin", "none")


def host_of(origin: str) -> str:
    """Return the host name or IP address of a web origin. The brackets around an IPv6 address are removed."""
    return urlsplit(origin).hostname or ""


def _netloc(origin: str) -> str:
    """Return the `host[:port]` part of an origin, or "" if there is none (for example, for the origin `null`)."""
    try:
        return urlsplit(origin).netloc.lower()
    except ValueError:
        return ""
