"""Create a cluster from the state in a backup target, for `node add --new-cluster --restore`.

The hosts must be empty. A file on each host identifies the recovery, so that a repeated command can distinguish its own
installations from the hosts of the original cluster, which has the same cluster ID and certificate authority.
"""

from __future__ import annotations

import secrets
from dataclasses import dataclass
from datetime import UTC, datetime

from cloudless.cli.local_admin.state_restore import StateRestoreRequest
from cloudless.cli.machines.admin_login import sign_in_to_restored_cluster
from cloudless.cli.machines.host_inspection import RECOVERY_FILE
from cloudless.cli.machines.membership import query_membership
from cloudless.cli.machines.preparation.plan import require_no_failure
from cloudless.cli.machines.provisioner import Provisioner
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import install
from cloudless.errors import AlreadyExists, StartupError
from cloudless.offline.state_repositories import RecoverySource

_AT = " --at "
_WRITE_FILE = 'mkdir -p "${1%/*}" && cat >"$1" && sync "$1"'


@dataclass(kw_only=True)
class RecoveryProvisioner(Provisioner):
    source: RecoverySource
    drill: bool = False
    recovery_id: str = ""

    def check_hosts(self) -> None:
        """Stop before any host is changed, unless all hosts are usable."""
        super().check_hosts()
        require_no_failure(self.machines)
        first = self.machines[0]
        assert first.host is not None
        self.recovery_id = first.host.recovery.partition(" ")[0] or secrets.token_hex(3)
        for machine in self.machines:
            _require_empty(machine, self._marker)

    def install_hosts(self) -> None:
        for machine in self.machines:
            _write_marker(machine, self._marker)
        super().install_hosts()

    @property
    def _marker(self) -> str:
        marker = f"{self.recovery_id} {self.machines[0].id} {self.source.target.url}" + (" drill" if self.drill else "")
        if self.source.at_ms:
            marker += f"{_AT}{datetime.fromtimestamp(self.source.at_ms // 1000, UTC):%Y-%m-%dT%H:%M:%S}"
        return marker

    def _needs_serial_restart(self, machine: Machine) -> bool:
        """The hosts of an interrupted recovery join together, unless they need another build and have to restart."""
        is_current = machine.host is not None and self.bundle.is_installed(machine.host.build)
        return not is_current and super()._needs_serial_restart(machine)

    def _is_new_node(self, machine: Machine) -> bool:
        """An installed host belongs to an interrupted run of this recovery."""
        return True

    def _join(self, machine: Machine) -> None:
        """A host that has already joined keeps its join addresses, because new settings would restart its services."""
        if machine.host is not None and self._get_request(machine).role in machine.host.installed:
            self._upgrade(machine)
        else:
            super()._join(machine)

    def _start_cluster(self, machine: Machine) -> None:
        request = StateRestoreRequest(self.source, tuple(machine.id for machine in self.machines), self.drill)
        provision = self._get_request(machine)
        arguments = [*provision.to_arguments(), *["--free-ports"] * provision.free_ports, "--restore-request"]
        install(machine, provision.role, arguments, request.encode())
        context_name, address = f"restored-{self.recovery_id}", self.client_addresses.get(machine.id, "")
        sign_in_to_restored_cluster(
            machine, provision.first_admin, self.options, context_name, select=not self.drill, address=address
        )
        self._remember_client_addresses([machine])
        self.membership = query_membership(self.options)


def _require_empty(machine: Machine, marker: str) -> None:
    host = machine.host
    if host is not None and (host.installed or host.former) and host.recovery != marker:
        hint = "use empty hosts. To continue an interrupted recovery, repeat its command with the same options"
        if _AT in host.recovery:
            hint += f" and{_AT}{host.recovery.rpartition(_AT)[2]}"
        raise AlreadyExists(
            f"cannot restore the cluster onto host {machine.ssh.target}, because it belongs or belonged to a cluster",
            hint=hint,
        )


def _write_marker(machine: Machine, marker: str) -> None:
    if machine.host is not None and machine.host.recovery == marker:
        return
    result = machine.ssh.run(machine.as_root(["sh", "-c", _WRITE_FILE, "sh", RECOVERY_FILE]), marker.encode())
    if result.code:
        raise StartupError(f"cannot write {RECOVERY_FILE} on host {machine.ssh.target}: {result.err.strip()}")
