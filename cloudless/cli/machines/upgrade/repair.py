"""Reinstall cloudless on hosts where it no longer starts, usually because a distribution upgrade has removed Python."""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.cluster_hosts import read_cluster_id
from cloudless.cli.machines.install_bundle import ACTIVE_DIR, Bundle
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import install, upload_bundle
from cloudless.cli.machines.ssh import Ssh, create_socket_dir, require_ssh
from cloudless.cli.machines.ssh_targets import list_known_targets
from cloudless.cli.machines.upgrade.cluster_state import ClusterState
from cloudless.cli.machines.upgrade.plan import require_not_newer
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.identity.contexts import Context
from cloudless.errors import CloudlessError


@contextmanager
def open_broken_coordinators(context: Context, access: SshAccess) -> Iterator[list[Machine]]:
    """Connect to the hosts of a cluster that does not respond, and yield those whose coordinator cannot start."""
    require_ssh(shutil.which)
    with create_socket_dir() as directory, ExitStack() as connections:
        broken: dict[str, Machine] = {}
        for target in list_known_targets(context, access):
            machine = Machine(Ssh(target.target, target.options, directory))
            connections.callback(machine.ssh.close)
            try:
                machine.ssh.open()
                host = machine.inspect(target.target, ())
                name = host.installed.get(COORDINATOR)
                if name and host.is_broken and read_cluster_id(machine, COORDINATOR) == context.cluster_id:
                    broken.setdefault(name, machine)  # A host can have several addresses.
            except CloudlessError as error:
                machine.report(f"warning: {error.message}")
        yield list(broken.values())


def list_stopped_hosts(state: ClusterState, machines: Mapping[str, Machine]) -> list[Machine]:
    """Return the broken hosts that have a stopped service. The others are upgraded with the usual checks."""
    broken = {name: machine for name, machine in machines.items() if machine.host and machine.host.is_broken}
    return [machine for name, machine in broken.items() if any(state.list_host_faults(name, is_selected=True))]


def repair_hosts(machines: Sequence[Machine], bundle: Bundle) -> None:
    """Repair the hosts concurrently, because no coordinator is ready before a majority runs."""

    def repair(machine: Machine) -> None:
        assert machine.host is not None
        upload_bundle(machine, bundle)
        for role in (COORDINATOR, AGENT):
            if role in machine.host.installed:
                install(machine, role, [])
        machine.inspect(machine.id, ())

    for machine in machines:
        machine.ssh.open()
        require_not_newer(machine.ssh.target, _read_installed_version(machine))
    with ThreadPoolExecutor(len(machines)) as pool:
        list(pool.map(repair, machines))


def _read_installed_version(machine: Machine) -> str:
    script = f"echo {ACTIVE_DIR}/lib/python*/site-packages/cloudless-*.dist-info"
    match = re.search(r"/cloudless-([\d.]+)\.dist-info", machine.run_script(script, "read the installed version"))
    return match[1] if match else ""
