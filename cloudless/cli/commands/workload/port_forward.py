"""The `workload port-forward` command."""

from __future__ import annotations

import re
from contextlib import ExitStack

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import WORKLOAD
from cloudless.cli.options.unsupported_options import text_only

_MAPPING = re.compile(r"(?:(?P<local>[0-9]{0,5}):)?(?P<remote>[A-Za-z0-9][A-Za-z0-9_-]*)")
_PORT_MAX = 65_535
_LOOPBACK = ("127.0.0.1", "::1", "localhost")


@click.command("port-forward", cls=Command)
@click.argument("name", type=WORKLOAD)
@click.argument("ports", nargs=-1, required=True, metavar="[LOCAL_PORT:]PORT…")
@click.option("--address", default="127.0.0.1", show_default=True, help="Local address to listen on.")
@click.option(
    "--slot",
    type=click.IntRange(min=0),
    help="Replica slot of the task to use. Default: the lowest slot that has a running task.",
)
@text_only
def port_forward(name: str, ports: tuple[str, ...], address: str, slot: int | None) -> None:
    """Forward local TCP ports to a workload until you press Ctrl-C.

    PORT is a port number or the name of a port in the manifest of workload NAME. The local port has the same number,
    unless you specify LOCAL_PORT. Use :PORT to select any free local port.
    """
    from cloudless.client.api.connection_refresh import create_refreshing_client
    from cloudless.client.operations.port_forward import RemotePort, forward_ports, listen, resolve_port
    from cloudless.core.cluster.seeds.addresses import join_address

    mappings = [_parse_mapping(text) for text in ports]
    options = current()
    namespace, name = options.target(name)
    # The command can run for longer than its certificate is valid.
    with create_refreshing_client(options) as client, ExitStack() as stack:
        listeners, lines = {}, []
        for local_port, port in mappings:
            remote = RemotePort(namespace, name, slot, port)
            number = resolve_port(client, remote)
            listener = stack.enter_context(listen(address, number if local_port is None else local_port))
            listeners[listener] = remote
            local = join_address(address, listener.getsockname()[1])
            lines.append(f"forwarding {local} to port {number} of workload {namespace}/{name}")
        if address not in _LOOPBACK:
            click.echo(f"warning: everyone who can connect to {address} can now reach the workload", err=True)
        for line in lines:
            click.echo(line)
        forward_ports(client, listeners)


def _parse_mapping(text: str) -> tuple[int | None, str]:
    """Return the local port and the remote port. The local port is None if it is omitted, and 0 for any free port."""
    match = _MAPPING.fullmatch(text)
    if match is None or int(match["local"] or 0) > _PORT_MAX:
        raise click.BadParameter(
            f"{text!r} is not valid; use a form such as 5432, 15432:5432, :5432 or 8080:http", param_hint="PORT"
        )
    return None if match["local"] is None else int(match["local"] or 0), match["remote"]
