"""Turn on or test the encryption between nodes while hosts are installed.

A command that gives a cluster its second node fails unless the traffic is encrypted, or an admin has turned encryption
off. Existing clusters with several nodes keep their setting.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence

import click

from cloudless.cli.install.host_package_commands import WIREGUARD_PACKAGES
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.options.client_options import Options
from cloudless.client.operations.network.encryption import wait_for_encryption
from cloudless.client.operations.network.settings import NetworkChanges, configure_network, get_network
from cloudless.core.model.network.encryption import OFF, ON
from cloudless.errors import Conflict, WaitTimeout
from cloudless.rpc.v1.objects_pb2 import NetworkEncryption

_HINT = "remove the cause and run the same command again; or, to send the traffic as plain text, add --encryption off"


def encrypt_new_cluster(options: Options, machines: Sequence[Machine]) -> None:
    """Turn encryption on, unless an admin has turned it off. A single host has no traffic that needs it."""
    if _is_turned_off(options):
        return
    try:
        switch_encryption(options, ON)
    except (Conflict, WaitTimeout) as error:
        if len(machines) > 1:
            raise
        if WIREGUARD_PACKAGES.isdisjoint(machines[0].skipped_packages):
            click.echo(f"note: {error.message}. You need encryption only when you add a second host.", err=True)


def is_encrypted_by_growth(options: Options, nodes: Collection[str], joining: Collection[str]) -> bool:
    return len(nodes) < 2 <= len({*nodes, *joining}) and not _is_turned_off(options)


def encrypt_before_growth(options: Options, nodes: Collection[str], joining: Collection[str]) -> None:
    """Turn encryption on before the second node joins, so that running tasks never send plain text to that node."""
    if is_encrypted_by_growth(options, nodes, joining):
        switch_encryption(options, ON)


def retry_failed_encryption(options: Options, nodes: Collection[str], joining: Collection[str]) -> None:
    """Repeat a failed test of the only node's tunnel, so that a lasting cause is reported before any installation.

    The test is left for later if that node is installed again, because the installation may remove the cause.
    """
    if len(nodes) == 1 and set(nodes).isdisjoint(joining) and _read_setting(options).error:
        encrypt_before_growth(options, nodes, joining)


def switch_encryption(options: Options, state: str) -> None:
    """Raise Conflict or WaitTimeout if a node cannot switch."""
    try:
        with options.client() as client:
            configure_network(client, NetworkChanges(encryption=state))
            wait_for_encryption(client, state)
    except (Conflict, WaitTimeout) as error:
        if state == ON:
            error.hint = _HINT
        raise


def require_working_tunnels(options: Options) -> None:
    """Raise Conflict or WaitTimeout if encryption is on and a tunnel does not work."""
    if _read_setting(options).state == ON:
        with options.client() as client:
            wait_for_encryption(client, ON)


def _is_turned_off(options: Options) -> bool:
    """A failed test of the tunnels also stores the state "off", but with its error."""
    setting = _read_setting(options)
    return setting.state == OFF and not setting.error


def _read_setting(options: Options) -> NetworkEncryption:
    with options.client() as client:
        return get_network(client).settings.encryption
