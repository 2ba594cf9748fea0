"""Give each host that is being added a name that no other host in the cluster has."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.cli.machines.host_inspection import derive_node_id
from cloudless.cli.machines.membership import Membership
from cloudless.cli.machines.remote_host import Machine
from cloudless.cli.machines.remote_install import AGENT, COORDINATOR
from cloudless.cli.output.object_views import qualified
from cloudless.core.cluster.seeds.addresses import is_ip
from cloudless.errors import AlreadyExists


def derive_name_from_target(target: str, host_name: str = "") -> str:
    """Return a node ID such as "ubuntu-203-0-113-7" for an IP address, or else the name in the SSH target."""
    address = _get_address(target)
    if not is_ip(address):
        return derive_node_id(address)
    return derive_node_id(f"{host_name[:20] or 'node'}-{address.replace('.', '-')}")


def rename_duplicates(machines: Sequence[Machine], cluster: Membership | None) -> None:
    """Name each new host after its SSH target if another host has the same host name.

    Installed hosts count too, so that repeating an interrupted command selects the same names.
    """
    hosts = [(machine, machine.host) for machine in machines if machine.host and not machine.error]
    for machine, host in hosts:
        if host.installed or host.former or machine.id != host.name:
            continue
        duplicates = [other for peer, other in hosts if peer is not machine and host.name in (other.name, peer.id)]
        if any(other.instance == host.instance for other in duplicates):
            continue  # One host was listed twice, which is rejected.
        is_shared = bool(duplicates) or (cluster is not None and _is_used_elsewhere(cluster, machine))
        if is_shared and (name := derive_name_from_target(machine.ssh.target, host.name)) not in ("", machine.id):
            machine.report(f"another host also has the name {host.name}, so this host is named {name}")
            machine.id = name


def _is_used_elsewhere(cluster: Membership, machine: Machine) -> bool:
    """A node at the same address is this host before a reinstallation, whose failure is not detected yet."""
    node = cluster.nodes.get(machine.id)
    if node is not None and node.info.address.rpartition(":")[0].strip("[]") == _get_address(machine.ssh.target):
        return False
    return machine.id in cluster.list_live(AGENT) | cluster.list_live(COORDINATOR)


def _get_address(target: str) -> str:
    return target.removeprefix("ssh://").rpartition("@")[2].strip("[]")


def check_name(cluster: Membership, machine: Machine, roles: Sequence[str]) -> None:
    """Raise AlreadyExists if the host cannot install `roles` under its name.

    An agent can take the name of a dead host, which releases no volume. A coordinator can take the name of a dead
    coordinator only if `cluster replace` has reserved it.
    """
    assert machine.host is not None
    name, own_ids = machine.id, {**machine.host.former, **machine.host.installed}
    new_roles = [role for role in roles if own_ids.get(role) != name]
    for role in new_roles:
        if name in cluster.list_live(role):
            raise AlreadyExists(
                f"the name {name} is already used by another {role} in the cluster",
                hint="use --name to give this host a unique name",
            )
    is_reserved = cluster.replacements.get(name) in ("", name)
    command = f"cloudless node add --prepare --replace {machine.ssh.target}"
    command += f" --name {name}" * (name != machine.host.name)
    hint = f"to replace the dead host, run `{command}`"
    if new_roles and not is_reserved and name in cluster.list_dead(COORDINATOR) and own_ids.get(COORDINATOR) != name:
        if COORDINATOR in new_roles:
            raise AlreadyExists(
                f"the name {name} belongs to a dead coordinator",
                hint=f"{hint}; to add a separate host, choose another name with --name",
            )
        machine.report(f"warning: coordinator {name} is dead, and this command installs only an agent; {hint}")
    if AGENT not in new_roles or name not in cluster.list_dead(AGENT):
        return
    if volumes := cluster.list_unavailable_volumes(name):
        names = ", ".join(qualified(volume.namespace, volume.name) for volume in volumes)
        machine.report(
            f"warning: the dead node {name} has volumes ({names}). The tasks of volumes that were on its disk keep "
            "waiting unless this host has their data; see `cloudless volume list` and `cloudless volume release`"
        )
    else:
        machine.report(f"this host takes the name of the dead node {name}, which had no volumes")
