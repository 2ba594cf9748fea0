"""Read and write `ingress`: the routes of one workload. Whether others have them is for `core.network.claims` to say.

Hosts and paths come out in the form of `core.text.urls`, and every route but a redirect names its port.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Any

from cloudless.core.manifest.names import read_name
from cloudless.core.model import Port, PortProtocol, Route, RouteProtocol, RouteTls, ServicePort
from cloudless.core.text.fields import Fields, describe, quote, read_choice
from cloudless.core.text.quantities import format_bytes, parse_size_bytes
from cloudless.core.text.urls import URL_LENGTH_MAX, is_below, parse_host, parse_path, split_url

ROUTES_MAX = 32
HOSTS_MAX = 16
PATHS_MAX = 16
HEADERS_MAX = 32
ROUTES_BYTES_MAX = 32_768
"""Of all texts of a workload's routes together: every node is sent them."""

_HEADER_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9_.-]{0,127}")
_HEADER_WORDS = "letters, digits, '-', '_' or '.', beginning with a letter or digit"
_CONNECTION_HEADERS = frozenset({"connection", "content-length", "te", "trailer", "transfer-encoding", "upgrade"})
_LOCATION = re.compile(r"[A-Za-z0-9._~:/?#\[\]@!$&'()*+,;=%-]*")
_ONLY_FOR_TASKS = ("port", "protocol", "requestHeaders", "maxBodySize")
_FOREIGN_FIELDS = {
    "auth": "basicAuth",
    "backend": "port",
    "client_max_body_size": "maxBodySize",
    "domain": "host",
    "domains": "hosts",
    "headers": "requestHeaders or responseHeaders",
    "path_prefix": "path",
    "service_port": "port",
    "ssl": "tls",
    "strip_prefix": "stripPath",
    "target_port": "port",
}


def read_routes(fields: Fields, ports: tuple[Port, ...], served: tuple[ServicePort, ...]) -> tuple[Route, ...]:
    """Return the routes to these ports. One host and path has one route, and one host one `tls`."""
    routes: list[Route] = []
    for path, written in fields.items("ingress", count_max=ROUTES_MAX):
        if not isinstance(written, dict | str):
            fields.problems.add(path, f"must be a host name, or a mapping with host, not {describe(written)}")
            continue
        item = Fields({"host": written} if isinstance(written, str) else written, path, fields.problems)
        route = _read_route(item, ports, served)
        _check_beside(item, route, routes)
        routes.append(route)
    _check_loops(fields, routes)
    if (size := sum(map(_count_bytes, routes))) > ROUTES_BYTES_MAX:
        fields.problems.add(fields.at("ingress"), f"has {size} bytes of text; the limit is {ROUTES_BYTES_MAX}")
    return tuple(routes)


def write_route(route: Route) -> dict[str, Any]:
    """Return a route as a manifest has it, without what is the default."""
    written = {
        **({"host": route.hosts[0]} if len(route.hosts) == 1 else {"hosts": list(route.hosts)}),
        **({"path": route.paths[0]} if len(route.paths) == 1 else {"paths": list(route.paths)}),
        "stripPath": route.strip_path,
        "port": route.port,
        "protocol": "" if route.protocol is RouteProtocol.HTTP else route.protocol.value,
        "redirect": route.redirect,
        "tls": "" if route.tls is RouteTls.AUTO else route.tls.value,
        "allowHttp": route.allow_http,
        "requestHeaders": dict(sorted(route.request_headers.items())),
        "responseHeaders": dict(sorted(route.response_headers.items())),
        "basicAuth": route.basic_auth,
        "maxBodySize": format_bytes(route.body_bytes_max) if route.body_bytes_max else "",
    }
    return {name: value for name, value in written.items() if value}


def _read_route(item: Fields, ports: tuple[Port, ...], served: tuple[ServicePort, ...]) -> Route:
    redirect = item.parsed("redirect", "", _parse_redirect)
    redirects = bool(redirect) or item.problems.has(item.at("redirect"))
    for name in filter(item.has, _ONLY_FOR_TASKS if redirects else ()):
        item.take(name)
        item.problems.add(item.at(name), "cannot be combined with redirect, which asks no task")
    hosts = _read_one_or_more(item, "host", parse_host, HOSTS_MAX, required=True)
    paths = _read_one_or_more(item, "path", parse_path, PATHS_MAX, required=False)
    route = Route(
        hosts=hosts,
        paths=() if paths == ("/",) else paths,
        port="" if redirects else _read_port(item, ports, served),
        protocol=item.choice("protocol", RouteProtocol.HTTP),
        strip_path=item.flag("stripPath", False),
        redirect=redirect,
        tls=_read_tls(item),
        allow_http=item.flag("allowHttp", False),
        request_headers=_read_headers(item, "requestHeaders"),
        response_headers=_read_headers(item, "responseHeaders"),
        basic_auth=read_name(item, "basicAuth", "") if item.has("basicAuth") else item.text("basicAuth"),
        body_bytes_max=item.parsed("maxBodySize", 0, parse_size_bytes),
    )
    item.finish(_FOREIGN_FIELDS)
    return route


def _read_one_or_more(
    item: Fields, name: str, parse: Callable[[object], str], count_max: int, *, required: bool
) -> tuple[str, ...]:
    """Return what `name` says, or the list that its plural has."""
    one, written = item.take(name), item.items(f"{name}s", count_max=count_max)
    if one is not None and written:
        item.problems.add(item.at(name), f"cannot be combined with {name}s: put it in that list")
    elif one is not None:
        written = [(item.at(name), one)]
    elif required and not written and not item.problems.has(item.at(f"{name}s")):
        item.problems.add(item.at(name), "is missing")
    found: dict[str, str] = {}
    for path, value in written:
        try:
            parsed = parse(value)
        except ValueError as error:
            item.problems.add(path, f"{error}, not {describe(value)}")
        else:
            found.setdefault(parsed.lower(), parsed)
    return tuple(found.values())


def _read_port(item: Fields, ports: tuple[Port, ...], served: tuple[ServicePort, ...]) -> str:
    """Return the name of the TCP port that is meant: by its name, by one of its numbers, or as the only one."""
    written = item.take("port")
    numbers = {one.name: one.port for one in served}
    known = {
        port.name: tuple(filter(None, (port.name, numbers.get(port.name), port.container_port, port.host_port)))
        for port in ports
        if port.protocol is PortProtocol.TCP
    }
    meant = [name for name, spellings in known.items() if written is None or written in spellings]
    if len(meant) == 1:
        return meant[0]
    if known:
        wrong = "" if written is None else f", not {describe(written)}"
        item.problems.add(item.at("port"), f"must name one of the TCP ports {', '.join(list(known)[:10])}{wrong}")
    else:
        item.problems.add(item.at("port"), "there is no TCP port to send requests to: declare one in spec.ports")
    return ""


def _read_tls(item: Fields) -> RouteTls:
    written = item.take("tls")
    if written is None or isinstance(written, bool):
        return RouteTls.NONE if written is False else RouteTls.AUTO
    return read_choice(written, RouteTls.AUTO, item.at("tls"), item.problems)


def _read_headers(item: Fields, field: str) -> dict[str, str]:
    headers = item.text_map(field, _HEADER_NAME, _HEADER_WORDS, count_max=HEADERS_MAX, length_max=4_096, convert=True)
    seen: set[str] = set()
    for name, value in headers.items():
        path = item.at(f"{field}.{name}")
        if name.lower() in _CONNECTION_HEADERS:
            item.problems.add(path, "is set by the proxy, also for WebSocket: leave it out")
        elif name.lower() in seen:
            item.problems.add(path, "is given twice: case does not count in the name of a header")
        elif not (value.isascii() and value.strip().isprintable()):
            item.problems.add(path, "must be one line of printable ASCII")
        seen.add(name.lower())
    return {name: value.strip() for name, value in headers.items()}


def _parse_redirect(value: object) -> str:
    """Return a host, a URL, or a path on the host of the request."""
    if isinstance(value, str) and value.startswith("/") and not value.startswith("//"):
        target = value
    else:
        url = split_url(value)
        if "*" in url.host:
            raise ValueError("must name one host")
        scheme = url.scheme or ("https" if url.port or url.rest else "")
        target = str(url._replace(scheme=scheme, host=parse_host(url.host)))
    if len(target) > URL_LENGTH_MAX or not _LOCATION.fullmatch(target):
        raise ValueError("must be a URL without placeholders, in which other characters are escaped like %20")
    return target


def _check_beside(item: Fields, route: Route, earlier: list[Route]) -> None:
    for index, other in enumerate(earlier):
        host = next((host for host in route.hosts if host in other.hosts), "")
        path = next((path for path in route.prefixes if path in other.prefixes), "")
        if host and path:
            item.problems.add(item.path, f"{host}{path} is already in ingress[{index}]")
        elif host and route.tls is not other.tls:
            wanted = f"must be {other.tls.value} as in ingress[{index}]: {host} has one certificate"
            item.problems.add(item.at("tls"), wanted)


def _check_loops(fields: Fields, routes: list[Route]) -> None:
    """Refuse a redirect that comes to itself with the same path, whatever routes other workloads have."""
    for index, route in enumerate(routes):
        if not route.redirect:
            continue
        url = split_url(f"any{route.redirect}" if route.redirect.startswith("/") else route.redirect)
        same_host = route.redirect.startswith("/") or (url.host in route.hosts and not url.port)
        same_path = any(is_below(url.path, one) and is_below(one, url.path) for one in route.prefixes)
        if same_host and (same_path if url.rest else not (route.strip_path and route.paths)):
            message = f"{quote(route.redirect)} leads back to this route; HTTP is redirected to HTTPS anyway"
            fields.problems.add(fields.at(f"ingress[{index}].redirect"), message)


def _count_bytes(route: Route) -> int:
    headers = (name + value for name, value in (*route.request_headers.items(), *route.response_headers.items()))
    return sum(len(text.encode()) for text in (*route.hosts, *route.paths, route.redirect, *headers))
