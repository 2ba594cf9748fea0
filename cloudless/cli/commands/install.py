"""The `install` and `uninstall` commands, which manage the coordinator and agent services on this host."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.client_options import Options
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, rejects_cluster, text_only
from cloudless.errors import CloudlessError, Conflict, Denied, FieldViolation, InvalidSpec

if TYPE_CHECKING:
    from cloudless.cli.install.installer import InstallResult
    from cloudless.settings import AgentSettings, CoordinatorSettings

AGENT_STOP_TIMEOUT_S = 90.0
"""Time to wait for the cluster to detect a stopped agent. A stopped agent has one minute to reconnect."""
_CHECK_PASSED = "the {role} can be installed on this host"
_JOIN_OPTION = click.option(
    "--join",
    multiple=True,
    metavar="HOST,…",
    help="Coordinators of the cluster to join, in the same format as --coordinator.",
)
_COMMON_OPTIONS: tuple[Callable[[Any], Any], ...] = (
    click.option(
        "--token", metavar="cl1.…", help="Token from `cloudless token create`. Use - to read it from standard input."
    ),
    click.option("--name", default="", metavar="ID", help="Node ID to use in the cluster. Default: the host name."),
    click.option(
        "--address",
        default="",
        metavar="IP[:PORT]",
        help="Address at which other hosts reach this host. Default: detected automatically.",
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="NAME=VALUE",
        help="Override a setting (see docs/reference/settings.md). The CLOUDLESS_ prefix is optional.",
    ),
    click.option("--check", is_flag=True, help="Only check this host and the settings. Do not install the service."),
    click.option("--skip-package", "skipped", multiple=True, hidden=True, help="Do not install this optional package."),
)


def _with_common_options(command: Any) -> Any:
    for option in reversed((_JOIN_OPTION, *_COMMON_OPTIONS)):
        command = option(command)
    return command


@click.command("install")
@_with_common_options
@click.option("--with-agent", is_flag=True, help="Also install an agent so that this host can run tasks.")
@click.option(
    "--free-ports",
    is_flag=True,
    help="Listen on the ports 7380 to 7383, so that workloads can publish 8080, 3000, 8081 and 9090.",
)
@click.option("--restore-request", is_flag=True, hidden=True, help="Read a request of `node add --restore` from stdin.")
@rejects_cluster("use --join to specify the coordinators of an existing cluster.")
@text_only
def install_coordinator(
    join: tuple[str, ...],
    token: str | None,
    name: str,
    address: str,
    settings: tuple[str, ...],
    check: bool,
    skipped: tuple[str, ...],
    with_agent: bool,
    free_ports: bool,
    restore_request: bool,
) -> None:
    """Install and start a coordinator as a service on this host.

    The command waits until the coordinator is part of the cluster. Without --join, it bootstraps a new cluster and
    signs you in as its admin. Run the command again to complete an interrupted installation, change the settings, or
    upgrade the service to the version of this CLI.
    """
    from cloudless.cli.install.installer import Installer
    from cloudless.cli.install.options import InstallOptions, parse_join_addresses, read_settings, split_settings
    from cloudless.cli.install.service_paths import AGENT, COORDINATOR, Layout
    from cloudless.settings import CoordinatorSettings

    _require_root()
    roles = (COORDINATOR, AGENT) if with_agent else (COORDINATOR,)
    coordinator_settings, agent_settings = split_settings(read_settings(settings, roles))
    choices = InstallOptions(
        role=COORDINATOR,
        join=parse_join_addresses(join),
        name=name,
        address=address,
        settings=coordinator_settings,
        free_ports=free_ports,
    )
    _use_proxy(coordinator_settings)
    installer = Installer(Layout(), skipped_packages=skipped)
    if check:
        installer.check(choices, _read_token(token))
        if with_agent:
            installer.check(
                InstallOptions(role=AGENT, join=choices.join or ("127.0.0.1",), name=name, settings=agent_settings)
            )
        return click.echo(_CHECK_PASSED.format(role=COORDINATOR))
    if restore_request:
        from cloudless.cli.install.restored_coordinator import install_restored_coordinator

        result = install_restored_coordinator(installer, choices, sys.stdin.readline())
    else:
        result = installer.install(choices, _read_token(token))
    _print_installed(COORDINATOR, result)
    if with_agent:
        assert isinstance(result.settings, CoordinatorSettings)
        _print_installed(AGENT, installer.install_local_agent(result.settings, agent_settings))


@click.command("install")
@_with_common_options
@rejects_cluster("use --join to specify the coordinators of an existing cluster.")
@text_only
def install_agent(
    join: tuple[str, ...],
    token: str | None,
    name: str,
    address: str,
    settings: tuple[str, ...],
    check: bool,
    skipped: tuple[str, ...],
) -> None:
    """Install and start an agent as a service on this host.

    The command waits until the node is ready. Run it again to complete an interrupted installation, change the
    settings, or upgrade the service to the version of this CLI. Tasks keep running when you do so.
    """
    from cloudless.cli.install.installer import Installer
    from cloudless.cli.install.options import InstallOptions, parse_join_addresses, read_settings
    from cloudless.cli.install.service_paths import AGENT, Layout

    _require_root()
    agent_settings = read_settings(settings, (AGENT,))
    choices = InstallOptions(
        role=AGENT, join=parse_join_addresses(join), name=name, address=address, settings=agent_settings
    )
    _use_proxy(agent_settings)
    installer = Installer(Layout(), skipped_packages=skipped)
    if check:
        installer.check(choices, _read_token(token))
        return click.echo(_CHECK_PASSED.format(role=AGENT))
    _print_installed(AGENT, installer.install(choices, _read_token(token)))


@click.command("uninstall", cls=Command)
@click.option(
    "--force",
    is_flag=True,
    help="Do not drain the node first. Its tasks keep running, and the firewall still protects their private ports.",
)
@click.option(
    "--wait-timeout", default=300.0, show_default=True, metavar="SECONDS", help="Maximum time to wait for the drain."
)
@click.option("--yes", "-y", is_flag=True, help="Drain the node even if moved tasks will lose their data.")
@click.pass_context
@cluster_wide
@text_only
def uninstall_agent(ctx: click.Context, force: bool, wait_timeout: float, yes: bool) -> None:
    """Drain this node, then stop and remove the agent service.

    The agent's settings, identity, volumes and backups are kept. The private keys of routes and the containers of
    exited tasks are deleted. Secrets are also deleted unless tasks are still running.
    """
    from cloudless.adapters.data_location.record import load_record
    from cloudless.cli.commands.node import drain, remove
    from cloudless.cli.install.service_paths import AGENT, Layout
    from cloudless.cli.install.uninstall import InstalledService
    from cloudless.core.backups.volumes.storage_nodes import DIRECTORY_NAME
    from cloudless.settings import AgentSettings

    _require_root()
    service = InstalledService(AGENT, Layout())
    settings = service.read_settings()
    assert isinstance(settings, AgentSettings)
    with nullcontext() if force else _use_service_cluster(settings):
        if not force:
            ctx.invoke(drain, node_ids=(settings.node_id,), wait=True, wait_timeout=wait_timeout, yes=yes)
        service.uninstall()
        _clean_up_host(settings)
        content_dir = load_record(settings.data_dir).content_dir
        click.echo(f"agent/{settings.node_id} is uninstalled; its data remains in {content_dir}")
        if any((backups := settings.data_dir / DIRECTORY_NAME).glob("volumes/*/*/config")):
            click.echo(f"warning: {backups} contains volume backups; keep it until you have other backups", err=True)
        if not force:
            _remove_node(ctx, remove, settings.node_id)


@click.command("uninstall", cls=Command)
@click.option(
    "--force",
    is_flag=True,
    help="Uninstall even if this is the last coordinator or it fails to leave the cluster. Implies `cluster "
    "leave --force`.",
)
@accepts_yes
@click.pass_context
@cluster_wide
@text_only
def uninstall_coordinator(ctx: click.Context, force: bool) -> None:
    """Remove this host's coordinator from the cluster and uninstall its service.

    The coordinator's data and settings are kept. The command fails if this is the only coordinator, or if the remaining
    coordinators would have no healthy majority.
    """
    from cloudless.cli.install.service_paths import COORDINATOR, Layout
    from cloudless.cli.install.uninstall import InstalledService, require_other_coordinators

    _require_root()
    service = InstalledService(COORDINATOR, Layout())
    settings = service.read_settings()
    try:
        require_other_coordinators(settings)
        with _use_service_cluster(settings):
            _leave_cluster(ctx, settings.node_id, force=force)
    except CloudlessError as error:
        if not force:
            raise
        click.echo(f"warning: {settings.node_id} could not leave its cluster: {error.message}", err=True)
    service.uninstall()
    click.echo(f"coordinator/{settings.node_id} is uninstalled; its data remains in {settings.data_dir}")
    if settings.tls:
        _warn_about_credentials(settings)


def _clean_up_host(settings: AgentSettings) -> None:
    """Clean up the resources that a stopped agent left on this host. Containers are removed before their networks."""
    from cloudless.adapters.caddy.process import kill_proxy
    from cloudless.agent.main import clear_host
    from cloudless.cli.install.host_network import remove_agent_rules, remove_name_server_and_networks
    from cloudless.core.text.name_lists import format_name_list

    kill_proxy(settings.data_dir)
    leftovers = clear_host(settings)
    for error in leftovers.faults:
        click.echo(f"warning: {error}", err=True)
    if leftovers.running:
        click.echo(
            "these tasks keep running, but can no longer use cluster DNS names or service addresses: "
            f"{format_name_list(leftovers.running)}",
            err=True,
        )
    remove_name_server_and_networks(settings)
    remove_agent_rules(settings.data_dir, tasks_run=bool(leftovers.running))


def _warn_about_credentials(settings: CoordinatorSettings | AgentSettings) -> None:
    """Warn about the cluster credentials that remain on this host after an uninstall."""
    from cloudless.cli.install.uninstall import find_cluster_context

    warning = (
        "the remaining data contains the cluster's keys, which grant full access; delete it before you "
        "decommission this host"
    )
    click.echo(warning, err=True)
    if context := find_cluster_context(settings):
        revoke_command = f"cloudless user remove {context.person}"
        click.echo(
            f"user {context.person} is still signed in on this host; if the cluster still exists, revoke "
            f"the user's access with this command on another machine: {revoke_command}",
            err=True,
        )


@contextmanager
def _use_service_cluster(settings: CoordinatorSettings | AgentSettings) -> Iterator[None]:
    """Temporarily point the CLI at the cluster that this host belongs to. This applies inside the `with` block."""
    from cloudless.cli.install.readiness import local_api_address
    from cloudless.cli.install.service_paths import Layout
    from cloudless.cli.install.uninstall import use_cluster_context
    from cloudless.settings import CoordinatorSettings

    options = click.get_current_context().ensure_object(Options)
    if settings.tls and not options.context:
        try:
            with use_cluster_context(settings, Layout()) as options.context:
                yield
        finally:
            options.context = ""
        return
    if not settings.tls and not options.coordinators_given:
        addresses = (
            (local_api_address(settings),) if isinstance(settings, CoordinatorSettings) else settings.coordinators
        )
        options.coordinators, options.coordinators_given = addresses, True
    yield


def _leave_cluster(ctx: click.Context, coordinator_id: str, *, force: bool) -> None:
    """Remove a coordinator from the cluster if it is still a member. Raises Conflict if it is the last member."""
    from cloudless.cli.commands.cluster.members import leave, remove
    from cloudless.cli.install.uninstall import last_coordinator_error
    from cloudless.client.operations.cluster.members import list_members

    with current().client() as client:
        members = {member.name: member for member in list_members(client).members}
    if coordinator_id not in members:
        return
    if len(members) == 1:
        raise last_coordinator_error(coordinator_id)
    command = remove if members[coordinator_id].learner else leave
    ctx.invoke(command, coordinator_id=coordinator_id, yes=True, force=force)


def _remove_node(ctx: click.Context, remove: click.Command, node_id: str) -> None:
    """Remove a node from the cluster after its agent has stopped. Wait first until the cluster detects that the agent
    has stopped.
    """
    from cloudless.client.operations.polling import wait_for

    def poll() -> tuple[bool, None, str]:
        try:
            ctx.invoke(remove, node_ids=(node_id,), yes=True)
        except Conflict:
            return (
                False,
                None,
                (
                    f"the cluster has not yet detected that the agent on {node_id} has stopped (this takes up to "
                    "a minute)"
                ),
            )
        return True, None, ""

    wait_for(poll, AGENT_STOP_TIMEOUT_S, f"removed: {node_id}")


def _require_root() -> None:
    if os.geteuid() != 0:
        from cloudless.cli.install.executable import find_program

        raise Denied(
            "only root can install or uninstall a service",
            hint=f"run the same command as root, for example with `sudo {find_program()[0]} …`",
        )


def _use_proxy(settings: Mapping[str, str]) -> None:
    """Apply the proxy variables from `--set` to the installer's own downloads."""
    from cloudless.cli.install.proxy_settings import PROXY_VARIABLES

    for name in settings.keys() & PROXY_VARIABLES:
        os.environ[name] = os.environ[name.lower()] = settings[name]


def _read_token(text: str | None) -> str:
    if text != "-":
        return text or ""
    line = sys.stdin.readline().strip()
    if not line:
        raise InvalidSpec([FieldViolation("--token", "no token was found on standard input")])
    return line


def _print_installed(role: str, result: InstallResult) -> None:
    status = "is installed and running" if result.changed else "is already installed"
    click.echo(f"{role}/{result.settings.node_id} {status}")
