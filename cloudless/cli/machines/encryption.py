"""Turn on or test the encryption between nodes after hosts have been installed."""

from __future__ import annotations

from collections.abc import Iterable
from ipaddress import ip_address

import click

from cloudless.cli.options.client_options import Options
from cloudless.client.operations.network.encryption import wait_for_encryption
from cloudless.client.operations.network.settings import NetworkChanges, configure_network, get_network
from cloudless.core.model.network.encryption import ON, TESTING
from cloudless.errors import Conflict, MethodNotAllowed, WaitTimeout

_ON_COMMAND = "`cloudless network set --encryption on`"


def encrypt_new_cluster(options: Options) -> None:
    """Turn encryption on, unless an admin has turned it off. A failure only prints a warning."""
    with options.client() as client:
        setting = get_network(client).settings.encryption
        if setting.state not in ("", TESTING) and not setting.error:
            return
        try:
            configure_network(client, NetworkChanges(encryption=ON))
            wait_for_encryption(client, ON)
        except (Conflict, WaitTimeout) as error:
            click.echo(
                f"warning: {error.message}. Traffic between hosts is plain text until you run {_ON_COMMAND}", err=True
            )


def require_working_tunnels(options: Options) -> None:
    """Raise Conflict or WaitTimeout if encryption is on and a tunnel does not work."""
    if _is_on(options):
        with options.client() as client:
            wait_for_encryption(client, ON)


def list_plain_text_warnings(options: Options, addresses: Iterable[str]) -> list[str]:
    if not any(ip_address(address).is_global for address in addresses) or _is_on(options):
        return []
    return [
        f"the hosts use public addresses, and the traffic between your containers is not encrypted; run {_ON_COMMAND}"
    ]


def _is_on(options: Options) -> bool:
    try:
        with options.client() as client:
            return get_network(client).settings.encryption.state == ON
    except MethodNotAllowed:
        return False
