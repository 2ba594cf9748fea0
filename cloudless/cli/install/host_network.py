"""Set up and clean up the host's networking for an agent.

This module installs the required network tools, checks the host firewall, and removes the agent's nftables rules.

Uninstalling an agent also removes its name server and its unused Docker networks.
"""

from __future__ import annotations

import asyncio
import socket
from contextlib import suppress
from pathlib import Path

import click

from cloudless.adapters.docker import Engine
from cloudless.adapters.docker.networks import Networks
from cloudless.adapters.host import procfs
from cloudless.adapters.name_server.control_connection import stop_server
from cloudless.adapters.nftables.command_runner import find_program
from cloudless.adapters.nftables.host_change_journal import has_footprint, keep_only_private_port_rules, remove_rules
from cloudless.adapters.nftables.wireguard.interface import find_userspace_program, has_kernel_support
from cloudless.adapters.nftables.wireguard.tunnel_writer import TunnelWriter
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.cli.doctor.firewall import find_firewall_commands, find_internal_port
from cloudless.cli.install.host_packages import install_packages
from cloudless.cli.output.progress import Progress
from cloudless.core.network.internal_dns.docker_networks import BRIDGE_PREFIX, NODE
from cloudless.core.network.kernel.host_network import is_loopback
from cloudless.errors import CloudlessError
from cloudless.settings import AgentSettings, CoordinatorSettings


def install_network_tools(settings: AgentSettings, progress: Progress) -> bool:
    """Install `nft` and `ip` if the agent needs them and they are missing.

    Returns whether the tools were installed. A failure only prints a warning.
    """
    address = settings.advertise_address or settings.listen_address
    if settings.service_network == "false" or is_loopback(address) or _has_tools():
        return False
    consequence = "service addresses do not work on this node and task ports are open to anyone"
    return install_packages(("nftables", "iproute2"), _has_tools, consequence, progress, needs_restart=True)


def install_wireguard(settings: AgentSettings, progress: Progress) -> None:
    """Install the missing WireGuard programs. A running agent detects them, and a failure only prints a warning."""
    if settings.service_network == "false" or is_loopback(settings.advertise_address or settings.listen_address):
        return
    if packages := _list_wireguard_packages():
        consequence = "this node cannot encrypt its traffic to other nodes"
        install_packages(packages, lambda: not _list_wireguard_packages(), consequence, progress)


def _list_wireguard_packages() -> tuple[str, ...]:
    found = {"wireguard-tools": find_program("wg"), "wireguard-go": find_userspace_program() or has_kernel_support()}
    return tuple(package for package, is_present in found.items() if not is_present)


def warn_about_firewall(settings: CoordinatorSettings | AgentSettings) -> None:
    if commands := find_firewall_commands(settings):
        click.echo(
            f"warning: this host's firewall blocks cluster traffic; run `{' && '.join(commands)}`. Routes also need "
            "the ports 80 and 443. `cloudless node add --prepare HOST` opens all required ports, and lists the "
            "commands if you add --dry-run",
            err=True,
        )
        if port := find_internal_port(settings):
            click.echo(
                f"port {port} must be reachable only by other coordinators. Before you add a coordinator, allow its "
                "address in this host's firewall, for example with `ufw allow proto tcp from ADDRESS to any port "
                f"{port}`",
                err=True,
            )


def remove_agent_rules(data_dir: Path, *, tasks_run: bool = False) -> None:
    """Remove the nftables rules of an uninstalled agent.

    If `tasks_run` is true, the rules that protect the private ports of the remaining tasks are kept.
    """
    try:
        if (tunnel := TunnelWriter(data_dir)).files.directory.exists():
            if tasks_run:
                click.echo("kept the WireGuard tunnel until the next reboot, because tasks are running", err=True)
            else:
                tunnel.remove()
        if not has_footprint(data_dir):
            return
        if not tasks_run:
            remove_rules(data_dir, procfs.boot_id())
        elif keep_only_private_port_rules(data_dir, procfs.boot_id()):
            click.echo(
                "kept the firewall rules because tasks are still running. After the tasks exit, remove the rules "
                "with `nft delete table inet cloudless` or reboot",
                err=True,
            )
    except OSError as error:
        click.echo(
            f"warning: cannot remove the agent's nftables rules, so they remain until the next reboot: {error}",
            err=True,
        )


def _has_tools() -> bool:
    return all(map(find_program, ("nft", "ip")))


def remove_name_server_and_networks(settings: AgentSettings | CoordinatorSettings) -> None:
    """Stop the agent's DNS server and remove the agent's unused Docker networks.

    If Docker does not respond, the networks remain and can be removed with `docker network prune`.
    """
    stop_server(settings.data_dir)
    has_bridges = any(name.startswith(BRIDGE_PREFIX) for _, name in socket.if_nameindex())
    if isinstance(settings, AgentSettings) and has_bridges:
        with suppress(CloudlessError):
            asyncio.run(_remove_networks(settings))


async def _remove_networks(settings: AgentSettings) -> None:
    engine = Engine(settings.docker_host)
    if await engine.is_listening():
        credentials = IdentityDir(settings.identity_dir).load()
        owners = (NODE, credentials.identity.cluster_id) if credentials else (NODE,)
        await Networks(engine, settings.container_range).sweep(owners, immediately=True)
