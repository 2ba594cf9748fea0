"""The steps that `cluster create` and `node add` share: connect to hosts, install them and recover a cluster."""

from __future__ import annotations

import os
import shutil
from collections.abc import Collection, Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from functools import partial

from cloudless.cli.interaction.resume_prompts import ask_to_resume
from cloudless.cli.machines import encryption
from cloudless.cli.machines.preparation.plan import RestorePlan
from cloudless.cli.machines.preparation.workflow import Preparation
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.recovery_provisioner import RecoveryProvisioner
from cloudless.cli.machines.recovery_source import check_source, read_source
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import Ssh, create_socket_dir, read_options, require_ssh
from cloudless.cli.machines.ssh_targets import remember_targets
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.new_hosts import NewHostArguments
from cloudless.cli.output.recovery_report import show_objects, show_outcome
from cloudless.client.operations.backups.recovery import complete_recovery, resume_automation
from cloudless.core.model.network.encryption import OFF
from cloudless.errors import StartupError
from cloudless.offline.state_repositories import RecoverySource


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


def add_hosts(provisioner: Provisioner, preparation: Preparation | None, requested: str = "") -> Sequence[Machine]:
    """Install the hosts and return them. The error of a failed host is stored in its `Machine`.

    `requested` is the value of `--encryption`. By default, a restored cluster keeps its setting.
    """
    is_restore = isinstance(provisioner, RecoveryProvisioner)

    def creates_cluster() -> bool:
        return not is_restore and bool(preparation and preparation.plan and preparation.plan.creates_cluster)

    def may_encrypt() -> bool:
        return requested != OFF and not is_restore and not creates_cluster()

    def retry_failed_encryption(nodes: Collection[str], joining: Collection[str]) -> None:
        if may_encrypt():
            encryption.retry_failed_encryption(provisioner.options, nodes, joining)

    def encrypt_before_growth(nodes: Collection[str], joining: Collection[str]) -> None:
        if may_encrypt():
            encryption.encrypt_before_growth(provisioner.options, nodes, joining)

    provisioner.before_changes = retry_failed_encryption
    provisioner.before_joining = encrypt_before_growth
    if preparation is None:
        provisioner.run()
    machines = preparation.provision(provisioner) if preparation else provisioner.machines
    if not all(machine.error for machine in machines):
        remember_targets(provisioner.options, machines)
    if not any(machine.error for machine in machines):
        if requested:
            encryption.switch_encryption(provisioner.options, requested)
        elif creates_cluster():
            encryption.encrypt_new_cluster(provisioner.options, machines)
        else:
            encryption.require_working_tunnels(provisioner.options)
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
    require_all_added(add_hosts(provisioner, preparation, args.encryption), preparation)
    finish_recovery(options, source)


def finish_recovery(options: Options, source: RecoverySource) -> None:
    """Recover the data, and resume the cluster if the user confirms that the original cluster is gone."""
    with options.client() as client:
        recover = partial(complete_recovery, client, source.target, source.credentials, source.recovery_key)
        report = recover(source.at_ms)
        show_objects(options, report)
        if report.automation_paused and not report.drill and ask_to_resume():
            resume_automation(client)
            report.automation_paused = False
            if any(entry.kind == "workload" and not entry.recovered for entry in report.objects):
                report = recover(source.at_ms)  # Writers to network drives start only now.
                show_objects(options, report)
    show_outcome(options, report)
