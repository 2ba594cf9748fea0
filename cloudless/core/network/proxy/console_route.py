"""Generate the Caddy route for the host name of the published console.

The route precedes all workload routes and handles every request for the host, so no request reaches an application. The
proxy verifies the coordinators' certificates. It has no client certificate, so it has no permissions of its own.

Requests go to the first coordinator that passes a quick health check. If none does, they go to one that passes a
patient check, so a slow cluster gives slow responses. A coordinator that reports stale state passes neither check.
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
_QUICK_TIMEOUT = "3s"
_PATIENT_TIMEOUT = "30s"
# Caddy raises this status only if it has not tried any upstream, so no request is sent twice.
_NO_UPSTREAM = {"vars": {"{http.error.status_code}": ["503"]}}
# Only files without cluster data are compressed, so that the size of a response reveals no secret.
_COMPRESS_FILES = when(
    {"path": ["/console/*", "/openapi.json"]},
    {"handler": "encode", "encodings": {"zstd": {}, "gzip": {}}, "prefer": ["zstd", "gzip"]},
)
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
        _COMPRESS_FILES,
        when({"path": _FORWARDED_PATHS}, SEND_REQUEST_ID, _build_forwarder(console)),
        always(page(404, "Not Found")),
    )
    return when(host, routes | {"errors": {"routes": [always(_NO_COORDINATOR)]}})


def _build_forwarder(console: ProxyConsole) -> Json:
    patient = _build_reverse_proxy(console, _PATIENT_TIMEOUT)
    if len(console.upstreams) == 1:
        return patient
    quick = subroute(always(_build_reverse_proxy(console, _QUICK_TIMEOUT)))
    return quick | {"errors": {"routes": [when(_NO_UPSTREAM, patient), always(_NO_COORDINATOR)]}}


def _build_reverse_proxy(console: ProxyConsole, health_timeout: str) -> Json:
    roots = ["".join(line for line in pem.splitlines() if not line.startswith("-----")) for pem in console.roots]
    return {
        "handler": "reverse_proxy",
        "upstreams": [{"dial": literal(address)} for address in console.upstreams],
        # Caddy retries a request other than GET only if it could not connect.
        "load_balancing": {"selection_policy": {"policy": "first"}, "try_duration": "8s", "try_interval": "250ms"},
        "health_checks": {"active": {"uri": "/livez?ready", "interval": "1s", "timeout": health_timeout}},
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
                "handshake_timeout": _PATIENT_TIMEOUT,
            },
        },
        "headers": {"request": {"set": _HEADERS}},
        "stream_close_delay": "3650d",  # otherwise a reload closes terminals
    }
