"""Declare the port, DNS and ingress fields of a manifest."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial
from operator import itemgetter

from cloudless.core.manifest import ingress, names, networks, ports, route_access
from cloudless.core.manifest.fields.declaration import (
    Field,
    Nested,
    Record,
    RecordList,
    Since,
    always,
    gate_raised_limit,
)
from cloudless.core.manifest.fields.value_types import (
    BYTES,
    FLAG,
    PORT_NUMBER,
    TEXT,
    AnyOf,
    Choice,
    Custom,
    Integer,
    Literals,
    Text,
    TextList,
)
from cloudless.core.model import ExecutorKind, ForwardAuth, PortProtocol, Route, RouteProtocol, RouteTls
from cloudless.core.text.field_reader import to_snake
from cloudless.core.text.urls import URL_LENGTH_MAX

_URL = Text(URL_LENGTH_MAX)

SERVICE_PORT_FIELDS = (
    Field(
        "port",
        "port",
        PORT_NUMBER,
        "The port number that clients use when they connect to the workload's "
        "[DNS name](../guides/networking.md#dns-names). "
        "Clients can also use the `containerPort` or `hostPort` number with that DNS name.",
        default_label="none",
    ),
    Field(
        "publish",
        "published",
        PORT_NUMBER,
        "A port to publish on every node. The port is open to all clients. Only one workload in the cluster can "
        "publish a given port. See [ports](../guides/networking.md#publish-a-tcp-or-udp-port).",
        default_label="none",
    ),
    Field(
        "publishAddress",
        "published_address",
        Custom(ports.read_address, TEXT),
        "Publishes the port only on this address, such as `127.0.0.1`. `0.0.0.0` states that `publish` or `hostPort` "
        "is [meant to be open](../guides/safeguards.md#open-ports-and-second-domains) to all clients.",
        label="IPv4 address",
        default_label="all addresses",
    ),
)
"""The fields of a port that are not part of the task template."""
_PORT = Record(
    ports.PortEntry,
    (
        Field(
            "name",
            "name",
            names.ITEM_NAME,
            "The name of the port. The task receives the port number in the variable `CLOUDLESS_PORT_<NAME>`. You "
            "can use `$(CLOUDLESS_PORT_<NAME>)` in `command`, `args` and `env`.",
            required=True,
            label="name, at most 32 characters",
        ),
        Field(
            "hostPort",
            "host_port",
            PORT_NUMBER,
            "A fixed port on the task's node, which is open to all clients. If this field is 0, the agent chooses a "
            "free port. You cannot use a [port that cloudless needs](../guides/networking.md#reserved-ports) on that "
            "node.",
            written=always,
        ),
        Field(
            "containerPort",
            "container_port",
            PORT_NUMBER,
            "The port number inside the container. If it is 0, the container port is the same as the host port.",
            unsupported_by=(ExecutorKind.PROCESS,),
        ),
        Field(
            "protocol",
            "protocol",
            Choice(PortProtocol),
            "The transport protocol of the port. UDP ports cannot be used in probes.",
        ),
        *SERVICE_PORT_FIELDS,
    ),
    equivalents=ports.FOREIGN_FIELDS,
)
PORTS = (
    Field(
        "ports",
        ("ports", "service.ports"),
        RecordList(
            _PORT,
            ports.PORTS_MAX,
            "a mapping with `name` and `hostPort` fields",
            complete=ports.check_port,
            suggest=ports.suggest_long_form,
            to_model=ports.split_ports,
            from_model=ports.join_ports,
        ),
        "The ports that the task listens on.",
        written=always,
        since=gate_raised_limit("0.15", "ports", 64),
    ),
    Field(
        "discoverPorts",
        "container.discover_ports",
        FLAG,
        "Makes every port that the container listens on reachable under the workload's DNS name, even if the port is "
        "not declared.",
    ),
    Field(
        "aliases",
        "service.aliases",
        Custom(names.read_aliases, TextList(names.ALIASES_MAX)),
        "Additional DNS names for the workload within its namespace. An alias cannot contain dots.",
    ),
    Field(
        "networks",
        "service.networks",
        Custom(names.read_networks, TextList(names.NETWORKS_MAX)),
        "The networks that the workload joins. By default, a workload is visible to all other workloads. If you list "
        "networks, it is visible only to workloads in the same namespace that join one of those networks. The "
        "built-in network `cluster` contains every workload in the cluster.",
    ),
    Field(
        "sharedNetworks",
        "service.shared_networks",
        Custom(networks.read_shared_networks, TextList(names.NETWORKS_MAX, 255)),
        "The [shared networks](../guides/networking.md#connect-two-projects) that the workload joins, which connect it "
        "to workloads in other namespaces. Each entry is a cluster-wide name, or `NAMESPACE/NETWORK` for one of the "
        "`networks` of another namespace.",
    ),
    Field(
        "staticAddresses",
        "service.static_addresses",
        Custom(networks.read_static_addresses, networks.STATIC_ADDRESSES),
        "Maps an entry of `networks` or `sharedNetworks` to a [static IPv4 address]"
        "(../guides/networking.md#static-addresses) at which the members of that network reach the workload.",
    ),
    Field(
        "internalOnly",
        "container.internal_only",
        FLAG,
        "Lets the container [reach only other workloads](../guides/networking.md#block-internet-access). Connections "
        "to any other address are blocked, and external host names are not resolved.",
    ),
    Field(
        "noNetwork",
        "container.no_network",
        FLAG,
        "Runs the container without a network. The container has only a loopback interface.",
    ),
)


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class RouteOption(Field):
    """A field of a route that some routes reject, or that a Compose service can set for all of its routes."""

    forwarding_only: bool = False
    """Whether a route that redirects rejects the field."""
    has_service_default: bool = False
    """Whether `x-cloudless` accepts the field as a default. A route that is added later also inherits it."""

    @property
    def spellings(self) -> tuple[str, ...]:
        """The field's name, followed by the other keys that a user can write for it."""
        names = (self.name, *self.aliases)
        return tuple(dict.fromkeys((*names, *map(to_snake, names))))


_FORWARD_AUTH = Record(
    ForwardAuth,
    (
        Field(
            "url",
            "url",
            Custom(route_access.read_auth_url, _URL),
            "The endpoint of a service in the cluster, such as `http://authelia:9091/api/authz/forward-auth`.",
            required=True,
            label="URL",
        ),
        Field(
            "copyHeaders",
            "copy_headers",
            Custom(route_access.read_copied_headers, TextList(route_access.COPIED_HEADERS_MAX)),
            "The headers of the service's response that are passed to the task, such as `Remote-User`.",
        ),
    ),
    equivalents={"address": "url", "uri": "url", "auth_response_headers": "copyHeaders"},
)
_ROUTE_FIELDS = (
    Field(
        "host",
        "hosts",
        Custom(ingress.read_hosts, _URL, itemgetter(0), parses_omitted=True),
        "The host name to match, such as `app.example.com`. In `*.example.com`, the wildcard matches exactly one "
        'DNS label. The value `"*"` matches every host that has no route of its own.',
        written=lambda route: len(route.hosts) == 1,
        is_shorthand=True,
        label="host name",
        default_label="required",
    ),
    Field(
        "hosts",
        "hosts",
        Custom(ingress.read_hosts, TextList(ingress.HOSTS_MAX, URL_LENGTH_MAX)),
        "A list of host names to match. Use this field instead of `host`.",
        written=lambda route: len(route.hosts) > 1,
    ),
    Field(
        "path",
        "paths",
        Custom(ingress.read_paths, _URL, itemgetter(0)),
        "Restricts the route to this path and its subpaths. If several routes match, the route with the longest "
        "path is used.",
        written=lambda route: len(route.paths) == 1,
        label="path",
        default_label="/",
    ),
    Field(
        "paths",
        "paths",
        Custom(ingress.read_paths, TextList(ingress.PATHS_MAX, URL_LENGTH_MAX)),
        "A list of paths to match. Use this field instead of `path`.",
        written=lambda route: len(route.paths) > 1,
    ),
    Field("stripPath", "strip_path", FLAG, "Removes the route's path prefix from the request path."),
    RouteOption(
        "port",
        "port",
        Custom(ingress.read_target_port, AnyOf((TEXT, PORT_NUMBER)), needs=("ports",), parses_omitted=True),
        "The task port that the proxy forwards requests to. You can omit this field if the workload has exactly "
        "one TCP port.",
        label="the name or number of a port in `ports`",
        default_label="the workload's TCP port",
        forwarding_only=True,
    ),
    RouteOption(
        "protocol",
        "protocol",
        Choice(RouteProtocol),
        "The protocol that the proxy uses to connect to the tasks. `HTTP` is HTTP/1.1 with WebSocket support. "
        "`GRPC` is HTTP/2 without TLS. `HTTPS` uses TLS and accepts any certificate.",
        forwarding_only=True,
    ),
    Field(
        "redirect",
        "redirect",
        Custom(ingress.read_redirect, _URL),
        "Redirects requests to this target instead of forwarding them to a task. If the target has no path, as "
        "in `www.example.com`, the redirect keeps the path and query of the original request.",
        label="host, URL or path",
    ),
    Field(
        "tls",
        "tls",
        Custom(ingress.read_tls, AnyOf((Choice(RouteTls), FLAG))),
        "Selects the route's [certificate](../guides/https.md#choose-a-certificate). `AUTO` chooses a certificate "
        "automatically. `INTERNAL` uses the cluster's certificate authority. `OWN` uses a certificate that you "
        "upload. `NONE` serves plain HTTP. All routes for a host must use the same value.",
    ),
    Field("allowHttp", "allow_http", FLAG, "Serves plain HTTP requests instead of redirecting them to HTTPS."),
    RouteOption(
        "requestHeaders",
        "request_headers",
        Custom(ingress.read_headers, ingress.HEADERS),
        'Headers to set on requests. An empty value (`""`) removes the header.',
        label="mapping, at most 32",
        forwarding_only=True,
    ),
    Field(
        "responseHeaders",
        "response_headers",
        Custom(ingress.read_headers, ingress.HEADERS),
        'Headers to set on responses. An empty value (`""`) removes the header.',
        label="mapping, at most 32",
    ),
    Field(
        "basicAuth",
        "basic_auth",
        names.NAME,
        "Protects the route with HTTP basic authentication. The named secret must contain one `user:password` "
        "pair per line.",
        label="name of a secret",
    ),
    Field(
        "allowFrom",
        "allow_from",
        Custom(route_access.read_ranges, TextList(route_access.RANGES_MAX)),
        "The IP addresses and ranges of the clients that may use the route. Other clients get status 403.",
        default_label="all clients",
    ),
    Field(
        "forwardAuth",
        "forward_auth",
        Nested(_FORWARD_AUTH),
        "Lets an [authentication service](../guides/https.md#private-routes) approve each request.",
        label="mapping",
    ),
    RouteOption(
        "compress",
        "compress",
        FLAG,
        "Compresses text responses with zstd or gzip.",
        forwarding_only=True,
    ),
    RouteOption(
        "maxBodySize",
        "body_bytes_max",
        BYTES,
        "The maximum size of a request body, or 0 for no limit. Larger requests are rejected with status 413.",
        default_label="0",
        forwarding_only=True,
    ),
    RouteOption(
        "sticky",
        "sticky",
        FLAG,
        "Sets a cookie that keeps each client on the same task. "
        "See [sticky sessions](../guides/https.md#sticky-sessions).",
        forwarding_only=True,
    ),
    RouteOption(
        "stickyCookie",
        "sticky_cookie",
        Custom(ingress.read_cookie_name, Text(ingress.COOKIE_NAME_LENGTH_MAX)),
        "The name of the cookie that `sticky` sets.",
        label="cookie name",
        default_label="derived from the workload and port",
        forwarding_only=True,
    ),
    RouteOption(
        "holdTimeout",
        "hold_timeout_s",
        Custom(ingress.read_hold_timeout, ingress.HOLD_TIMEOUT),
        "How long requests wait while the workload has no ready task, at most 5 minutes. If it is 0, they fail "
        "immediately.",
        default_label="30",
        forwarding_only=True,
        has_service_default=True,
    ),
    RouteOption(
        "errorPage",
        "error_page",
        Custom(ingress.read_error_page, TEXT),
        "The HTML page that browsers get if the proxy cannot reach a task. In a Compose file, it can also be a "
        "path, such as `./error.html`.",
        label="name of a config",
        default_label="a built-in page",
        forwarding_only=True,
        has_service_default=True,
    ),
    RouteOption(
        "requestLog",
        "request_log",
        Custom(ingress.read_request_log, AnyOf((FLAG, Literals(("addresses",)))), ingress.format_request_log),
        "Whether the proxy [logs the route's requests](../guides/requests.md#choose-what-is-logged). "
        "With `addresses`, it also logs the address of each client.",
        label="true, false or `addresses`",
        default_label="true",
        has_service_default=True,
    ),
    RouteOption(
        "concurrencyLimit",
        "concurrency_limit",
        Custom(ingress.read_concurrency_limit, AnyOf((Integer(0, ingress.CONCURRENCY_MAX), FLAG, Literals(("auto",))))),
        "The number of requests that each proxy lets into the tasks during a [flood](../guides/requests.md#floods). "
        "With 0 or `false`, there is no limit.",
        label="a number, `false` or `auto`",
        default_label="auto",
        since=(Since("0.15", affects_agents=False),),
        forwarding_only=True,
        has_service_default=True,
    ),
)
_ROUTE_OPTIONS = tuple(field for field in _ROUTE_FIELDS if isinstance(field, RouteOption))
_FORWARDING_NAMES = tuple(option.name for option in _ROUTE_OPTIONS if option.forwarding_only)
SERVICE_ROUTE_OPTIONS = tuple(option for option in _ROUTE_OPTIONS if option.has_service_default)
_ROUTE = Record(
    Route,
    _ROUTE_FIELDS,
    prepare=partial(ingress.prepare_route, forwarding_names=_FORWARDING_NAMES),
    equivalents=ingress.FOREIGN_FIELDS,
)
INGRESS = Field(
    "ingress",
    "service.routes",
    RecordList(_ROUTE, 32, "a host name or a mapping with a `host` field", complete=ingress.check_route),
    "[Routes](../guides/https.md) for HTTP and HTTPS requests from outside the cluster. As a shorthand, you "
    "can list only the host names, as in `ingress: [app.example.com]`.",
)
