"""Upload this build of cloudless to a remote host and install its services."""

from __future__ import annotations

import os
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

import click

from cloudless.adapters.restic.binary_lookup import find_restic
from cloudless.cli.machines.install_bundle import PROGRAM, Bundle, make_bundle, matches_local_platform
from cloudless.cli.machines.install_errors import build_install_error
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.options.operating_system import is_linux
from cloudless.errors import StartupError, ToolMissing
from cloudless.etcd.binary_lookup import EtcdNotFound, SearchOptions, find
from cloudless.etcd.progress import report_to_stderr

COORDINATOR, AGENT = "coordinator", "agent"
_UNPACK = 'd=$(mktemp -d) && trap "rm -rf $d" EXIT && tar -xf - -C "$d" && sh "$d/install.sh" "$@"'


@dataclass(frozen=True, slots=True, kw_only=True)
class ProvisionRequest:
    """The requested configuration for each host that is added.

    `name`, `address` and `settings` are passed to the remote `install` command. `first_admin` is the user who becomes
    the administrator of a new cluster on the first host. If it is "", the hosts join the existing cluster.
    `free_ports` applies to that first host. The other hosts follow the ports of the coordinators that they join.
    """

    role: str = AGENT
    with_agent: bool = False
    name: str = ""
    address: str = ""
    settings: tuple[str, ...] = ()
    first_admin: str = ""
    free_ports: bool = False

    @property
    def roles(self) -> tuple[str, ...]:
        """The services to install on each host."""
        return (self.role, AGENT) if self.with_agent else (self.role,)

    def to_arguments(self) -> list[str]:
        """Return the command-line options for the remote `install` command."""
        return [
            *(["--name", self.name] if self.name else []),
            *(["--address", self.address] if self.address else []),
            *(["--with-agent"] if self.with_agent else []),
            *(argument for setting in self.settings for argument in ("--set", setting)),
        ]


def build_bundle(*, with_etcd: bool) -> Bundle:
    """Build the installation archive from the local installation of cloudless."""
    etcd = _find_local_etcd() if with_etcd and is_linux() else None
    restic = _find_local_restic() if is_linux() else None
    click.echo("packaging the local cloudless installation", err=True)
    return make_bundle(os.environ, etcd, restic)


def _find_local_etcd() -> Path | None:
    click.echo("looking for an etcd binary to include in the upload", err=True)
    try:
        with report_to_stderr() as report:
            return find(SearchOptions(report=report)).path
    except EtcdNotFound:  # The remote host then searches for etcd itself.
        return None


def _find_local_restic() -> Path | None:
    click.echo("looking for a restic binary to include in the upload", err=True)
    try:
        with report_to_stderr() as report:
            return find_restic(report=report)
    except ToolMissing as error:
        click.echo(f"note: {error.message}; each host will download restic when it first needs it", err=True)
        return None


def upload_bundle(machine: Machine, bundle: Bundle, *, activate: bool = True) -> None:
    """Install cloudless on the remote host, unless this build is already installed. Raises StartupError.

    Running services are not affected. With `activate`, they use the new build from their next start.
    """
    host = machine.host
    if host is None or bundle.is_installed(host.build):
        return
    version = ".".join(map(str, host.python.version))
    if host.is_broken:
        machine.report(f"the installed cloudless does not start; installing it again with Python {version}")
    elif host.has_outdated_python:
        machine.report(f"the host has a newer Python; installing cloudless again with Python {version}")
    else:
        machine.report("installing cloudless")
    same_platform = "yes" if matches_local_platform(host.python.version, host.machine, host.python.libc) else "no"
    rebuild = "yes" if host.has_outdated_python else "no"
    command = ["sh", "-c", _UNPACK, "sh", host.python.path, same_platform, bundle.build, rebuild]
    command.append("yes" if activate else "no")
    # An existing environment keeps its Python, which can differ from the host's default.
    archive = bundle.archive if host.build else bundle.select_archive(host.python.version)
    lines: list[str] = []
    if machine.ssh.follow(machine.as_root(command), archive, lines.append):
        raise build_install_error(lines)
    for line in lines:
        if line.startswith("warning: "):
            machine.report(line)


def join_cluster(machine: Machine, cluster: Membership, role: str, options: Sequence[str]) -> None:
    """Install a service on the remote host with a new join token, and wait until the service has joined the cluster."""
    join_options = ["--join", ",".join(cluster.coordinators), "--token", "-"]
    if cluster.enrollment_addresses:
        join_options += ["--set", f"ENROL_AT={','.join(cluster.enrollment_addresses)}"]
    with cluster.token(role, machine.id, machine.ssh.target) as token:
        install(machine, role, [*join_options, *options], token)


def install(machine: Machine, role: str, options: Sequence[str], token: str = "") -> None:
    """Install or upgrade a service on the remote host.

    The token is passed on standard input, where other users cannot see it.
    """
    # Merge stderr into stdout to preserve the order of the lines.
    command = ["sh", "-c", 'exec "$@" 2>&1', "sh", PROGRAM, role, "install", *options]
    command += [f"--skip-package={name}" for name in machine.skipped_packages]
    code = machine.ssh.follow(machine.as_root(command), f"{token}\n".encode(), machine.report)
    if code:
        raise StartupError(
            f"`cloudless {role} install` exited with code {code} on the remote host; see its output above"
        )
