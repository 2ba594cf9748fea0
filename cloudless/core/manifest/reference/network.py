"""The fields that say how a workload is reached."""

from __future__ import annotations

from cloudless.core.manifest.reference.entry import Entry

PORTS = (
    Entry("ports", "list, at most 64", "Ports that the task listens on."),
    Entry(
        "ports[].name",
        "name, at most 32 characters",
        "The task finds the number in `CLOUDLESS_PORT_<NAME>`; write `$(…)` for it in command, args and env.",
        "required",
    ),
    Entry(
        "ports[].hostPort",
        "0 to 65535",
        "Fixed port on the task's node, open to anybody; 0: the agent chooses a free one. "
        "It cannot be a [port that cloudless needs](../guides/ports.md#fixed-host-ports) there.",
        "0",
    ),
    Entry(
        "ports[].containerPort",
        "0 to 65535",
        "Port inside the container; 0: the same as on the node.",
        "0",
    ),
    Entry("ports[].protocol", "`tcp` or `udp`", "UDP ports cannot be probed.", "tcp"),
    Entry(
        "ports[].port",
        "0 to 65535",
        "Port at the workload's [name](../guides/names.md), where `containerPort` and `hostPort` answer too.",
        "none",
    ),
    Entry(
        "ports[].publish",
        "0 to 65535",
        "Port on every node, open to anybody: see [ports](../guides/ports.md). One workload of the cluster has it.",
        "none",
    ),
    Entry("ports[].publishAddress", "IPv4 address", "Publish it only at this address, like `127.0.0.1`.", "all"),
    Entry(
        "discoverPorts",
        "true or false",
        "Every port that the container listens on answers at the workload's name, declared or not.",
    ),
    Entry("aliases", "list, at most 16", "Further names of the workload within its namespace, without dots."),
    Entry(
        "networks",
        "list, at most 32",
        "Only workloads of the namespace that share one of these names find it. `cluster` stands for everybody in "
        "the cluster; without any, all find it.",
    ),
)

INGRESS = (
    Entry(
        "ingress",
        "list, at most 32",
        "[Routes](../guides/ingress.md) for HTTP and HTTPS from outside. Short form: the host alone.",
    ),
    Entry(
        "ingress[].host", "host name", "Like `app.example.com`. In `*.example.com` the star is one label.", "required"
    ),
    Entry("ingress[].hosts", "list, at most 16", "Instead of `host`.", "none"),
    Entry("ingress[].path", "path", "Only this path and those below it. The longest that fits wins.", "/"),
    Entry("ingress[].paths", "list, at most 16", "Instead of `path`.", "none"),
    Entry("ingress[].stripPath", "true or false", "Take the route's path off that of the request.", "false"),
    Entry("ingress[].port", "name or number of a declared port", "Where requests go.", "the only TCP port"),
    Entry(
        "ingress[].protocol",
        "`HTTP`, `GRPC` or `HTTPS`",
        "What tasks speak: HTTP/1.1 and WebSocket; HTTP/2 without TLS; or TLS with any certificate.",
        "HTTP",
    ),
    Entry(
        "ingress[].redirect",
        "host, URL or path",
        "Redirect instead of asking a task. A host, or a URL without path, keeps the request's path and query.",
        "none",
    ),
    Entry(
        "ingress[].tls",
        "`AUTO`, `INTERNAL`, `OWN` or `NONE`",
        "Where the [certificate](../guides/certificates.md) comes from; `NONE` is plain HTTP. One value a host.",
        "AUTO",
    ),
    Entry("ingress[].allowHttp", "true or false", "Serve plain HTTP too, instead of redirecting it.", "false"),
    Entry("ingress[].requestHeaders", "mapping, at most 32", 'Headers to set in requests; `""` removes one.', "none"),
    Entry("ingress[].responseHeaders", "mapping, at most 32", "The same for responses.", "none"),
    Entry(
        "ingress[].basicAuth",
        "name of a secret",
        "Ask for a login. The secret has a `user:password` on each line.",
        "none",
    ),
    Entry("ingress[].maxBodySize", "amount with a unit", "Larger requests get status 413; 0: no limit.", "0"),
)
