"""The `node add` command, which installs cloudless on hosts over SSH and adds them to the cluster."""

from __future__ import annotations

from contextlib import closing, nullcontext
from dataclasses import dataclass, replace
from typing import TYPE_CHECKING, Any

import click

from cloudless.cli.options import confirmation
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.name_completion import NODE
from cloudless.cli.options.new_hosts import NewHostArguments, new_host_options
from cloudless.cli.options.ssh_access import SshAccess, ssh_access_options
from cloudless.cli.options.unsupported_options import is_given

if TYPE_CHECKING:
    from cloudless.cli.machines.preparation.workflow import Preparation
    from cloudless.cli.machines.provisioner import Provisioner
    from cloudless.cli.machines.remote_host import Machine
    from cloudless.cli.machines.remote_install import ProvisionRequest


@dataclass(frozen=True, slots=True, kw_only=True)
class _Arguments(NewHostArguments):
    coordinators: bool
    with_agent: bool
    new_cluster: bool
    free_ports: bool
    replace: bool
    old_name: str
    release_volumes: bool
    keep_volumes: bool
    yes: bool
    force: bool
    address: str
    access: SshAccess
    prepare: bool | None
    agent_only: bool

    @property
    def unique_hosts(self) -> tuple[str, ...]:
        login = f"{self.access.user}@" if self.access.user else ""
        return tuple(dict.fromkeys(host if "@" in host else login + host for host in self.hosts))

    @property
    def adds_coordinators(self) -> bool:
        return self.coordinators or self.new_cluster


@click.command("add", cls=Command)
@click.option(
    "--prepare/--no-prepare",
    default=None,
    help="Install Docker, open the firewalls of all hosts, and make three coordinators once there are three hosts. "
    "Default: ask in a terminal, unless --yes is given.",
)
@click.option("--agent-only", is_flag=True, help="With --prepare, do not add coordinators.")
@click.option("--coordinator", "coordinators", is_flag=True, help="Add the hosts as coordinators instead of agents.")
@click.option("--with-agent", is_flag=True, help="With --coordinator, also install an agent to run tasks.")
@click.option(
    "--new-cluster", is_flag=True, help="Bootstrap a new cluster on the first host and make all hosts coordinators."
)
@click.option(
    "--free-ports",
    is_flag=True,
    help="With --new-cluster, use the ports 7380 to 7383, so that workloads can publish 8080, 3000, 8081 and 9090.",
)
@new_host_options
@click.option("--replace", is_flag=True, help="Replace a dead host and take over its roles, labels and taints.")
@click.option(
    "--old-name",
    type=NODE,
    default="",
    metavar="ID",
    help="With --replace, the dead host. Default: the name of the new host.",
)
@click.option(
    "--release-volumes",
    is_flag=True,
    help="With --replace, give up the dead host's volumes. Their workloads start empty.",
)
@click.option(
    "--keep-volumes", is_flag=True, help="With --replace, let workloads keep waiting for the dead host's volumes."
)
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation, except about a dead host's volumes.")
@click.option(
    "--force",
    is_flag=True,
    help="With --replace, continue if the dead host has announced a reboot, or another machine has its address.",
)
@click.option(
    "--address",
    default="",
    metavar="IP[:PORT]",
    help="Address to advertise when adding a single host. Default: detected automatically.",
)
@ssh_access_options
def add(**params: Any) -> None:
    """Install this version of cloudless on HOSTS over SSH and add them to the cluster.

    Each host needs Linux with systemd, Python 3.11 or newer, and root access through a root login or passwordless sudo.
    Run the command again to retry failed steps, change settings or upgrade the hosts.

    Add --prepare for fresh servers. To start a new cluster, use `cloudless cluster create`.

    --restore requires --new-cluster and empty hosts, and implies --with-agent. An S3 target needs AWS_ACCESS_KEY_ID,
    AWS_SECRET_ACCESS_KEY and usually AWS_ENDPOINT_URL in the environment, and an SFTP target needs SFTP_KEY_FILE.
    Backups and schedules resume once you confirm that the original cluster is gone, in a terminal or with
    `cloudless cluster resume`.

    With --replace, the host takes the place of a permanently lost host, and the lost host can no longer rejoin.
    The command fails while the old host is running or rebooting, and asks before it gives up a volume.
    """
    from cloudless.cli.machines.host_setup import open_machines, recover_cluster
    from cloudless.cli.machines.provisioner import Provisioner

    args = _Arguments(**params)
    _validate_host_options(args)
    _validate_replacement_options(args)
    _validate_new_cluster_options(args)
    request, preparation = _build_request(args), _build_preparation(args)
    connections = closing(preparation) if preparation else nullcontext()
    with open_machines(args.unique_hosts, args.access.options) as machines, connections:
        provisioner = Provisioner(current(), request, machines)
        if args.replace:
            _replace_host(machines[0], request, args, preparation)
        elif args.restore:
            recover_cluster(provisioner, preparation, args.restore, args)
        else:
            _add_hosts(provisioner, preparation, args.encryption)


def _validate_host_options(args: _Arguments) -> None:
    if args.dry_run and args.prepare is False:
        raise click.UsageError("--dry-run shows the plan of --prepare, and cannot be combined with --no-prepare")
    if args.agent_only and (args.adds_coordinators or args.replace):
        raise click.UsageError("--agent-only cannot be combined with --coordinator, --new-cluster or --replace")
    if len(args.unique_hosts) > 1 and (args.name or args.address):
        raise click.UsageError("--name and --address can be used only with a single host")
    if args.with_agent and not args.adds_coordinators:
        raise click.UsageError(
            "--with-agent requires --coordinator; without --coordinator, an agent is always installed"
        )


def _validate_replacement_options(args: _Arguments) -> None:
    if not args.replace and (args.old_name or args.release_volumes or args.keep_volumes or args.force):
        raise click.UsageError("--old-name, --release-volumes, --keep-volumes and --force require --replace")
    if args.replace and (len(args.unique_hosts) > 1 or args.new_cluster):
        raise click.UsageError("--replace replaces one host at a time, and cannot be combined with --new-cluster")
    if args.replace and args.encryption:
        raise click.UsageError("--encryption cannot be combined with --replace; use `cloudless network set`")
    if args.release_volumes and args.keep_volumes:
        raise click.UsageError("specify either --release-volumes or --keep-volumes")


def _validate_new_cluster_options(args: _Arguments) -> None:
    if args.free_ports and not args.new_cluster:
        raise click.UsageError(
            "--free-ports requires --new-cluster. To free the ports of an existing cluster, run `cloudless cluster "
            "free-ports`; hosts that you add later follow the cluster"
        )
    if args.restore and not args.new_cluster:
        raise click.UsageError("to recover a cluster, specify both --new-cluster and --restore TARGET")
    if args.new_cluster and current().coordinators_given:
        raise click.UsageError(
            "coordinator addresses cannot be specified with --new-cluster, because the cluster does not exist yet"
        )
    if args.new_cluster and is_given("context"):
        raise click.UsageError(
            "--context selects an existing cluster, but --new-cluster creates a new cluster; omit --context"
        )


def _build_request(args: _Arguments) -> ProvisionRequest:
    from cloudless.cli.machines.remote_install import AGENT, COORDINATOR, ProvisionRequest
    from cloudless.client.identity.login import get_local_user_name

    return ProvisionRequest(
        role=COORDINATOR if args.adds_coordinators else AGENT,
        with_agent=args.with_agent or bool(args.restore),
        name=args.name,
        address=args.address,
        settings=args.settings,
        first_admin=get_local_user_name() if args.new_cluster else "",
        free_ports=args.free_ports,
    )


def _build_preparation(args: _Arguments) -> Preparation | None:
    from cloudless.cli.machines.preparation.workflow import Preparation
    from cloudless.cli.machines.ssh_targets import load_targets

    is_requested = args.prepare or args.dry_run
    is_offered = args.prepare is None and not args.yes and confirmation.is_interactive()
    if not (is_requested or is_offered):
        return None
    # The ssh options of the new hosts must not override those that are remembered for the other hosts.
    is_remembered = not args.new_cluster and not args.access.targets and load_targets(current())
    return Preparation(
        options=current(),
        access=replace(args.access, options=()) if is_remembered else args.access,
        assume_yes=args.yes,
        dry_run=args.dry_run,
        is_optional=not is_requested,
        selects_roles=not (args.agent_only or args.adds_coordinators),
        encryption=args.encryption,
    )


def _add_hosts(provisioner: Provisioner, preparation: Preparation | None, encryption: str) -> None:
    from cloudless.cli.machines.host_setup import add_hosts, require_all_added
    from cloudless.cli.machines.remote_install import AGENT
    from cloudless.cli.output.formats import show_done

    machines = add_hosts(provisioner, preparation, encryption)
    kind = "node" if provisioner.request.role == AGENT else provisioner.request.role
    for machine in machines:
        if machine.error is None:
            show_done(current(), kind, machine.id, f"joined: host {machine.ssh.target} is part of the cluster")
    require_all_added(machines, preparation)
    if preparation and preparation.plan:
        click.echo("Next, deploy with `cloudless up`, or run `cloudless protect` for a running project.", err=True)


def _replace_host(
    machine: Machine, provision: ProvisionRequest, args: _Arguments, preparation: Preparation | None
) -> None:
    from cloudless.cli.install.options import read_settings, split_settings
    from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
    from cloudless.cli.machines.replacement import HostReplacement, ReplacementRequest
    from cloudless.cli.machines.replacement_prompt import KEEP, RELEASE
    from cloudless.cli.machines.ssh_targets import remember_targets
    from cloudless.cli.output.formats import show_done

    for_coordinator, for_agent = (
        tuple(f"{name}={value}" for name, value in settings.items())
        for settings in split_settings(read_settings(provision.settings, (COORDINATOR, AGENT)))
    )
    request = ReplacementRequest(
        provision=provision,
        old_name=args.old_name,
        volume_action=RELEASE if args.release_volumes else KEEP if args.keep_volumes else "",
        assume_yes=args.yes,
        force=args.force,
        settings_by_role=(for_coordinator, for_agent),
    )
    plan = HostReplacement(current(), request, machine, preparation).run()
    remember_targets(current(), [machine])
    kind = "node" if AGENT in plan.roles else COORDINATOR
    show_done(current(), kind, plan.new_name, f"joined: host {machine.ssh.target} has replaced {plan.old_name}")
    if COORDINATOR in plan.roles:
        click.echo(
            f"note: the disk of the old host {plan.old_name} contains the cluster's keys; if someone else may have "
            "access to it, rotate the keys as described in docs/guides/recovery.md",
            err=True,
        )
