"""The `network` commands, which show and change the network settings of the cluster."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.lazy_commands import LazyGroup
from cloudless.cli.options import confirmation
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.selectors import parse_selector
from cloudless.cli.options.unsupported_options import cluster_wide, no_names
from cloudless.cli.options.write_options import if_revision_option, request_id_option

if TYPE_CHECKING:
    from cloudless.client.operations.network.settings import NetworkChanges
    from cloudless.rpc.v1.network_pb2 import GetNetworkResponse, SetNetworkResponse

_READ_BYTES_MAX = 1 << 20
_READDRESS_PROMPT = "Every service will get a new address, and running tasks must be restarted. Continue?"


@click.group(cls=LazyGroup)
def network() -> None:
    """Show or change encryption, address ranges, proxies and ACME settings."""


@network.command("get", cls=Command)
@no_names
def get() -> None:
    """Show the network settings of the cluster."""
    from cloudless.client.operations.network.settings import get_network

    options = current()
    with options.client() as client:
        _show_settings(options, get_network(client, read=options.read()))


@network.command("set", cls=Command)
@click.option(
    "--encryption",
    type=click.Choice(["on", "off"]),
    help="Encrypt the traffic between nodes with WireGuard. It stays off unless all nodes can reach each other.",
)
@click.option("--rotate-keys", is_flag=True, help="Replace the WireGuard keys of all nodes.")
@click.option(
    "--service-range", metavar="CIDR", help="Allocate service addresses from this range. Default: 10.218.0.0/16"
)
@click.option(
    "--trusted-ranges",
    multiple=True,
    metavar="CIDR,…",
    help="Trusted IP ranges. Like cluster nodes, hosts in these ranges can connect to private ports. Pass "
    '"" to clear the list.',
)
@click.option(
    "--proxy-labels",
    multiple=True,
    metavar="KEY=VALUE,…",
    help='Run proxies only on nodes that have these labels, as set with `node label`. Pass "" to run '
    "proxies on all nodes.",
)
@click.option(
    "--trusted-proxies",
    multiple=True,
    metavar="CIDR,…",
    help="Accept X-Forwarded-For, X-Forwarded-Proto and similar headers from the HTTP load balancers or CDNs in these "
    'ranges. Pass "" to clear the list.',
)
@click.option(
    "--proxy-protocol-from",
    multiple=True,
    metavar="CIDR,…",
    help='Accept the PROXY protocol from the TCP load balancers in these ranges. Pass "" to clear the list.',
)
@click.option(
    "--acme-directory", metavar="URL", help='Directory URL of the ACME server. Pass "" to use Let\'s Encrypt.'
)
@click.option("--acme-email", metavar="ADDRESS", help='Contact address for the ACME account. Pass "" to clear it.')
@click.option(
    "--acme-roots",
    type=click.Path(exists=True, dir_okay=False, allow_dash=True),
    metavar="FILE",
    help="Additional root certificates (PEM) for verifying the ACME server. Pass /dev/null to use only the "
    "system roots.",
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation before changing the service addresses.")
@if_revision_option("settings")
@request_id_option
@cluster_wide
@no_names
def set_(yes: bool, if_revision: int, request_id: str, **params: Any) -> None:
    """Change the network settings.

    Settings that you do not specify keep their current value. A list that you specify replaces the existing list.
    """
    from cloudless.client.operations.network.encryption import wait_for_encryption
    from cloudless.client.operations.network.settings import NetworkChanges, configure_network, requires_readdressing

    changes = _parse_changes(**params)
    if changes == NetworkChanges():
        raise click.UsageError("no settings were specified; run `cloudless network set --help` to list them")
    options, readdress = current(), yes
    with options.client() as client:
        # Without a terminal, the coordinator refuses the change unless there are no services.
        if not yes and confirmation.is_interactive() and requires_readdressing(client, changes):
            confirmation.confirm_plan(_READDRESS_PROMPT, yes=yes)
            readdress = True
        response = configure_network(
            client, changes, readdress=readdress, request_id=request_id, if_revision=if_revision
        )
        if changes.encryption or changes.rotate_keys:
            applied = wait_for_encryption(client, changes.encryption or "on")
            if changes.rotate_keys:
                click.echo("All online nodes use new keys.", err=True)
            return _show_settings(options, applied)
    return _show_settings(options, response)


def _parse_changes(
    trusted_ranges: tuple[str, ...],
    trusted_proxies: tuple[str, ...],
    proxy_protocol_from: tuple[str, ...],
    proxy_labels: tuple[str, ...],
    acme_roots: str | None,
    **texts: Any,
) -> NetworkChanges:
    from cloudless.client.operations.network.settings import NetworkChanges

    return NetworkChanges(
        trusted_ranges=_split_ranges(trusted_ranges),
        trusted_proxies=_split_ranges(trusted_proxies),
        proxy_protocol_from=_split_ranges(proxy_protocol_from),
        proxy_labels=parse_selector(proxy_labels) if proxy_labels else None,
        acme_roots=_read_roots(acme_roots) if acme_roots else None,
        **texts,
    )


def _split_ranges(values: tuple[str, ...]) -> list[str] | None:
    """Split the values of a repeatable option at commas and whitespace. Return None if the option was not used."""
    return [part for text in values for part in text.replace(",", " ").split()] if values else None


def _read_roots(path: str) -> str:
    """Read root certificates from a PEM file as ASCII text. Non-ASCII bytes are dropped, because they can occur only in
    the comments of a bundle.
    """
    with click.open_file(path, "rb", lazy=True) as file:
        return str(file.read(_READ_BYTES_MAX), "ascii", "ignore")


def _show_settings(options: Options, response: GetNetworkResponse | SetNetworkResponse) -> None:
    from cloudless.cli.output.formats import show_fields, show_plain
    from cloudless.cli.output.serialization import to_plain

    if options.output in ("json", "yaml"):
        return show_plain(options, to_plain(response))
    settings = response.settings
    labels = " ".join(f"{name}={value}" for name, value in sorted(settings.proxy_labels.items()))
    proxy_nodes = ", ".join(response.proxy_nodes) or (
        f"no node has these labels; add them with `cloudless node label NODE {labels}`"
    )
    roots = settings.acme_roots.count("BEGIN CERTIFICATE")
    error = settings.encryption.error
    fields = [
        ("encryption", f"off (the last test failed: {error})" if error else settings.encryption.state or "off"),
        ("service range", settings.service_range),
        ("trusted ranges", ", ".join(settings.trusted_ranges) or "none"),
        ("proxy nodes", f"nodes with {labels}: {proxy_nodes}" if labels else "all"),
        ("trusted proxies", ", ".join(settings.trusted_proxies) or "none"),
        ("PROXY protocol from", ", ".join(settings.proxy_protocol_from) or "none"),
        ("ACME directory", settings.acme_directory or "Let's Encrypt"),
        ("ACME email", settings.acme_email or "none"),
        (
            "ACME roots",
            f"the ACME server is verified with the system root CAs and {roots} of your own"
            if roots
            else "the ACME server is verified with the system root CAs",
        ),
    ]
    show_fields(options, fields)
