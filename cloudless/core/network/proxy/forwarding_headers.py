"""Generate the Caddy configuration that determines the client of a request and the scheme that the client used.

Forwarding headers are accepted only from trusted proxies. The client is the last address in X-Forwarded-For that is not
a trusted proxy, because the client itself can write the addresses before it. A PROXY protocol header replaces the
connection's source address before any of this is evaluated.
"""

from __future__ import annotations

from ipaddress import ip_network

from cloudless.core.network.proxy.caddy_config_snippets import Json, ProxyPorts, always, subroute, when
from cloudless.core.network.proxy.served_routes import LoadBalancers

CLIENT_ADDRESS = "{http.vars.client_ip}"
CLIENT_USED_HTTP = {"vars": {"{http.vars.scheme}": ["http"]}}
PORT_SUFFIXES = {"http": "{http.vars.http_port}", "https": "{http.vars.https_port}"}
"""The placeholders for the port in a URL that leads back to this proxy, such as `:8443`. Default ports are omitted."""

_FROM_TRUSTED_PROXY = {"vars": {"{http.vars.trusted_proxy}": ["true"]}}
# CGI, PHP and WSGI map "-", "_" and "." in a header name to the same character, so every spelling must be deleted.
# For each request, Caddy converts these names to lowercase, and scans all headers once for each wildcard.
_UNTRUSTED_HEADERS = ["forwarded", "x-forwarded*"]
_OTHER_HEADERS = ["x_forwarded*", "x.forwarded*", *(f"x{first}real{second}ip" for first in "-_." for second in "-_.")]
_SCHEME_PATTERNS = {"http": r"(?i)^(http|ws)\b", "https": r"(?i)^(https|wss)\b"}


def build_server_options(balancers: LoadBalancers) -> Json:
    """Return the options of a Caddy server for trusted proxies and the PROXY protocol."""
    options: Json = {}
    if balancers.trusted_proxies:
        options["trusted_proxies"] = {"source": "static", "ranges": _to_prefixes(balancers.trusted_proxies)}
        options["trusted_proxies_strict"] = 1
    if balancers.proxy_protocol_from:
        allowed = _to_prefixes(balancers.proxy_protocol_from)
        # SKIP leaves the connections of other clients untouched, so a PROXY header from them is a malformed request.
        wrapper = {"wrapper": "proxy_protocol", "allow": allowed, "fallback_policy": "SKIP"}
        options["listener_wrappers"] = [wrapper, {"wrapper": "tls"}]
    return options


def build_client_routes(ports: ProxyPorts, *, secure: bool, trusts_proxies: bool) -> list[Json]:
    """Return the Caddy routes that delete untrusted forwarding headers and set the variables for redirects."""
    direct = {
        "handler": "vars",
        "scheme": "https" if secure else "http",
        "http_port": "" if ports.http == 80 else f":{ports.http}",
        "https_port": "" if ports.https == 443 else f":{ports.https}",
    }
    if not trusts_proxies:
        return [always(direct, delete_headers([*_OTHER_HEADERS, *_UNTRUSTED_HEADERS]))]
    schemes = (
        when({"header_regexp": {"X-Forwarded-Proto": {"pattern": pattern}}}, {"handler": "vars", "scheme": scheme})
        for scheme, pattern in _SCHEME_PATTERNS.items()
    )
    return [
        always(direct, delete_headers([*_OTHER_HEADERS, "x-forwarded_*", "x-forwarded.*"])),
        when({"not": [_FROM_TRUSTED_PROXY]}, delete_headers(_UNTRUSTED_HEADERS)),
        # The clients of a load balancer connect to its ports, not to the ports of this node.
        when(_FROM_TRUSTED_PROXY, {"handler": "vars", "http_port": "", "https_port": ""}, subroute(*schemes)),
    ]


def delete_headers(names: list[str]) -> Json:
    return {"handler": "headers", "request": {"delete": names}}


def _to_prefixes(ranges: tuple[str, ...]) -> list[str]:
    """Add a prefix length to single addresses, because Caddy requires one."""
    return [str(ip_network(text, strict=False)) for text in ranges]
