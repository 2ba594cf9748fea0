"""How Caddy hands a request to a task.

Tasks are asked of the node's name server, so they change without a reload. A request goes to another task only if no
connection came about: nothing is done twice. What must not be repeated gets a connection of its own, because a kept one
may lead to a node that has died, or be closed by the task at that moment, and nobody could tell whether it arrived.
"""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.core.model import RouteProtocol
from cloudless.core.network.proxy.plan import ServedRoute
from cloudless.core.network.proxy.terms import UNREADY, Json, always, has_file, in_turn, literal, page, when

_REFRESH_MS = 150
_STALE_MS = 50
FORGETS_AFTER_S = (_REFRESH_MS + 2 * _STALE_MS) / 1000
"""By then Caddy picks no task that the name server has stopped naming, even if one lookup failed."""

_REPEATABLE = {"method": ["GET", "HEAD"], "header": {"Upgrade": None}}
_NEVER = {"not": [{}]}
_KEPT = {"idle_timeout": "1s", "probe_interval": "15s", "max_idle_conns_per_host": 32}
_NOT_KEPT = {"enabled": False, "probe_interval": "15s"}


def build_forwarding(served: ServedRoute, names_port: int, prefix: str) -> Json:
    """Return the handler. `prefix` is what was taken off the path."""
    return in_turn(
        # To Caddy an answer without tasks is a failed lookup, after which it goes on with those that it knew.
        when(has_file(UNREADY, served.upstream), page(503, "Service Unavailable: no task is ready")),
        when(_REPEATABLE, _reverse_proxy(served, names_port, prefix, _KEPT)),
        always(_reverse_proxy(served, names_port, prefix, _NOT_KEPT)),
    )


def change_headers(headers: Mapping[str, str]) -> Json:
    """Return what sets these headers, and removes those without a value."""
    return {
        "set": {literal(name.title()): [literal(value)] for name, value in headers.items() if value},
        "delete": sorted(literal(name) for name, value in headers.items() if not value),
    }


def _reverse_proxy(served: ServedRoute, names_port: int, prefix: str, keep_alive: Json) -> Json:
    return {
        "handler": "reverse_proxy",
        "dynamic_upstreams": {
            "source": "srv",
            "name": f"{served.upstream}.",
            "refresh": f"{_REFRESH_MS}ms",
            "grace_period": f"{_STALE_MS}ms",
            # Caddy does not turn to TCP by itself when the tasks do not fit into a datagram.
            "resolver": {"addresses": [f"tcp/127.0.0.1:{names_port}"]},
        },
        "load_balancing": {
            "selection_policy": {"policy": "random"},
            "try_duration": "10s",
            "try_interval": "25ms",
            "retry_match": [_NEVER],  # else a GET that makes a task crash is tried on all of them
        },
        "transport": _transport(served.route.protocol, names_port) | {"keep_alive": keep_alive},
        "headers": {"request": _request_headers(served.route.request_headers, prefix)},
        "stream_close_delay": "3650d",  # else a reload closes WebSockets
    }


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


def _request_headers(headers: Mapping[str, str], prefix: str) -> Json:
    """Caddy sets X-Forwarded-For, -Host and -Proto. Their relatives are not left to the client either."""
    forwarded = {"Forwarded": "", "X-Forwarded-Port": "", "X-Forwarded-Prefix": prefix}
    changes = change_headers(forwarded | {name.title(): value for name, value in headers.items()})
    usual = {"Host": ["{http.request.hostport}"], "X-Real-Ip": ["{http.request.remote.host}"]}
    return changes | {"set": usual | changes["set"]}
