"""The `cluster create` command, which turns fresh servers into a cluster."""

from __future__ import annotations

from pathlib import Path

import click

from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.unsupported_options import cluster_wide, no_names, rejects_cluster


@click.command("create", cls=Command)
@click.argument("hosts", nargs=-1, required=True, metavar="[USER@]HOST…")
@click.option("--yes", "-y", is_flag=True, help="Do not ask for confirmation.")
@click.option("--dry-run", is_flag=True, help="Only show the plan, with its firewall and package commands.")
@click.option("--restore", metavar="TARGET", help="Recover a lost cluster from the URL of its backup target.")
@click.option(
    "--key-file",
    type=click.Path(dir_okay=False, path_type=Path),
    help="With --restore, the file that contains the recovery key.",
)
@click.option(
    "--drill",
    is_flag=True,
    help="With --restore, practice the recovery: tasks get no outbound access, and your context stays selected.",
)
@click.option(
    "--address",
    default="",
    metavar="IP",
    help="The first host's address in the network that the hosts should use, such as a private network. Default: the "
    "address at which SSH arrives.",
)
@click.option("--name", default="", metavar="ID", help="Node ID of a single host. Default: the host name.")
@click.option(
    "--set", "settings", multiple=True, metavar="NAME=VALUE", help="Override a setting (docs/reference/settings.md)."
)
@click.option(
    "--ssh-option",
    "ssh_options",
    multiple=True,
    metavar="OPTION",
    help="Option for ssh, such as '-p 2222' or '-i FILE'.",
)
@rejects_cluster("the command creates a new cluster. To extend a cluster, use `cloudless node add`.")
@cluster_wide
@no_names
def create(
    hosts: tuple[str, ...],
    yes: bool,
    dry_run: bool,
    restore: str | None,
    key_file: Path | None,
    drill: bool,
    address: str,
    name: str,
    settings: tuple[str, ...],
    ssh_options: tuple[str, ...],
) -> None:
    """Create a cluster on one or more servers over SSH.

    The command shows a plan and asks once. It then opens ufw or firewalld, installs Docker and cloudless, and signs you
    in as an admin. If it is interrupted, run it again. One server is enough; automatic failover needs three.

    Each server needs Linux with systemd, Python 3.11 or newer, and a root login or passwordless sudo.

    With --restore, an S3 target needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and usually AWS_ENDPOINT_URL in the
    environment, and an SFTP target needs SFTP_KEY_FILE.
    """
    from cloudless.cli.install.options import read_settings
    from cloudless.cli.machines import host_setup
    from cloudless.cli.machines.preparation.plan_output import build_document
    from cloudless.cli.machines.preparation.workflow import Preparation
    from cloudless.cli.machines.provisioner import Provisioner
    from cloudless.cli.machines.remote_install import COORDINATOR, ProvisionRequest
    from cloudless.cli.options.ssh_access import SshAccess
    from cloudless.cli.output.formats import show_result
    from cloudless.client.identity.login import get_local_user_name

    options = current()
    if (restore is not None or key_file) and not (restore and key_file):
        raise click.UsageError("to recover a cluster, specify both --restore TARGET and --key-file FILE")
    if drill and not restore:
        raise click.UsageError("--drill requires --restore")
    if name and len(set(hosts)) > 1:
        raise click.UsageError("--name can be used only with a single host")
    if options.coordinators_given:
        raise click.UsageError("CLOUDLESS_COORDINATORS selects an existing cluster; unset it to create a cluster")
    request = ProvisionRequest(
        role=COORDINATOR,
        with_agent=True,
        name=name,
        address=address,
        settings=settings,
        first_admin=get_local_user_name(),
    )
    read_settings(settings, request.roles)
    preparation = Preparation(options=options, access=SshAccess(), assume_yes=yes, dry_run=dry_run)
    with host_setup.open_machines(hosts, ssh_options) as machines:
        provisioner = Provisioner(options, request, machines)
        if restore and key_file:
            return host_setup.recover_cluster(provisioner, preparation, restore, key_file, drill=drill)
        host_setup.require_all_added(host_setup.add_hosts(provisioner, preparation), preparation)
    assert preparation.plan is not None
    summary = f"The cluster is ready on {', '.join(machine.id for machine in machines)} (context {options.context})."
    show_result(options, summary, {"dryRun": False, "context": options.context, **build_document(preparation.plan)})
    click.echo("Next, run `cloudless up` in the directory of a Compose file.", err=True)
