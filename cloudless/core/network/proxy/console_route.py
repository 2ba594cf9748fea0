"""Generate the Caddy route for the host name of the published console.

The route precedes all workload routes and handles every request for the host, so no request reaches an application. The
proxy verifies the coordinators' certificates. It has no client certificate, so it has no permissions of its own.
"""

from __future__ import annotations

from cloudless.core.identity.identity_uri import ANY_COORDINATOR
from cloudless.core.network.proxy.caddy_config_snippets import Json, always, literal, page, subroute, when
from cloudless.core.network.proxy.caddy_routes import TO_HTTPS
from cloudless.core.network.proxy.forwarding_headers import CLIENT_ADDRESS, CLIENT_USED_HTTP
from cloudless.core.network.proxy.request_ids import SEND_REQUEST_ID
from cloudless.core.network.service_map import ProxyConsole

_FORWARDED_PATHS = ["/", "/console", "/console/*", "/v1/*", "/auth/*", "/openapi.json"]
_HEADERS = {"Host": ["{http.request.hostport}"], "Cloudless-Console-Client": [CLIENT_ADDRESS]}
_HEALTH_CHECK = {"uri": "/livez?ready", "interval": "1s", "timeout": "3s"}
_NO_COORDINATOR = page("{http.error.status_code}", "{http.error.status_text}: no coordinator is ready")


def build_console_route(console: ProxyConsole, *, may_be_secure: bool) -> Json:
    """Return the route for one listener. `may_be_secure` is false if the listener's clients always use plain HTTP."""
    host = {"host": [console.host, f"{console.host}."]}
    if not console.upstreams:
        return when(host, page(421, "Misdirected Request: only coordinator hosts serve the console"))
    if not may_be_secure:
        return when(host, TO_HTTPS)
    routes = subroute(
        when(CLIENT_USED_HTTP, TO_HTTPS),
        when({"path": _FORWARDED_PATHS}, SEND_REQUEST_ID, _build_reverse_proxy(console)),
        always(page(404, "Not Found")),
    )
    return when(host, routes | {"errors": {"routes": [always(_NO_COORDINATOR)]}})


def _build_reverse_proxy(console: ProxyConsole) -> Json:
    roots = ["".join(line for line in pem.splitlines() if not line.startswith("-----")) for pem in console.roots]
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": literal(address)} for address in console.upstreams],
        # Caddy retries a request other than GET only if it could not connect.
        "load_balancing": {"selection_policy": {"policy": "first"}, "try_duration": "8s", "try_interval": "250ms"},
        "health_checks": {"active": _HEALTH_CHECK},
        "transport": {
            "protocol": "http",
            "versions": ["1.1"],
            "dial_timeout": "1s",
            "compression": False,
            # The proxy must close an idle connection before the coordinator does.
            "keep_alive": {"idle_timeout": "10s", "probe_interval": "5s", "max_idle_conns_per_host": 8},
            "tls": {
                "ca": {"provider": "inline", "trusted_ca_certs": roots},
                "server_name": ANY_COORDINATOR,
                "handshake_timeout": "5s",
            },
        },
        "headers": {"request": {"set": _HEADERS}},
        "stream_close_delay": "3650d",  # otherwise a reload closes terminals
    }
