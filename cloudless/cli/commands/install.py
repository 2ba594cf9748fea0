"""`coordinator install|uninstall`, `agent install|uninstall`: services of this host."""

from __future__ import annotations

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager, nullcontext
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options.applicability import cluster_wide, rejects_cluster, text_only
from cloudless.cli.options.confirmation import accepts_yes
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.values import Options
from cloudless.errors import CloudlessError, Conflict, Denied, InvalidSpec, Problem

if TYPE_CHECKING:
    from cloudless.cli.install.setting_up import Installed
    from cloudless.settings import AgentSettings, CoordinatorSettings

NOTICED_S = 90.0
"""An agent that stops has a minute to return."""
_JOIN = click.option(
    "--join", multiple=True, metavar="HOST,…", help="Coordinators of the cluster to join, as for --coordinator."
)
_COMMON: tuple[Callable[[Any], Any], ...] = (
    click.option(
        "--token", metavar="cl1.…", help="Token from `cloudless token create`; - reads it from standard input."
    ),
    click.option("--name", default="", metavar="ID", help="Id in the cluster. Default: this host's name."),
    click.option(
        "--address", default="", metavar="IP[:PORT]", help="Where others reach this host. Default: found out."
    ),
    click.option(
        "--set",
        "settings",
        multiple=True,
        metavar="NAME=VALUE",
        help="A setting of docs/reference/settings.md, with or without CLOUDLESS_.",
    ),
)


def _with_common_options(command: Any) -> Any:
    for option in reversed((_JOIN, *_COMMON)):
        command = option(command)
    return command


@click.command("install")
@_with_common_options
@click.option("--with-agent", is_flag=True, help="Install an agent on this host too, which runs tasks.")
@rejects_cluster("use --join to name the coordinators of an existing cluster.")
@text_only
def install_coordinator(
    join: tuple[str, ...],
    token: str | None,
    name: str,
    address: str,
    settings: tuple[str, ...],
    with_agent: bool,
) -> None:
    """Install a coordinator as a service of this host, start it, and wait until it is part of the cluster.

    Without --join it starts a new cluster, and you are signed in as its admin. Run the command again to complete an
    installation, to change its settings, or to bring it to the version of this program.
    """
    from cloudless.cli.install.choices import Choices, read_join, read_settings, split_settings
    from cloudless.cli.install.layout import AGENT, COORDINATOR, Layout
    from cloudless.cli.install.setting_up import Installer
    from cloudless.settings import CoordinatorSettings

    _require_root()
    roles = (COORDINATOR, AGENT) if with_agent else (COORDINATOR,)
    own, of_agent = split_settings(read_settings(settings, roles))
    choices = Choices(role=COORDINATOR, join=read_join(join), name=name, address=address, settings=own)
    installer = Installer(Layout())
    done = installer.install(choices, _read_token(token))
    _tell(COORDINATOR, done)
    if with_agent:
        assert isinstance(done.settings, CoordinatorSettings)
        _tell(AGENT, installer.install_beside(done.settings, of_agent))


@click.command("install")
@_with_common_options
@rejects_cluster("use --join to name the coordinators of an existing cluster.")
@text_only
def install_agent(join: tuple[str, ...], token: str | None, name: str, address: str, settings: tuple[str, ...]) -> None:
    """Install an agent as a service of this host, start it, and wait until its node is ready.

    Run the command again to complete an installation, to change its settings, or to bring it to the version of this
    program: its tasks run on.
    """
    from cloudless.cli.install.choices import Choices, read_join, read_settings
    from cloudless.cli.install.layout import AGENT, Layout
    from cloudless.cli.install.setting_up import Installer

    _require_root()
    given = read_settings(settings, (AGENT,))
    choices = Choices(role=AGENT, join=read_join(join), name=name, address=address, settings=given)
    _tell(AGENT, Installer(Layout()).install(choices, _read_token(token)))


@click.command("uninstall", cls=Command)
@click.option("--force", is_flag=True, help="Do not drain the node first: tasks run on, and closed ports stay closed.")
@click.option("--wait-timeout", default=300.0, show_default=True, metavar="SECONDS", help="Time limit for draining.")
@accepts_yes
@click.pass_context
@cluster_wide
@text_only
def uninstall_agent(ctx: click.Context, force: bool, wait_timeout: float) -> None:
    """Drain this host's node, then stop and remove its agent's service.

    Its settings, identity and volumes stay. The keys of routes and the containers of ended tasks are deleted, and
    secrets too unless tasks run on.
    """
    from cloudless.cli.commands.node import drain, remove
    from cloudless.cli.install.layout import AGENT, Layout
    from cloudless.cli.install.taking_down import InstalledService
    from cloudless.settings import AgentSettings

    _require_root()
    service = InstalledService(AGENT, Layout())
    settings = service.read_settings()
    assert isinstance(settings, AgentSettings)
    with nullcontext() if force else _cluster_of(settings):
        if not force:
            ctx.invoke(drain, node_ids=(settings.node_id,), wait=True, wait_timeout=wait_timeout)
        service.take_down()
        _clear_host(settings)
        click.echo(f"agent/{settings.node_id} is uninstalled; its data stay in {settings.data_dir}")
        if not force:
            _remove_node(ctx, remove, settings.node_id)


@click.command("uninstall", cls=Command)
@click.option(
    "--force",
    is_flag=True,
    help="As for `cluster leave`; and uninstall the last coordinator, or one that cannot leave, all the same.",
)
@accepts_yes
@click.pass_context
@cluster_wide
@text_only
def uninstall_coordinator(ctx: click.Context, force: bool) -> None:
    """Let this host's coordinator leave the cluster, then stop and remove its service. Its data and settings stay.

    Refused if it is the only one, or if the remaining coordinators would have no healthy majority.
    """
    from cloudless.cli.install.layout import COORDINATOR, Layout
    from cloudless.cli.install.taking_down import InstalledService, require_others

    _require_root()
    service = InstalledService(COORDINATOR, Layout())
    settings = service.read_settings()
    try:
        require_others(settings)
        with _cluster_of(settings):
            _leave(ctx, settings.node_id, force=force)
    except CloudlessError as error:
        if not force:
            raise
        click.echo(f"warning: {settings.node_id} has not left its cluster: {error.message}", err=True)
    service.take_down()
    click.echo(f"coordinator/{settings.node_id} is uninstalled; its data stay in {settings.data_dir}")
    if settings.tls:
        _tell_of_rights(settings)


def _clear_host(settings: AgentSettings) -> None:
    """Remove what an agent that has ended leaves on its host. Containers go before their networks."""
    from cloudless.adapters.caddy.process import end_proxy
    from cloudless.agent.main import clear_host
    from cloudless.cli.install.host_names import take_names_away
    from cloudless.cli.install.host_network import take_rules_away
    from cloudless.core.exposure.nodes import name_few

    end_proxy(settings.data_dir)
    left = clear_host(settings)
    for fault in left.faults:
        click.echo(f"warning: {fault}", err=True)
    if left.running:
        click.echo(f"tasks run on, without names and service addresses: {name_few(left.running)}", err=True)
    take_names_away(settings)
    take_rules_away(settings.data_dir, tasks_run=bool(left.running))


def _tell_of_rights(settings: CoordinatorSettings | AgentSettings) -> None:
    """Say what a host that was taken out of its cluster may still do there."""
    from cloudless.cli.install.taking_down import find_context_of

    keys = "they hold the cluster's keys, which give all rights: delete them before you give this host away"
    click.echo(keys, err=True)
    if context := find_context_of(settings):
        cure = f"cloudless identity revoke person {context.person}"
        click.echo(f"{context.person} stays signed in here; to end that, elsewhere: {cure}", err=True)


@contextmanager
def _cluster_of(settings: CoordinatorSettings | AgentSettings) -> Iterator[None]:
    """Have the commands within go to the cluster of this host's service."""
    from cloudless.cli.install.joining import own_address
    from cloudless.cli.install.layout import Layout
    from cloudless.cli.install.taking_down import sign_in_to
    from cloudless.settings import CoordinatorSettings

    options = click.get_current_context().ensure_object(Options)
    if settings.tls and not options.context:
        try:
            with sign_in_to(settings, Layout()) as options.context:
                yield
        finally:
            options.context = ""
        return
    if not settings.tls and not options.coordinators_given:
        known = (own_address(settings),) if isinstance(settings, CoordinatorSettings) else settings.coordinators
        options.coordinators, options.coordinators_given = known, True
    yield


def _leave(ctx: click.Context, coordinator_id: str, *, force: bool) -> None:
    """Have a coordinator leave, if it is still a member. Raises Conflict for the last one."""
    from cloudless.cli.client.methods import LIST_MEMBERS
    from cloudless.cli.commands.cluster.members import leave, remove
    from cloudless.cli.install.taking_down import refuse_last
    from cloudless.rpc.v1.cluster_pb2 import ListMembersRequest

    with current().client() as client:
        members = {member.name: member for member in client.call(LIST_MEMBERS, ListMembersRequest()).members}
    if coordinator_id not in members:
        return
    if len(members) == 1:
        raise refuse_last(coordinator_id)
    command = remove if members[coordinator_id].learner else leave
    ctx.invoke(command, coordinator_id=coordinator_id, yes=True, force=force)


def _remove_node(ctx: click.Context, remove: click.Command, node_id: str) -> None:
    """Remove a node from the list once the cluster has noticed that its agent is gone."""
    from cloudless.cli.operations.waiting import wait_for

    def look() -> tuple[bool, None, str]:
        try:
            ctx.invoke(remove, node_ids=(node_id,), yes=True)
        except Conflict:
            return False, None, f"the cluster to notice that the agent of {node_id} is gone, a minute at most"
        return True, None, ""

    wait_for(look, NOTICED_S, f"removed: {node_id}")


def _require_root() -> None:
    if os.geteuid() != 0:
        from cloudless.cli.install.program import find_program

        raise Denied("only root may install a service", hint=f"run the same command with: sudo {find_program()[0]} …")


def _read_token(text: str | None) -> str:
    if text != "-":
        return text or ""
    read = sys.stdin.readline().strip()
    if not read:
        raise InvalidSpec([Problem("--token", "standard input has none")])
    return read


def _tell(role: str, done: Installed) -> None:
    how = "is installed and runs" if done.changed else "is installed already"
    click.echo(f"{role}/{done.settings.node_id} {how}")
