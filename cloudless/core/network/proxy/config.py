"""Generate the complete Caddy configuration for a proxy plan.

The configuration contains private keys, so Caddy is configured not to persist it. Caddy obtains no certificates,
contacts no external services and binds no ports. It listens on the sockets that it inherits at startup. After a reload,
the servers of the previous configuration keep running for `HANDOVER_S` and close each connection after its next
response, so that clients are not disconnected unexpectedly.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Sequence

from cloudless.core.network.proxy import caddy_config_snippets
from cloudless.core.network.proxy.caddy_config_snippets import (
    HOME,
    NODE_UNREADY,
    UNREADY,
    Json,
    ProxyPorts,
    always,
    has_file,
    page,
    subroute,
    when,
)
from cloudless.core.network.proxy.caddy_routes import HOST, build_routes, exact_first
from cloudless.core.network.proxy.console_route import build_console_route
from cloudless.core.network.proxy.error_responses import build_error_routes
from cloudless.core.network.proxy.forwarding_headers import build_client_routes, build_server_options
from cloudless.core.network.proxy.request_ids import ADD_REQUEST_ID, SET_REQUEST_ID
from cloudless.core.network.proxy.request_log import ACCESS_LOGGER, build_logs, build_server_logs
from cloudless.core.network.proxy.request_paths import build_escape_route
from cloudless.core.network.proxy.reverse_proxy_handlers import build_forwarders
from cloudless.core.network.proxy.served_routes import (
    Item,
    LoadBalancers,
    RequestLogging,
    ServedRoute,
    find_request_logging,
)
from cloudless.core.network.service_map import ProxyCertificate, ProxyConsole
from cloudless.core.text.urls import ANY_HOST

HANDOVER_S = 2
NOTE_ID = "cloudless"
HEALTH_PATH = "/.well-known/cloudless/health"
"""The path of the health endpoint for load balancers. The proxy responds to it for every host."""
HEADER_BYTES_MAX = 1 << 20
"""The size limit for the headers of a request. It is set explicitly because the default depends on Caddy's version."""

_CLOSE_ON_SHUTDOWN = when(
    {"vars": {"{http.shutting_down}": ["true"]}, "header": {"Upgrade": None}},
    {"handler": "headers", "response": {"set": {"Connection": ["close"]}, "deferred": True}},
)
_CHALLENGE = when(
    {"path_regexp": {"pattern": rf"^/\.well-known/acme-challenge/{caddy_config_snippets.TOKEN}$"}},
    subroute(
        when(
            has_file(caddy_config_snippets.CHALLENGES, "{http.request.uri.path.file}"),
            SET_REQUEST_ID,
            {"handler": "rewrite", "uri": "{http.matchers.file.relative}"},
            {"handler": "file_server", "root": f"{HOME}/{caddy_config_snippets.CHALLENGES}"},
        )
    ),
)
_HEALTH = when(
    {"path_regexp": {"pattern": f"^{re.escape(HEALTH_PATH)}$"}},
    {"handler": "headers", "response": {"set": {"Cache-Control": ["no-store"]}}},
    subroute(when(has_file(UNREADY, NODE_UNREADY), page(503, "Service Unavailable: the node is out of service"))),
    page(200, "OK"),
)
_WELL_KNOWN = when({"path_regexp": {"pattern": r"^/\.well-known/"}}, subroute(_CHALLENGE, _HEALTH))
_DROP: Json = {"drop": True}
_LOG = {
    "level": "WARN",
    "exclude": [ACCESS_LOGGER],
    "writer": {"output": "file", "filename": f"{HOME}/{caddy_config_snippets.LOG}", "roll_size_mb": 4, "roll_keep": 1},
    # Caddy would otherwise encode every request twice for this log, even if it writes no line.
    "encoder": {"format": "filter", "wrap": {"format": "json"}, "fields": {"request": {"filter": "delete"}}},
    "sampling": {"first": 10, "thereafter": 1000},
}
_ADMIN = {"listen": f"unix/{HOME}/{caddy_config_snippets.ADMIN_SOCKET}", "config": {"persist": False}}
DRAINING_CONFIG: Json = {"admin": _ADMIN, "logging": {"logs": {"default": {"writer": {"output": "discard"}}}}}
"""The configuration of a process that accepts no more connections, and only finishes its requests and streams."""


def build_apps(plan: Sequence[Item], ports: ProxyPorts) -> Json:
    """Return the `apps` section of the Caddy configuration.

    The result depends only on the plan and the ports, not on the Caddy process that serves it.
    """
    routes = [item for item in plan if isinstance(item, ServedRoute)]
    certificates = [item for item in plan if isinstance(item, ProxyCertificate)]
    balancers = next((item for item in plan if isinstance(item, LoadBalancers)), LoadBalancers())
    console = next((item for item in plan if isinstance(item, ProxyConsole)), None)
    if console and console.certificate:
        certificates.append(console.certificate)
    policies = _policies(certificates, routes)
    if console and not console.certificate:
        policies.insert(0, {"match": {"sni": [console.host]}, **_DROP})
    plain, secure = (
        _server(routes, console, balancers, ports, secure=is_secure, logging=find_request_logging(plan))
        for is_secure in (False, True)
    )
    loaded = [
        {"certificate": certificate.chain, "key": certificate.key, "tags": [_tag(certificate)]}
        for certificate in certificates
    ]
    return {
        "http": {
            "shutdown_delay": f"{HANDOVER_S}s",
            "servers": {"http": plain, "https": secure | {"tls_connection_policies": policies}},
        },
        "tls": {
            "certificates": {"load_pem": loaded},
            "disable_ocsp_stapling": True,
            "disable_storage_check": True,
            "disable_storage_clean": True,
        },
    }


def build_config(apps: Json, descriptors: Sequence[int], note: Json) -> Json:
    """Return the complete configuration to load into Caddy.

    `descriptors` are the file descriptors of the HTTP and HTTPS sockets. `note` is metadata that can be read back
    through NOTE_ID.
    """
    servers = {
        name: apps["http"]["servers"][name] | {"listen": [f"fd/{descriptor}"]}
        for name, descriptor in zip(("http", "https"), descriptors, strict=True)
    }
    noted = always({"handler": "vars", "@id": NOTE_ID, "note": note})
    servers["http"]["named_routes"] = {**servers["http"]["named_routes"], "note": noted}
    return {
        "admin": _ADMIN,
        "logging": {"logs": {"default": _LOG, **build_logs(servers["http"].get("logs"))}},
        "apps": apps | {"http": apps["http"] | {"servers": servers}},
    }


def _server(
    routes: list[ServedRoute],
    console: ProxyConsole | None,
    balancers: LoadBalancers,
    ports: ProxyPorts,
    *,
    secure: bool,
    logging: RequestLogging | None,
) -> Json:
    may_be_secure = secure or bool(balancers.trusted_proxies)
    return {
        "automatic_https": {"disable": True},
        "protocols": ["h1", "h2" if secure else "h2c"],
        "read_header_timeout": "30s",
        "max_header_bytes": HEADER_BYTES_MAX,
        "routes": [
            _CLOSE_ON_SHUTDOWN,
            _WELL_KNOWN,
            *ADD_REQUEST_ID,
            *build_client_routes(ports, secure=secure, trusts_proxies=bool(balancers.trusted_proxies)),
            *([build_console_route(console, may_be_secure=may_be_secure)] if console else []),
            build_escape_route(),
            *build_routes(
                routes,
                ports.names,
                secure=secure,
                trusts_proxies=bool(balancers.trusted_proxies),
                logging=logging,
            ),
        ],
        "named_routes": build_forwarders(routes, ports.names),
        "errors": {"routes": [_CLOSE_ON_SHUTDOWN, always(SET_REQUEST_ID), *build_error_routes()]},
        **({"logs": build_server_logs()} if logging else {}),
        **build_server_options(balancers),
    }


def _policies(certificates: list[ProxyCertificate], routes: list[ServedRoute]) -> list[Json]:
    """Return the TLS connection policies that select a certificate by host name.

    A certificate is served only for its assigned hosts, even if it contains other names. The certificate of the route
    for any host is served for the hosts that have no route. All other connections are dropped.
    """
    selections = {
        host: {"certificate_selection": {"any_tag": [_tag(certificate)]}}
        for certificate in certificates
        for host in filter(HOST.fullmatch, certificate.hosts)
    }
    fallback = selections.pop(ANY_HOST, None)
    policies = [{"match": {"sni": [host]}, **selections[host]} for host in sorted(selections, key=exact_first)]
    if fallback is None:
        return [*policies, _DROP]
    routed = {host for served in routes for host in filter(HOST.fullmatch, served.route.hosts)}
    if without_certificate := sorted(routed - {ANY_HOST, *selections}):
        policies.append({"match": {"sni": without_certificate}, **_DROP})
    return [*policies, fallback]


def _tag(certificate: ProxyCertificate) -> str:
    return hashlib.sha256(certificate.chain.encode()).hexdigest()[:32]
