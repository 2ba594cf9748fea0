"""The steps that `cluster create` and `node add` share: connect to hosts, install them and recover a cluster."""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from cloudless.cli.machines.encryption import encrypt_new_cluster, require_working_tunnels
from cloudless.cli.machines.preparation.plan import RestorePlan
from cloudless.cli.machines.preparation.workflow import Preparation
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.recovery_provisioner import RecoveryProvisioner
from cloudless.cli.machines.recovery_source import check_source, read_source
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import Ssh, create_socket_dir, read_options, require_ssh
from cloudless.cli.machines.ssh_targets import remember_targets
from cloudless.cli.options.new_hosts import NewHostArguments
from cloudless.cli.output.recovery_report import show_report
from cloudless.client.operations.backups.recovery import complete_recovery
from cloudless.errors import StartupError


@contextmanager
def open_machines(targets: Iterable[str], ssh_options: Sequence[str]) -> Iterator[list[Machine]]:
    require_ssh(shutil.which)
    ssh_arguments = read_options(ssh_options)
    with create_socket_dir() as directory:
        machines = [Machine(Ssh(target, ssh_arguments, directory)) for target in dict.fromkeys(targets)]
        try:
            yield machines
        finally:
            for machine in machines:
                machine.ssh.close()


def add_hosts(provisioner: Provisioner, preparation: Preparation | None) -> Sequence[Machine]:
    """Install the hosts and return them. The error of a failed host is stored in its `Machine`."""
    if preparation is None:
        provisioner.run()
    machines = preparation.provision(provisioner) if preparation else provisioner.machines
    if not all(machine.error for machine in machines):
        remember_targets(provisioner.options, machines)
    if not any(machine.error for machine in machines):
        require_working_tunnels(provisioner.options)
        if preparation and preparation.plan and preparation.plan.creates_cluster and not preparation.restore:
            encrypt_new_cluster(provisioner.options)
    return machines


def require_all_added(machines: Sequence[Machine], preparation: Preparation | None) -> None:
    if failed := [machine.ssh.target for machine in machines if machine.error is not None]:
        advice = "" if preparation and preparation.plan else ". If a firewall blocks the cluster's ports, add --prepare"
        raise StartupError(
            f"{len(failed)} of {len(machines)} hosts could not be added to the cluster: {', '.join(failed)}",
            hint=f"fix the errors shown above and run the same command again{advice}",
        )


def recover_cluster(hosts: Provisioner, preparation: Preparation | None, url: str, args: NewHostArguments) -> None:
    """Install `hosts` with the state in a backup target, recover the data and print the report."""
    options = hosts.options
    source = replace(read_source(url, args.key_file, os.environ), at_ms=args.at_ms)
    if state := check_source(source):
        source = replace(source, state_id=state.snapshot_id)
    if preparation:
        preparation.restore = RestorePlan(
            target=source.target.url,
            saved_at_ms=state.manifest.created_at_ms if state else None,
            volume_times_ms=state.volume_times_ms if state else {},
            drill=args.drill,
            at_ms=args.at_ms,
        )
    provisioner = RecoveryProvisioner(options, hosts.request, hosts.machines, source=source, drill=args.drill)
    require_all_added(add_hosts(provisioner, preparation), preparation)
    with options.client() as client:
        report = complete_recovery(client, source.target, source.credentials, source.recovery_key, source.at_ms)
    show_report(options, report)
