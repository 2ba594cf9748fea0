"""Format routes, workload addresses and the network status of nodes for display."""

from __future__ import annotations

from collections.abc import Iterable

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.output.formats import Column, Listing, show_fields, show_plain
from cloudless.cli.output.route_traffic import TRAFFIC_COLUMNS
from cloudless.cli.output.serialization import to_plain
from cloudless.core.network.external_access.firewall_report import list_cluster_commands
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.maintenance_targets import describe_target, format_off_command, format_target
from cloudless.rpc.v1.network_pb2 import Exposure, IngressRoute, MaintenanceSite, RouteCheck
from cloudless.rpc.v1.objects_pb2 import NodeNetwork

ROUTES: Listing[IngressRoute] = Listing(
    kind="route",
    name=lambda r: r.host + r.path.removesuffix("/"),
    plain=to_plain,
    columns=[
        Column("URL", lambda r: r.url),
        Column("STATE", lambda r: r.state),
        Column("SERVICE", lambda r: f"{r.namespace}/{r.workload}"),
        Column("TO", lambda r: r.redirect or r.port, secondary=True),
        Column("REPLICAS", lambda r: "-" if r.redirect else str(r.ready_tasks), secondary=True),
        Column("TLS", lambda r: r.certificate_source or "-", secondary=True),
        Column("CERTIFICATE", lambda r: r.certificate_state or "-"),
        *TRAFFIC_COLUMNS,
        Column("LOGINS", lambda r: r.basic_auth or "-", wide=True),
        Column("AUTH SERVICE", lambda r: r.auth_service or "-", wide=True),
        Column("ALLOW FROM", lambda r: ",".join(r.allow_from) or "-", wide=True),
        Column("OPEN TO", lambda r: ",".join(r.maintenance.allow_from) or "-", optional=True),
        Column("MESSAGE", lambda r: escape_controls(r.maintenance.message) or "-", wide=True, optional=True),
    ],
)


def show_maintenance(options: Options, namespace: str, workload: str, site: MaintenanceSite | None) -> None:
    """Print the result of a maintenance switch. `site` is None if the switch is off."""
    target = describe_target(namespace, workload)
    if options.output in ("json", "yaml"):
        details = to_plain(site or MaintenanceSite())
        show_plain(options, {"namespace": namespace, "workload": workload, "enabled": site is not None, **details})
    elif options.output == "name":
        click.echo(f"{'workload' if workload else 'namespace'}/{format_target(namespace, workload)}")
    elif site is None:
        click.echo(f"{target} is not in maintenance")
    else:
        click.echo(f"{target} is in maintenance")
        fields = (
            ("page at", "\n".join(site.urls)),
            ("message", escape_controls(site.settings.message)),
            ("open to", ", ".join(site.settings.allow_from) or "nobody"),
            ("to reopen", format_off_command(namespace, workload)),
        )
        show_fields(options, fields)


def show_checks(checks: Iterable[RouteCheck]) -> None:
    """Print the results of a route's diagnostic checks, with any hints."""
    for check in checks:
        head = f"{check.verdict:<9}{check.subject:<13}"
        click.echo(head + escape_controls(check.text))
        if check.hint:
            click.echo(" " * len(head) + escape_controls(check.hint))


def show_exposure(exposure: Exposure, *, with_address: bool = False) -> None:
    """Print the addresses at which a workload is reachable, and any related problems.

    The output goes to stderr, because scripts expect one line per workload on stdout.
    """
    lines = [
        (entry.kind, f"{entry.address} ({entry.note})" if entry.note else entry.address) for entry in exposure.entries
    ]
    if with_address and exposure.address and any(kind == "name" for kind, _ in lines):
        lines.insert(0, ("address", exposure.address))
    for kind, text in (*lines, *(("warning:", problem) for problem in exposure.faults)):
        click.echo(f"  {kind:<11}{escape_controls(text)}", err=True)


def describe_network(network: NodeNetwork) -> list[tuple[str, str]]:
    """Return display fields for a node's proxy ports and network errors."""
    ports = (("HTTP", network.http_port), ("HTTPS", network.https_port))
    fields = [
        ("proxy", ", ".join(f"{name} at port {port}" for name, port in ports if port)),
        ("proxy fault", network.proxy_fault),
        ("no service addresses" if network.plain else "network fault", network.kernel_fault),
        ("no names", network.names_fault),
        *((f"cannot publish {port}", reason) for port, reason in sorted(network.port_faults.items())),
        *(("firewall needs", fix) for fix in list_cluster_commands(network)),
    ]
    return [(name, escape_controls(text)) for name, text in fields if text]
