"""How routes, the addresses of a workload and a node's part in the network look."""

from __future__ import annotations

from collections.abc import Iterable

import click

from cloudless.cli.output.formats import Column, Listing
from cloudless.cli.output.plain import to_plain
from cloudless.core.text.controls import show_controls
from cloudless.rpc.v1.network_pb2 import Exposure, IngressRoute, RouteCheck
from cloudless.rpc.v1.objects_pb2 import NodeNetwork

ROUTES: Listing[IngressRoute] = Listing(
    kind="route",
    name=lambda r: r.host + r.path.removesuffix("/"),
    plain=to_plain,
    columns=[
        Column("URL", lambda r: r.url),
        Column("STATE", lambda r: r.state),
        Column("WORKLOAD", lambda r: f"{r.namespace}/{r.workload}"),
        Column("TO", lambda r: r.redirect or r.port),
        Column("TASKS", lambda r: "-" if r.redirect else str(r.ready_tasks)),
        Column("TLS", lambda r: r.certificate_source or "-"),
        Column("CERTIFICATE", lambda r: r.certificate_state or "-"),
        Column("LOGINS", lambda r: r.basic_auth or "-", wide=True),
    ],
)


def show_checks(checks: Iterable[RouteCheck]) -> None:
    """Print a line for each check, and its cure below it."""
    for check in checks:
        head = f"{check.verdict:<9}{check.subject:<13}"
        click.echo(head + show_controls(check.text))
        if check.hint:
            click.echo(" " * len(head) + show_controls(check.hint))


def show_exposure(exposure: Exposure, *, with_address: bool = False) -> None:
    """Say where a workload is reached and what is missing. On stderr: scripts read one line a workload from stdout."""
    lines = [(one.kind, f"{one.address} ({one.note})" if one.note else one.address) for one in exposure.entries]
    if with_address and exposure.address and any(kind == "name" for kind, _ in lines):
        lines.insert(0, ("address", exposure.address))
    for kind, text in (*lines, *(("warning:", fault) for fault in exposure.faults)):
        click.echo(f"  {kind:<11}{show_controls(text)}", err=True)


def describe_network(network: NodeNetwork) -> list[tuple[str, str]]:
    """Return where a node's proxy listens, and the node's faults."""
    ports = (("HTTP", network.http_port), ("HTTPS", network.https_port))
    fields = [
        ("proxy", ", ".join(f"{name} at port {port}" for name, port in ports if port)),
        ("proxy fault", network.proxy_fault),
        ("no service addresses" if network.plain else "network fault", network.kernel_fault),
        ("no names", network.names_fault),
        *((f"cannot publish {port}", why) for port, why in sorted(network.port_faults.items())),
        *(("firewall needs", cure) for cure in network.firewall_cures),
    ]
    return [(name, show_controls(text)) for name, text in fields if text]
