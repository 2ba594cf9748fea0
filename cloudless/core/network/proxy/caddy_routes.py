"""Generate the Caddy routes that match and preprocess incoming HTTP requests.

The host is matched first. Exact hosts take precedence over wildcards, and wildcards over the route for any host. Then
the longest path of that host is matched. A request never falls through to another host or path, which could belong to
another namespace or require no authentication.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Sequence

from cloudless.core.model import Route, RouteTls
from cloudless.core.network.proxy.access_control import restrict_access
from cloudless.core.network.proxy.caddy_config_snippets import Json, always, literal, page, redirect, subroute, when
from cloudless.core.network.proxy.error_responses import respond_unavailable, select_pages
from cloudless.core.network.proxy.forwarding_headers import CLIENT_USED_HTTP, PORT_SUFFIXES
from cloudless.core.network.proxy.request_ids import SEND_REQUEST_ID
from cloudless.core.network.proxy.request_log import log_request, log_route
from cloudless.core.network.proxy.request_paths import REJECT_DOT_SEGMENTS, encode_non_ascii, match_prefix, strip_prefix
from cloudless.core.network.proxy.reverse_proxy_handlers import STREAMS, change_headers, forward
from cloudless.core.network.proxy.served_routes import RequestLogging, ServedRoute
from cloudless.core.text.urls import ANY_HOST, wildcard_of

HOST = re.compile(r"\*|(\*\.)?[a-z0-9_.-]+")
_HEADER_NAME = re.compile(r"[A-Za-z0-9!#$%&'+.^_`|~-]+")
_ADDRESS = re.compile(r"(?:(https?)://)?([^/?#]+)(.*)")
_NOT_FOUND = page(404, "Not Found: no route has this host and path")
# The encoder would hold back the headers of a stream until its first data, and would invalidate byte ranges.
_COMPRESS = subroute(
    when(
        {"not": [*STREAMS, {"header": {"Accept": ["*text/event-stream*"]}}, {"header": {"Range": ["*"]}}]},
        {"handler": "encode", "encodings": {"zstd": {}, "gzip": {}}, "prefer": ["zstd", "gzip"]},
    )
)
TO_HTTPS = redirect("https://{http.request.host}" + PORT_SUFFIXES["https"] + "{http.request.uri}")


def build_routes(
    routes: Sequence[ServedRoute],
    names_port: int,
    *,
    secure: bool,
    trusts_proxies: bool,
    logging: RequestLogging | None,
) -> list[Json]:
    """Build the Caddy routes for the HTTP or HTTPS listener. `secure` selects the HTTPS listener.

    If `trusts_proxies` is true, the client's scheme can differ from the scheme of the listener.
    """
    hosts = _by_host_and_path(routes)

    def handle(served: ServedRoute, path: str) -> list[Json]:
        handlers = [*log_route(served, logging), *_serve(served, path, hosts, names_port)]
        if trusts_proxies and not _allows_http(served.route):
            return [subroute(when(CLIENT_USED_HTTP, TO_HTTPS)), *handlers]
        return handlers if secure or _allows_http(served.route) else [TO_HTTPS]

    def handle_host(paths: dict[str, ServedRoute]) -> list[Json]:
        longest_first = sorted(filter(None, paths), key=len, reverse=True)
        by_path = [when(match_prefix(path, paths[path].route), *handle(paths[path], path)) for path in longest_first]
        fallback = handle(paths[""], "") if "" in paths else [_NOT_FOUND]
        return [subroute(REJECT_DOT_SEGMENTS, *by_path), *fallback] if by_path else fallback

    names = sorted(hosts.keys() - {ANY_HOST}, key=exact_first)
    built = [when({"host": [name]}, *handle_host(hosts[name])) for name in names]
    if names and ANY_HOST in hosts:
        # A name with a trailing dot is the same DNS name, so its requests must not reach the route for any host.
        built.append(when({"host": [f"{name}." for name in names]}, _NOT_FOUND))
    return [*log_request(logging), *built, always(*handle_host(hosts.get(ANY_HOST, {})))]


def exact_first(host: str) -> tuple[bool, str]:
    return host.startswith("*"), host


def _allows_http(route: Route) -> bool:
    return route.allow_http or route.tls is RouteTls.NONE


def _by_host_and_path(routes: Sequence[ServedRoute]) -> dict[str, dict[str, ServedRoute]]:
    hosts: dict[str, dict[str, ServedRoute]] = {}
    for served in routes:
        for host in filter(HOST.fullmatch, served.route.hosts):
            for path in served.route.paths or ("",):
                hosts.setdefault(host, {}).setdefault(path.rstrip("/"), served)
    return hosts


def _serve(served: ServedRoute, path: str, hosts: Collection[str], names_port: int) -> Iterator[Json]:
    route = served.route
    if served.refused or not all(map(_HEADER_NAME.fullmatch, [*route.request_headers, *route.response_headers])):
        yield respond_unavailable("this route cannot be served")
        return
    if route.response_headers:
        yield {"handler": "headers", "response": change_headers(route.response_headers) | {"deferred": True}}
    yield SEND_REQUEST_ID
    yield from restrict_access(served, names_port)
    if not route.redirect:
        yield from select_pages(served)
    if route.compress:
        yield _COMPRESS
    if route.body_bytes_max:
        yield _limit_body(route.body_bytes_max)
    if path and route.strip_path:
        yield strip_prefix(path)
        yield {"handler": "headers", "request": change_headers({"X-Forwarded-Prefix": encode_non_ascii(path)})}
    if route.redirect:
        yield redirect(_redirect_location(route, hosts))
    else:
        yield from forward(served)


def _limit_body(bytes_max: int) -> Json:
    """Return a handler that limits the size of the request body.

    If Content-Length exceeds the limit, the request is rejected before any of it reaches a task.
    """
    length = "{http.request.header.Content-Length}"
    announced = {"expression": f"{length} != '' && int({length}) > {bytes_max}"}
    return subroute(
        when(announced, page(413, "Request Entity Too Large")),
        always({"handler": "request_body", "max_size": bytes_max}),
    )


def _redirect_location(route: Route, hosts: Collection[str]) -> str:
    """Return the target URL of a redirect route.

    If the target has no path, the request's path and query are preserved. If this proxy serves the target host, the URL
    uses the proxy's port.
    """
    address = _ADDRESS.fullmatch(route.redirect)
    if address is None:
        return literal(route.redirect)
    scheme, host, rest = address.groups("http" if route.tls is RouteTls.NONE else "https")
    port = PORT_SUFFIXES[scheme] if host in hosts or wildcard_of(host) in hosts else ""
    return f"{scheme}://{literal(host)}{port}{literal(rest) or '{http.request.uri}'}"
