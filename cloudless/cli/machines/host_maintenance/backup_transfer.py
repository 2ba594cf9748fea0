"""Move the volume backups and the cluster state backups of a host to other hosts, with their full history.

The files pass through this machine, so the hosts need no SSH access to each other. The cluster switches to
a copy only after its checksums match. The original files are not changed.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from shlex import join, quote

from cloudless.adapters.state_backups.storage_targets import format_marker_name
from cloudless.cli.install.service_paths import AGENT, COORDINATOR
from cloudless.cli.machines.cluster_hosts import ClusterHost, ClusterHosts, read_directories
from cloudless.cli.machines.remote_host import Machine
from cloudless.client.operations.host_maintenance.node_contents import list_repositories
from cloudless.client.operations.host_maintenance.retirement import rank_destinations, relocate_repository
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.state import parse_name
from cloudless.core.backups.volumes.storage_nodes import DIRECTORY_NAME
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.data_directory_selection import COPY
from cloudless.errors import BackupError, Conflict, InsufficientDiskSpace, Unavailable
from cloudless.rpc.v1.objects_pb2 import BackupRepository

FREE_KB_MIN = 1 << 20
"""The space that must remain for the tasks of the receiving node."""


def move_backups(client: Client, hosts: ClusterHosts, source: Machine, timeout_s: float) -> None:
    """Move all repositories off a node. Raises BackupError, or Conflict if one is used during its transfer."""

    def poll() -> tuple[bool, BackupRepository | None, str]:
        stored = list_repositories(client, source.id)
        idle = [
            entry for entry in stored if not (entry.backup.phase or entry.verification.phase or entry.pruning.phase)
        ]
        return bool(idle) or not stored, next(iter(idle), None), f"the backups on node {source.id} are in use"

    while repository := wait_for(poll, timeout_s, f"idle: the backups on node {source.id}"):
        source.ssh.open()
        _move_repository(client, hosts, source, repository)


def copy_state_backups(hosts: ClusterHosts, source: Machine, others: Iterable[ClusterHost]) -> None:
    """Ensure that another coordinator has every backup in the source's data directory. Raises BackupError."""
    source.ssh.open()
    if not (backups := _list_state_backups(source)):
        return
    reasons = []
    for host in (host for host in others if host.member and host.member.health == "healthy"):
        try:
            return _copy_missing_backups(source, hosts.connect(host), backups)
        except (Unavailable, Conflict, InsufficientDiskSpace) as error:
            reasons.append(str(error))
    reason = "; ".join(reasons) or "no other coordinator is healthy"
    raise BackupError(f"cannot copy the backups of the cluster state: {reason}")


def _list_state_backups(machine: Machine) -> dict[str, list[str]]:
    """Map each backup to its files, which include the marker of a verified backup."""
    directory = quote(_get_state_directory(machine))
    files = machine.run_script(f"echo; [ ! -d {directory} ] || ls -A {directory}/", "list the backups").splitlines()
    return {
        name: [file for file in (name, format_marker_name(name)) if file in files] for name in files if parse_name(name)
    }


def _copy_missing_backups(source: Machine, receiver: Machine, backups: dict[str, list[str]]) -> None:
    existing = _list_state_backups(receiver)
    # A backup that only the source has verified may be damaged on the receiver.
    missing = [file for name, files in backups.items() if len(existing.get(name, ())) < len(files) for file in files]
    if not missing:
        return
    report(f"copying the backups of the cluster state to coordinator {receiver.id}")
    directory = _get_state_directory(receiver)
    staging, final = quote(f"{directory}/.incoming-{source.id}"), quote(directory)
    _stage_files(source, quote(_get_state_directory(source)), missing, receiver, staging)
    script = f"cd {staging}; sync -f .; mv {join(missing)} {final}; cd /; rmdir {staging}; sync -f {final}"
    receiver.run_script(script, "store the backups")


def _get_state_directory(machine: Machine) -> str:
    return f"{read_directories(machine, COORDINATOR)[0]}/backups"


def _move_repository(client: Client, hosts: ClusterHosts, source: Machine, repository: BackupRepository) -> None:
    name, reasons = qualified(repository.namespace, repository.volume), []
    volumes = list_volumes(client, repository.namespace)
    homes = [volume.node_id for volume in volumes if volume.name == repository.volume and volume.state != COPY]
    for node in rank_destinations(client, source.id, avoid=homes):
        report(f"copying the backups of volume {name} to node {node.id}")
        try:
            receiver = hosts.connect(hosts.hosts.get(node.id) or ClusterHost(name=node.id, node=node))
            _copy_repository(source, receiver, f"volumes/{repository.namespace}/{repository.id}")
        except (Unavailable, Conflict, InsufficientDiskSpace) as error:
            reasons.append(str(error))
            continue
        relocate_repository(client, repository, node)
        if node.id in homes:
            warn(f"volume {name} and its backups are now on the same node; run `cloudless backup target add`")
        return
    raise BackupError(f"cannot move the backups of volume {name}: {'; '.join(reasons) or 'there is no other node'}")


def _copy_repository(source: Machine, receiver: Machine, path: str) -> None:
    origin, root = quote(f"{_get_root(source)}/{path}"), _get_root(receiver)
    staging, final = quote(f"{root}/.incoming-{source.id}"), quote(f"{root}/{path}")
    _stage_files(source, origin, ["."], receiver, staging)
    # An existing directory is the copy of an interrupted run, because the cluster still uses the source.
    script = f"umask 077; mkdir -p {final}; rm -rf {final}; mv {staging} {final}; sync -f {final}"
    receiver.run_script(script, "store the backups")


def _stage_files(source: Machine, origin: str, names: Sequence[str], receiver: Machine, staging: str) -> None:
    """Copy entries of the directory `origin` to `staging`, and verify them. Both directories are shell-quoted."""
    size_kb = int(_query(source, f"cd {origin}; du -skc {join(names)}")[0])
    free_kb = int(_query(receiver, f"umask 077; rm -rf {staging}; mkdir -p {staging}; df -Pk {staging}")[3])
    if free_kb < size_kb + FREE_KB_MIN:
        raise InsufficientDiskSpace(f"node {receiver.id} needs {(size_kb + FREE_KB_MIN) >> 10} MB of free disk space")
    send, receive = f"tar -C {origin} -cf - {join(names)}", f"tar -C {staging} -xf -"
    result = source.ssh.pipe(source.as_root(["sh", "-c", send]), receiver.ssh, receiver.as_root(["sh", "-c", receive]))
    if result.code or _compute_checksum(source, origin, names) != _compute_checksum(receiver, staging, names):
        receiver.run_script(f"rm -rf {staging}", "delete the incomplete copy")
        raise BackupError(f"cannot copy the backups to node {receiver.id}: {result.err.strip() or 'the copy differs'}")


def _get_root(machine: Machine) -> str:
    return f"{read_directories(machine, AGENT)[0]}/{DIRECTORY_NAME}"


def _compute_checksum(machine: Machine, quoted_directory: str, names: Sequence[str]) -> str:
    script = f"cd {quoted_directory}; find {join(names)} -type f -exec sha256sum {{}} + | LC_ALL=C sort | sha256sum"
    return _query(machine, script)[0]


def _query(machine: Machine, script: str) -> list[str]:
    """Return the words of the last line that a script prints."""
    return machine.run_script(script, "inspect the backups").strip().rpartition("\n")[2].split()
