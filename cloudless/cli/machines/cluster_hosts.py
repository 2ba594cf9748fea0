"""Connect to the hosts of the selected cluster over SSH, and verify their identity.

Addresses are reused and names repeat across clusters, so a host is accepted only if its certificate belongs to this
cluster and has a key that the cluster has enrolled under the expected name. The check does not run cloudless on the
host. It therefore works with every release, and also if the installation is broken.
"""

from __future__ import annotations

import ipaddress
import shlex
import shutil
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path

from cloudless.adapters.data_location.record import (
    FAILURE_FILE,
    RECORD_FILE,
    STORE,
    STORE_ID,
    DataLocation,
    apply_failure,
    parse_record,
)
from cloudless.adapters.pki.certificate import pin_of, read_certificates, read_identity
from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.ssh import Ssh, create_socket_dir, read_options, require_ssh
from cloudless.cli.machines.ssh_targets import SshTarget, load_targets, remember_targets
from cloudless.cli.options.client_options import Options
from cloudless.cli.options.ssh_access import SshAccess
from cloudless.client.operations.cluster.members import list_members
from cloudless.client.operations.identity.identities import list_identities
from cloudless.client.operations.nodes import list_nodes
from cloudless.client.transport.sync_client import Client
from cloudless.core.cluster.seeds.addresses import is_ip, split_address
from cloudless.core.text.environment import parse_env_file
from cloudless.errors import CloudlessError, Conflict, NotFound, Unavailable
from cloudless.rpc.v1.cluster_pb2 import Member
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.settings import AGENT_DATA_DIR, COORDINATOR_DATA_DIR

_CERTIFICATE_LINES = "/-BEGIN CERTIFICATE-/,/-END CERTIFICATE-/p"
_DEFAULT_DATA_DIRS = {COORDINATOR: COORDINATOR_DATA_DIR, AGENT: AGENT_DATA_DIR}


class DataDiskMissing(Conflict):
    """The disk to which a host's data has moved is not mounted."""

    code = "data-disk-missing"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterHost:
    """A host that runs an agent (`node`), a coordinator (`member`) or both. `address` has no port."""

    name: str
    address: str = ""
    node: Node | None = None
    member: Member | None = None

    @property
    def ids(self) -> dict[str, str]:
        """The name of each service by role, with the coordinator first."""
        names = {COORDINATOR: self.member.name if self.member else "", AGENT: self.node.id if self.node else ""}
        return {role: name for role, name in names.items() if name}

    @property
    def is_stale(self) -> bool:
        """Whether this cluster knows the host only from a backup. It may still serve the original cluster."""
        return self.node is not None and self.node.info.stale


def list_hosts(client: Client) -> dict[str, ClusterHost]:
    """Return the hosts of the cluster, sorted by name.

    A coordinator shares its host with the node that has its name, or else with the only other node at its address.
    """
    hosts = {
        node.id: ClusterHost(name=node.id, address=_strip_port(node.info.address), node=node)
        for node in list_nodes(client)
    }
    members = {member.name: member for member in list_members(client).members if member.name}
    for name, member in members.items():
        address = _strip_port(next(iter(member.peer_urls), "").partition("://")[2])
        neighbors = [
            host
            for host in hosts.values()
            if host.address == address and _is_remote(address) and host.name not in members and not host.member
        ]
        host = hosts.get(name) or (neighbors[0] if len(neighbors) == 1 else ClusterHost(name=name))
        hosts[host.name] = replace(host, address=host.address or address, member=member)
    return dict(sorted(hosts.items()))


class ClusterHosts:
    """The hosts of a cluster at one point in time, and the SSH connections to them."""

    def __init__(self, options: Options, access: SshAccess, hosts: Mapping[str, ClusterHost], socket_dir: Path) -> None:
        self.hosts = hosts
        self._options = options
        self._access = access
        self._socket_dir = socket_dir
        self._remembered = load_targets(options)
        self._requested = dict(access.targets)
        self._connections: list[Ssh] = []

    def select(self, arguments: Iterable[str]) -> list[ClusterHost]:
        """Look up hosts by name, address or SSH target, without duplicates. Raises NotFound."""
        return list({host.name: host for host in map(self._get, arguments)}.values())

    def connect(self, host: ClusterHost) -> Machine:
        """Connect to a host, inspect it and verify its identity. Call this from one thread, because ssh may prompt.

        Raises Unavailable if the host is unreachable, Conflict if another machine responds, and BadSettings if the
        host does not meet the requirements, such as root access.
        """
        require_ssh(shutil.which)
        target = self.get_target(host)
        machine = Machine(Ssh(target.target, target.options, self._socket_dir))
        self._connections.append(machine.ssh)
        try:
            machine.ssh.open()
        except Unavailable as error:
            raise Unavailable(
                f"cannot reach host {host.name} at {target.target}: {error.message}",
                hint=f"{error.hint}. To use another login or address, add --ssh-user USER or {_suggest_target(host)}",
            ) from error
        try:
            machine.inspect(host.name, ())
        except CloudlessError as error:
            error.hint = error.hint or f"correct this on host {host.name} ({target.target}), and try again"
            raise
        self._verify(host, machine)
        remember_targets(self._options, [machine])
        return machine

    def get_target(self, host: ClusterHost) -> SshTarget:
        """Return the requested target, the remembered target or the host's address. Raises Unavailable."""
        if host.is_stale:
            # A restored cluster has the ID and the keys of the original cluster, whose hosts may still be in service.
            raise Unavailable(f"host {host.name} has not connected since this cluster was restored from a backup")
        remembered = self._remembered.get(host.name, SshTarget(""))
        target = self._requested.get(host.name) or remembered.target
        if not target and not _is_remote(host.address):
            raise Unavailable(
                f"the SSH address of host {host.name} is unknown", hint=f"specify it with {_suggest_target(host)}"
            )
        target = target or f"root@{host.address}"
        if self._access.user and "@" not in self._requested.get(host.name, ""):
            target = f"{self._access.user}@{target.rpartition('@')[2]}"
        return SshTarget(target, read_options(self._access.options) or remembered.options)

    def list_services(self, machine: Machine) -> dict[str, str]:
        """Return the name of each installed or uninstalled service of a machine that belongs to this cluster."""
        assert machine.host is not None
        found = {**machine.host.former, **machine.host.installed}
        return {role: name for role, name in found.items() if not self._check_certificate(machine, role, name)}

    def close(self) -> None:
        for connection in self._connections:
            connection.close()

    def _get(self, argument: str) -> ClusterHost:
        if argument in self.hosts:
            return self.hosts[argument]
        user, _, destination = argument.rpartition("@")
        matches = [host for host in self.hosts.values() if destination and destination in self._list_aliases(host)]
        if len(matches) != 1:
            raise NotFound(
                f"the cluster has no host named {argument}", hint=f"use one of these names: {', '.join(self.hosts)}"
            )
        if user:
            self._requested[matches[0].name] = argument
        return matches[0]

    def _list_aliases(self, host: ClusterHost) -> list[str]:
        remembered = self._remembered.get(host.name, SshTarget(""))
        return [*host.ids.values(), host.address, remembered.target.rpartition("@")[2]]

    def _verify(self, host: ClusterHost, machine: Machine) -> None:
        assert machine.host is not None
        found = {**machine.host.former, **machine.host.installed}
        # A host that has left the cluster has no roles there, but its revoked identities still identify it.
        expected = host.ids or (found if host.name in found.values() else {AGENT: host.name})
        for role, name in expected.items():
            if found.get(role) != name:
                reason = f"it runs the {role} {found[role]}" if role in found else f"it has no {role} service"
            else:
                reason = self._check_certificate(machine, role, name)
            if reason and role == AGENT and found.get(role) == name:
                _require_data_disk(machine, host.name)
            if reason:
                raise Conflict(
                    f"the machine at {machine.ssh.target} is not host {host.name} of this cluster: {reason}",
                    hint=f"specify the correct machine with {_suggest_target(host)}",
                )

    def _check_certificate(self, machine: Machine, role: str, name: str) -> str:
        """Return why the certificate of a service is not the enrolled one, or "" if it is."""
        pem, path = _read_certificate_file(machine, role)
        if "CERTIFICATE" not in pem:
            return f"its {role} has no certificate in {path}"
        certificate, context = read_certificates(pem, path)[0], self._options.find_context()
        if context is not None and context.cluster_id not in ("", read_identity(certificate).cluster_id):
            return f"its {role} belongs to another cluster"
        with self._options.client() as client:
            records = [identity.record for identity in list_identities(client, role)]
        is_enrolled = any(record.name == name and pin_of(certificate) in record.key_hashes for record in records)
        return "" if is_enrolled else f"the cluster has enrolled another key for the {role} {name}"


@contextmanager
def open_cluster_hosts(options: Options, access: SshAccess) -> Iterator[ClusterHosts]:
    """List the hosts of the selected cluster. SSH connections are opened on demand and closed on exit."""
    with options.client() as client:
        listed = list_hosts(client)
    with create_socket_dir() as directory:
        hosts = ClusterHosts(options, access, listed, directory)
        try:
            yield hosts
        finally:
            hosts.close()


def read_directories(machine: Machine, role: str) -> tuple[str, str]:
    """Return the data directory and the identity directory of a service on a remote host."""
    data_dir = read_setting(machine, role, "DATA_DIR") or str(_DEFAULT_DATA_DIRS[role])
    return data_dir, read_setting(machine, role, "IDENTITY_DIR") or f"{data_dir}/identity"


def read_setting(machine: Machine, role: str, name: str) -> str:
    """Return one setting of a service on a remote host, or "" if it is not set. `name` has no prefix."""
    path, variable = f"/etc/cloudless/{role}.env", f"CLOUDLESS_{name}"
    lines = _read_lines(machine, path, f"/{variable} *=/p").splitlines()
    try:  # The output may also contain a login banner.
        return parse_env_file("\n".join(line for line in lines if variable in line)).get(variable, "")
    except ValueError as error:
        raise Conflict(f"cannot read {path} on {machine.ssh.target}: {error}") from error


def read_location(machine: Machine) -> DataLocation:
    """Return where `node move-data` has put the data of a remote host's agent."""
    stored = _read_location_file(machine, RECORD_FILE)
    return apply_failure(stored, _read_location_file(machine, FAILURE_FILE)) if stored.phase else stored


def _read_location_file(machine: Machine, path: Path) -> DataLocation:
    output = machine.run_script(f"if [ -e {path} ]; then cat {path}; else echo '{{}}'; fi", f"read {path}")
    try:  # The output may start with a login banner.
        return parse_record(output.strip().rpartition("\n")[2])
    except ValueError as error:
        raise Conflict(f"cannot read {path} on {machine.ssh.target}: {error}") from error


def read_cluster_id(machine: Machine, role: str) -> str:
    """Return the ID of the cluster that has enrolled a service, or "" if the service has no certificate."""
    pem, path = _read_certificate_file(machine, role)
    return read_identity(read_certificates(pem, path)[0]).cluster_id if "CERTIFICATE" in pem else ""


def _read_certificate_file(machine: Machine, role: str) -> tuple[str, str]:
    """Return the certificates and their path. The file also contains the private key, which must stay on the host."""
    data_dir, identity_dir = read_directories(machine, role)
    path = Path(identity_dir, "identity.pem")
    pem = _read_lines(machine, str(path), _CERTIFICATE_LINES)
    if "CERTIFICATE" not in pem and role == AGENT and path.is_relative_to(data_dir):
        location = read_location(machine)
        if location.disk:  # Only a starting agent mounts its moved data at the data directory.
            path = location.content_dir / path.relative_to(data_dir)
            pem = _read_lines(machine, str(path), _CERTIFICATE_LINES)
    return pem, str(path)


def _require_data_disk(machine: Machine, name: str) -> None:
    location = read_location(machine)
    if location.disk and location.store_id not in _read_lines(machine, f"{location.disk}/{STORE}/{STORE_ID}", "p"):
        raise DataDiskMissing(
            f"cannot verify host {name}, because the disk with its data in {location.disk} is not mounted",
            hint="mount that disk, and try again",
        )


def _read_lines(machine: Machine, path: str, selector: str) -> str:
    """Return the lines of a remote file that a sed command prints, or "" if the file does not exist."""
    script = f"[ ! -e {shlex.quote(path)} ] || {shlex.join(['sed', '-En', selector, path])}"
    return machine.run_script(script, f"read {path}")


def _suggest_target(host: ClusterHost) -> str:
    return f"--ssh-target {host.name}=USER@HOST"


def _strip_port(address: str) -> str:
    return split_address(address)[0] if address else ""


def _is_remote(address: str) -> bool:
    if is_ip(address):
        return not (ipaddress.ip_address(address).is_loopback or ipaddress.ip_address(address).is_unspecified)
    return address not in ("", "localhost")
