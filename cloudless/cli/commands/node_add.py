"""`node add`: hosts that can be reached over SSH become part of the cluster."""

from __future__ import annotations

import shutil

import click

from cloudless.cli.options.applicability import is_given
from cloudless.cli.options.global_options import Command, current
from cloudless.errors import StartupError


@click.command("add", cls=Command)
@click.argument("hosts", nargs=-1, required=True, metavar="[USER@]HOST…")
@click.option("--coordinator", "coordinators", is_flag=True, help="Make the hosts coordinators instead of agents.")
@click.option("--with-agent", is_flag=True, help="With --coordinator: they run tasks, too.")
@click.option(
    "--new-cluster", is_flag=True, help="Start a new cluster on the first host, with all of them as coordinators."
)
@click.option("--name", default="", metavar="ID", help="Id of a single host. Default: its host name.")
@click.option(
    "--address", default="", metavar="IP[:PORT]", help="Where others reach a single host. Default: found out."
)
@click.option(
    "--set",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="A setting of docs/reference/settings.md, with or without CLOUDLESS_.",
)
@click.option(
    "--ssh-option",
    "ssh_options",
    multiple=True,
    metavar="OPTION",
    help="An option for ssh, such as '-p 2222', '-i FILE' or StrictHostKeyChecking=accept-new.",
)
def add(
    hosts: tuple[str, ...],
    coordinators: bool,
    with_agent: bool,
    new_cluster: bool,
    name: str,
    address: str,
    settings: tuple[str, ...],
    ssh_options: tuple[str, ...],
) -> None:
    """Install this version of cloudless on HOSTS over SSH, and bring them into the cluster.

    The hosts need Linux with systemd, Python 3.11 or newer, and root: by login, or by sudo without a password. Run the
    command again to complete what has failed, to change settings, or to bring hosts to a newer version.

    With --new-cluster you are signed in to it as admin.
    """
    from cloudless.cli.identity.login import own_name
    from cloudless.cli.machines.adding import Adding
    from cloudless.cli.machines.installing import AGENT, COORDINATOR, Wish
    from cloudless.cli.machines.machine import Machine
    from cloudless.cli.machines.ssh import Ssh, make_folder, read_options, require_ssh
    from cloudless.cli.output.formats import show_done

    coordinators = coordinators or new_cluster
    hosts = tuple(dict.fromkeys(hosts))
    if len(hosts) > 1 and (name or address):
        raise click.UsageError("--name and --address are for one host")
    if with_agent and not coordinators:
        raise click.UsageError("--with-agent is for --coordinator: without it the hosts get an agent anyway")
    require_ssh(shutil.which)
    options = current()
    if new_cluster and options.coordinators_given:
        raise click.UsageError("--new-cluster starts one: there are no coordinators to name yet")
    if new_cluster and is_given("context"):
        raise click.UsageError("--context selects an existing cluster, but --new-cluster creates one: omit --context")
    wish = Wish(
        role=COORDINATOR if coordinators else AGENT,
        with_agent=with_agent,
        name=name,
        address=address,
        settings=settings,
        founder=own_name() if new_cluster else "",
    )
    words = read_options(ssh_options)
    with make_folder() as folder:
        machines = [Machine(Ssh(host, words, folder)) for host in hosts]
        try:
            Adding(options, wish, machines).run()
        finally:
            for machine in machines:
                machine.ssh.close()
    for machine in machines:
        if machine.fault is None:
            show_done(
                options, wish.role if coordinators else "node", machine.id, f"is in the cluster ({machine.ssh.target})"
            )
    failed = [machine.ssh.target for machine in machines if machine.fault is not None]
    if failed:
        raise StartupError(
            f"{len(failed)} of {len(machines)} hosts are not in the cluster: {', '.join(failed)}",
            hint="the reasons are above; run the same command again when they are mended",
        )
