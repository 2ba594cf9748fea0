"""The `cluster create` command, which turns fresh servers into a cluster."""

from __future__ import annotations

from typing import Any

import click

from cloudless.cli.options.confirmation import yes_option
from cloudless.cli.options.global_options import Command, current
from cloudless.cli.options.new_hosts import NewHostArguments, new_host_options
from cloudless.cli.options.ssh_access import SshAccess, ssh_option_flag
from cloudless.cli.options.unsupported_options import cluster_wide, no_names, rejects_cluster


@click.command("create", cls=Command)
@yes_option
@new_host_options
@click.option(
    "--address",
    default="",
    metavar="IP",
    help="The first host's address in the network that the hosts should use, such as a private network. Default: the "
    "address at which SSH arrives.",
)
@ssh_option_flag
@rejects_cluster("the command creates a new cluster. To extend a cluster, use `cloudless node add`.")
@cluster_wide
@no_names
def create(yes: bool, address: str, ssh_option: tuple[str, ...], **params: Any) -> None:
    """Create a cluster on one or more servers over SSH.

    The command shows a plan and asks once. It then opens ufw or firewalld, installs Docker and cloudless, and signs you
    in as an admin. If it is interrupted, run it again. One server is enough; automatic failover needs three.

    Each server needs Linux with systemd, Python 3.11 or newer, and a root login or passwordless sudo.

    With --restore, an S3 target needs AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and usually AWS_ENDPOINT_URL in the
    environment, and an SFTP target needs SFTP_KEY_FILE. Backups and schedules resume once you confirm that the
    original cluster is gone, in a terminal or with `cloudless cluster resume`. --yes does not confirm that.
    """
    from cloudless.cli.install.options import read_settings
    from cloudless.cli.machines import host_setup
    from cloudless.cli.machines.preparation.plan_output import build_document
    from cloudless.cli.machines.preparation.workflow import Preparation
    from cloudless.cli.machines.provisioner import Provisioner
    from cloudless.cli.machines.remote_install import COORDINATOR, ProvisionRequest
    from cloudless.cli.output.formats import show_result
    from cloudless.client.identity.login import get_local_user_name

    options, args = current(), NewHostArguments(**params)
    if args.name and len(set(args.hosts)) > 1:
        raise click.UsageError("--name can be used only with a single host")
    if options.coordinators_given:
        raise click.UsageError("CLOUDLESS_COORDINATORS selects an existing cluster; unset it to create a cluster")
    request = ProvisionRequest(
        role=COORDINATOR,
        with_agent=True,
        name=args.name,
        address=address,
        settings=args.settings,
        first_admin=get_local_user_name(),
    )
    read_settings(args.settings, request.roles)
    preparation = Preparation(
        options=options, access=SshAccess(), assume_yes=yes, dry_run=args.dry_run, encryption=args.encryption
    )
    with host_setup.open_machines(args.hosts, ssh_option) as machines:
        provisioner = Provisioner(options, request, machines)
        if args.restore:
            return host_setup.recover_cluster(provisioner, preparation, args.restore, args)
        host_setup.require_all_added(host_setup.add_hosts(provisioner, preparation, args.encryption), preparation)
    assert preparation.plan is not None
    summary = f"The cluster is ready on {', '.join(machine.id for machine in machines)} (context {options.context})."
    show_result(options, summary, {"dryRun": False, "context": options.context, **build_document(preparation.plan)})
    click.echo("Next, run `cloudless up` in the directory of a Compose file.", err=True)
