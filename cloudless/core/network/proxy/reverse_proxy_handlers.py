"""Generate the Caddy handlers that forward requests to tasks.

Caddy looks up tasks through the node's name server, so they can change without a reload. A request is retried on
another task only if no connection was established, so it is never processed twice. A request that is unsafe to repeat
gets a new connection. A keep-alive connection might lead to a dead node or be closed by the task at that moment, and it
would then be unknown whether the request arrived.

Long-lived streams are forwarded under separate DNS names, so that a task's stop signal does not wait for them. The
streams of a sticky route are the exception, because Caddy derives the value of the cookie from the task's DNS name.
That name is the same on every node, so a cookie is valid at every proxy and after a reload.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence

from cloudless.core.model import Route, RouteProtocol
from cloudless.core.network.internal_dns.domains import stream_upstream_name
from cloudless.core.network.proxy.caddy_config_snippets import (
    UNREADY,
    Json,
    always,
    has_file,
    literal,
    subroute,
    when,
)
from cloudless.core.network.proxy.error_responses import respond_unavailable
from cloudless.core.network.proxy.forwarding_headers import CLIENT_ADDRESS
from cloudless.core.network.proxy.hold_handlers import (
    WAS_HELD,
    build_hold_route,
    can_hold,
    hold,
    hold_after_failure,
    select_upstream,
)
from cloudless.core.network.proxy.queue_handlers import (
    BUFFER_BODY_START,
    IS_UPLOAD_WITHOUT_PLACE,
    WAS_QUEUED,
    build_queue_route,
    enter_queue,
    report_answer,
)
from cloudless.core.network.proxy.request_log import LOG_STREAM, LOG_TASK
from cloudless.core.network.proxy.served_routes import ServedRoute

_REFRESH_MS = 150
_STALE_MS = 50
UPSTREAM_EXPIRY_S = (_REFRESH_MS + 2 * _STALE_MS) / 1000
"""Time after which Caddy stops using a task that the name server no longer returns, even if one lookup fails."""
MARKER_DELAY_S = 0.03
"""The time for a request that has just passed the markers of its upstream to be counted as in flight."""

_UPSTREAM = "{http.vars.upstream}"
_REPEATABLE = {"method": ["GET", "HEAD"], "header": {"Upgrade": None}}
STREAMS: list[Json] = [
    # Some clients offer an upgrade to h2c with every ordinary request.
    {"header": {"Upgrade": ["*"]}, "not": [{"header": {"Upgrade": ["h2c"]}}]},
    {"header": {"Accept": ["text/event-stream*"]}},
    # The headers of a gRPC call do not show whether it is a stream, but a call with a deadline is certain to end.
    {"header": {"Content-Type": ["application/grpc*"], "Grpc-Timeout": None}},
]
_NEVER: Json = {"not": [{}]}
_RETRIES = {"try_duration": "10s", "try_interval": "25ms"}
_KEEP_ALIVE = {"idle_timeout": "1s", "probe_interval": "15s", "max_idle_conns_per_host": 32}
_NO_KEEP_ALIVE = {"enabled": False, "probe_interval": "15s"}
_SKIP_FAILING_TASKS = {"passive": {"max_fails": 5, "fail_duration": "4s"}}
"""Without this health check, every retry of a sticky request would go to the task that the cookie names."""


def forward(served: ServedRoute) -> list[Json]:
    """Return the Caddy handlers that pass a route's requests to its reverse proxy."""
    return [select_upstream(served), _invoke_forwarder(served)]


def build_forwarders(routes: Sequence[ServedRoute], names_port: int) -> Json:
    """Return a named Caddy route for each reverse proxy configuration.

    Routes that differ only in their tasks share a forwarder, which keeps reloads fast. Sticky routes do not.
    """
    kinds = {_forwarder_name(served): served for served in routes if not served.refused}
    forwarders = {name: always(_forwarder(served, names_port)) for name, served in kinds.items()}
    return forwarders | build_hold_route() | build_queue_route()


def build_subrequest(upstream: str, names_port: int) -> Json:
    """Return a reverse proxy for short requests that are safe to repeat.

    It must not pool connections. Caddy's handlers share the address to dial within a request, and a pool dials in the
    background. A late dial would connect to the application, which would then answer the following subrequests.
    """
    transport = _transport(RouteProtocol.HTTP, names_port)
    return {
        "handler": "reverse_proxy",
        "dynamic_upstreams": _look_up_tasks(upstream, names_port),
        "load_balancing": _RETRIES,
        "transport": transport | {"keep_alive": _NO_KEEP_ALIVE, "response_header_timeout": "10s"},
    }


def require_task(route: Route, upstream: str, refusal: Json) -> list[Json]:
    """Return the Caddy routes that hold a request during a gap, and then run `refusal` if `upstream` has no task.

    Caddy treats an empty DNS response as a failed lookup, and would keep using the previous tasks. The marker of a hold
    is created before the one in `UNREADY` and removed after it, so it is checked second.
    """
    is_unready = has_file(UNREADY, upstream)
    without_task = when(is_unready, subroute(*hold(route, upstream), when(is_unready, refusal)))
    lost_task_while_held = when(WAS_HELD, subroute(when(is_unready, refusal)))
    return [without_task, *hold(route, upstream), lost_task_while_held]


def change_headers(headers: Mapping[str, str]) -> Json:
    """Return the Caddy configuration that sets the given HTTP headers. A header with an empty value is deleted."""
    return {
        "set": {literal(name.title()): [literal(value)] for name, value in headers.items() if value},
        "delete": sorted(literal(name) for name, value in headers.items() if not value),
    }


def _invoke_forwarder(served: ServedRoute) -> Json:
    return {"handler": "invoke", "name": _forwarder_name(served)}


def _forwarder_name(served: ServedRoute) -> str:
    route = served.route
    cookie = (served.upstream, route.sticky_cookie) if route.sticky else None
    kind = (route.protocol.value, sorted(route.request_headers.items()), cookie, can_hold(route))
    return hashlib.sha256(repr(kind).encode()).hexdigest()[:32]


def _forwarder(served: ServedRoute, names_port: int) -> Json:
    stream_upstream = _UPSTREAM if served.route.sticky else stream_upstream_name(_UPSTREAM)
    send = subroute(
        always(*LOG_TASK),
        {"match": STREAMS} | always(LOG_STREAM, _reverse_proxy(served, names_port, stream_upstream, _NO_KEEP_ALIVE)),
        when(WAS_QUEUED, report_answer(_reverse_proxy(served, names_port, _UPSTREAM, _NO_KEEP_ALIVE))),
        when(_REPEATABLE, _reverse_proxy(served, names_port, _UPSTREAM, _KEEP_ALIVE)),
        always(_reverse_proxy(served, names_port, _UPSTREAM, _NO_KEEP_ALIVE)),
    )
    return subroute(
        enter_queue(STREAMS),
        *require_task(served.route, _UPSTREAM, respond_unavailable("no task is ready")),
        *_forward_upload_without_place(served, names_port),
        always(hold_after_failure(served.route, _UPSTREAM, send, _invoke_forwarder(served))),
    )


def _forward_upload_without_place(served: ServedRoute, names_port: int) -> list[Json]:
    """Such an upload must not get a second attempt, which would lack the buffered part of the body."""
    if served.route.protocol is RouteProtocol.GRPC:  # A client may wait for a response before it sends more.
        return []
    reverse_proxy = _reverse_proxy(served, names_port, _UPSTREAM, _NO_KEEP_ALIVE) | BUFFER_BODY_START
    return [when(IS_UPLOAD_WITHOUT_PLACE, *LOG_TASK, reverse_proxy)]


def _reverse_proxy(served: ServedRoute, names_port: int, upstream: str, keep_alive: Json) -> Json:
    route = served.route
    return {
        "handler": "reverse_proxy",
        "dynamic_upstreams": _look_up_tasks(upstream, names_port),
        "load_balancing": {
            "selection_policy": _build_cookie_policy(served) if route.sticky else {"policy": "random"},
            **_RETRIES,
            "retry_match": [_NEVER],  # otherwise a GET that crashes a task is retried on all tasks
        },
        "transport": _transport(route.protocol, names_port) | {"keep_alive": keep_alive},
        "headers": {"request": _request_headers(route)},
        "stream_close_delay": "3650d",  # otherwise a reload closes WebSockets
        **({"health_checks": _SKIP_FAILING_TASKS} if route.sticky else {}),
    }


def _look_up_tasks(upstream: str, names_port: int) -> Json:
    return {
        "source": "srv",
        "name": f"{upstream}.",
        "refresh": f"{_REFRESH_MS}ms",
        "grace_period": f"{_STALE_MS}ms",
        # Caddy does not fall back to TCP when the response is too large for a datagram.
        "resolver": {"addresses": [f"tcp/127.0.0.1:{names_port}"]},
    }


def _build_cookie_policy(served: ServedRoute) -> Json:
    """Return the load balancing policy of a sticky route.

    The cookie is valid for all paths of the host, so each upstream needs a cookie name of its own.
    """
    default_name = f"cloudless-{hashlib.sha256(served.upstream.encode()).hexdigest()[:8]}"
    return {"policy": "cookie", "name": served.route.sticky_cookie or default_name, "secret": served.upstream}


def _transport(protocol: RouteProtocol, names_port: int) -> Json:
    transport = {
        "protocol": "http",
        "resolver": {"addresses": [f"udp/127.0.0.1:{names_port}"]},
        "dial_timeout": "500ms",
        "compression": False,
    }
    if protocol is RouteProtocol.HTTPS:
        return transport | {"tls": {"insecure_skip_verify": True, "server_name": "{http.request.host}"}}
    return transport | {"versions": ["h2c"] if protocol is RouteProtocol.GRPC else ["1.1"]}


def _request_headers(route: Route) -> Json:
    """Return the header operations for a forwarded request.

    Caddy itself sets X-Forwarded-For, X-Forwarded-Host and X-Forwarded-Proto.
    """
    changes = change_headers(route.request_headers)
    defaults = {"X-Real-Ip": [CLIENT_ADDRESS]}
    if route.protocol is RouteProtocol.HTTPS:  # Caddy would send the task's address instead.
        defaults["Host"] = ["{http.request.hostport}"]
    return changes | {"set": defaults | changes["set"]}
