"""The whole configuration of Caddy for a plan. It holds private keys, so Caddy is told not to save it.

Caddy obtains no certificate, asks nobody outside for anything, and binds no port: it listens on sockets that it was
started with. After a reload the servers of the configuration before go on for `HANDOVER_S`, and end each connection
with its next answer, so that they are not closed under a client's feet.
"""

from __future__ import annotations

import hashlib
from collections.abc import Sequence

from cloudless.core.network.proxy import terms
from cloudless.core.network.proxy.forwarding import build_forwarders
from cloudless.core.network.proxy.plan import Item, ServedRoute
from cloudless.core.network.proxy.routing import HOST, build_routes, exact_first
from cloudless.core.network.proxy.terms import HOME, Json, ProxyPorts, always, has_file, in_turn, page, when
from cloudless.core.network.service_map import ProxyCertificate

HANDOVER_S = 2
NOTE_ID = "cloudless"

_LAST_ANSWER = when(
    {"vars": {"{http.shutting_down}": ["true"]}, "header": {"Upgrade": None}},
    {"handler": "headers", "response": {"set": {"Connection": ["close"]}, "deferred": True}},
)
_CHALLENGE = when(
    {"path_regexp": {"pattern": rf"^/\.well-known/acme-challenge/{terms.TOKEN}$"}},
    in_turn(
        when(
            has_file(terms.CHALLENGES, "{http.request.uri.path.file}"),
            {"handler": "rewrite", "uri": "{http.matchers.file.relative}"},
            {"handler": "file_server", "root": f"{HOME}/{terms.CHALLENGES}"},
        )
    ),
)
_NO_CLAIMS = always({"handler": "headers", "request": {"delete": ["Forwarded", "X-Forwarded-*"]}})
_ERRORS = {"routes": [_LAST_ANSWER, always(page("{http.error.status_code}", "{http.error.status_text}"))]}
_LOG = {
    "level": "WARN",
    "writer": {"output": "file", "filename": f"{HOME}/{terms.LOG}", "roll_size_mb": 4, "roll_keep": 1},
    "encoder": {"format": "filter", "wrap": {"format": "json"}, "fields": {"request>headers": {"filter": "delete"}}},
    "sampling": {"first": 10, "thereafter": 1000},
}


def build_apps(plan: Sequence[Item], ports: ProxyPorts) -> Json:
    """Return what is served: the same for the same plan, whichever process serves it."""
    routes = [item for item in plan if isinstance(item, ServedRoute)]
    certificates = [item for item in plan if isinstance(item, ProxyCertificate)]
    forwarders = build_forwarders(routes, ports.names)
    plain = _server(build_routes(routes, ports, secure=False), forwarders, ["h1", "h2c"])
    secure = _server(build_routes(routes, ports, secure=True), forwarders, ["h1", "h2"])
    loaded = [{"certificate": one.chain, "key": one.key, "tags": [_tag(one)]} for one in certificates]
    return {
        "http": {
            "shutdown_delay": f"{HANDOVER_S}s",
            "servers": {"http": plain, "https": secure | {"tls_connection_policies": _policies(certificates)}},
        },
        "tls": {
            "certificates": {"load_pem": loaded},
            "disable_ocsp_stapling": True,
            "disable_storage_check": True,
            "disable_storage_clean": True,
        },
    }


def build_config(apps: Json, descriptors: Sequence[int], note: Json) -> Json:
    """Return what is loaded. `descriptors` are the sockets for HTTP and HTTPS; `note` can be read back by NOTE_ID."""
    servers = {
        name: apps["http"]["servers"][name] | {"listen": [f"fd/{descriptor}"]}
        for name, descriptor in zip(("http", "https"), descriptors, strict=True)
    }
    noted = always({"handler": "vars", "@id": NOTE_ID, "note": note})
    servers["http"]["named_routes"] = {**servers["http"]["named_routes"], "note": noted}
    return {
        "admin": {"listen": f"unix/{HOME}/{terms.ADMIN_SOCKET}", "config": {"persist": False}},
        "logging": {"logs": {"default": _LOG}},
        "apps": apps | {"http": apps["http"] | {"servers": servers}},
    }


def _server(routes: list[Json], forwarders: Json, protocols: list[str]) -> Json:
    return {
        "automatic_https": {"disable": True},
        "protocols": protocols,
        "read_header_timeout": "30s",
        "routes": [_LAST_ANSWER, _CHALLENGE, _NO_CLAIMS, *routes],
        "named_routes": forwarders,
        "errors": _ERRORS,
    }


def _policies(certificates: list[ProxyCertificate]) -> list[Json]:
    """Show a certificate for the hosts that it was given for, whatever other names are in it; for other hosts none."""
    tags = {host: _tag(one) for one in certificates for host in one.hosts if HOST.fullmatch(host)}
    chosen = [
        {"match": {"sni": [host]}, "certificate_selection": {"any_tag": [tags[host]]}}
        for host in sorted(tags, key=exact_first)
    ]
    return [*chosen, {"drop": True}]


def _tag(certificate: ProxyCertificate) -> str:
    return hashlib.sha256(certificate.chain.encode()).hexdigest()[:32]
