"""Generate the Caddy handlers that restrict a route. A request is rejected unless all of them succeed."""

from __future__ import annotations

import re
from collections.abc import Iterator

from cloudless.core.model import ForwardAuth, Route
from cloudless.core.network.proxy.caddy_config_snippets import (
    Json,
    always,
    literal,
    page,
    subroute,
    when,
)
from cloudless.core.network.proxy.error_responses import respond_unavailable
from cloudless.core.network.proxy.forwarding_headers import CLIENT_ADDRESS, delete_headers
from cloudless.core.network.proxy.hold_handlers import hold_after_failure, select_upstream
from cloudless.core.network.proxy.request_paths import REJECT_DOT_SEGMENTS
from cloudless.core.network.proxy.reverse_proxy_handlers import build_subrequest, require_task
from cloudless.core.network.proxy.served_routes import ServedRoute
from cloudless.core.text.urls import split_url

_LOGIN = re.compile(r"^([^:\n]+):(\$2\S+)\s*$", re.MULTILINE)
_IDENTITY_HEADERS = (
    "remote-*",
    "x-auth-request-*",
    "x-authentik-*",
    "x-forwarded-user",
    "x-forwarded-email",
    "x-forwarded-groups",
    "x-forwarded-preferred-username",
)
"""The headers of Authelia, oauth2-proxy and Authentik, which an application may trust even if they are not copied."""
_OTHER_SPELLINGS = ("*_*", "*.*")
_CREDENTIALS = ("Authorization", "Cookie")
_AUTH_REQUEST_HEADERS: Json = {
    # A trusted proxy may pass on the client's values, with which the client could select another access rule.
    "set": {
        "X-Forwarded-For": [CLIENT_ADDRESS],
        "X-Real-Ip": [CLIENT_ADDRESS],
        "X-Forwarded-Host": ["{http.request.hostport}"],
        "X-Forwarded-Proto": ["{http.vars.scheme}"],
        "X-Forwarded-Method": ["{http.request.method}"],
        "X-Forwarded-Uri": ["{http.request.uri}"],
    },
    "delete": ["x-original-*", "forwarded", "connection", "upgrade", "expect"],
}
# Caddy deletes the headers that `Connection` names, which would let a client remove its identity.
_RESET_CONNECTION = [
    always(delete_headers(["connection"])),
    when({"header": {"Upgrade": ["*"]}}, {"handler": "headers", "request": {"set": {"Connection": ["Upgrade"]}}}),
]
_UNAVAILABLE = respond_unavailable("the authentication service is not ready")


def restrict_access(served: ServedRoute, names_port: int) -> Iterator[Json]:
    route = served.route
    if route.allow_from:
        yield subroute(when({"not": [{"client_ip": {"ranges": list(route.allow_from)}}]}, page(403, "Forbidden")))
    if route.basic_auth:
        yield _require_basic_auth(served.logins)
    if served.identity_headers is not None:
        copied = (name for name in served.identity_headers if name not in _CREDENTIALS)
        yield delete_headers([*copied, *_IDENTITY_HEADERS, *_OTHER_SPELLINGS])
    if route.forward_auth is not None:
        yield select_upstream(served)
        yield _authenticate(route, route.forward_auth, served.auth_upstream, names_port)


def _require_basic_auth(logins: str) -> Json:
    hashes = dict(_LOGIN.findall(logins))
    accounts = [{"username": literal(user), "password": literal(hashed)} for user, hashed in hashes.items()]
    return {"handler": "authentication", "providers": {"http_basic": {"accounts": accounts, "hash_cache": {}}}}


def _authenticate(route: Route, auth: ForwardAuth, upstream: str, names_port: int) -> Json:
    """Continue after a 2xx response of the authentication service, and send any other response to the client."""
    if not upstream:
        return _UNAVAILABLE
    path, _, query = split_url(auth.url).rest.partition("?")
    on_success = [always(delete_headers(list(auth.copy_headers))), *map(_copy_header, auth.copy_headers)]
    on_success += _RESET_CONNECTION
    request = build_subrequest(upstream, names_port) | {
        # GET leaves the body unread, and the question mark drops the client's query.
        "rewrite": {"method": "GET", "uri": literal(f"{path or '/'}?{query}")},
        "headers": {"request": _AUTH_REQUEST_HEADERS},
        "handle_response": [{"match": {"status_code": [2]}, "routes": on_success}],
    }
    checks = require_task(route, upstream, _UNAVAILABLE)
    attempt = hold_after_failure(route, upstream, request, subroute(*checks, always(request)))
    return subroute(REJECT_DOT_SEGMENTS, *checks, always(attempt))


def _copy_header(name: str) -> Json:
    value = f"{{http.reverse_proxy.header.{name}}}"
    return when({"not": [{"vars": {value: [""]}}]}, {"handler": "headers", "request": {"set": {name: [value]}}})
