"""Restore an etcd member from a snapshot and install it into a data directory. The installation is crash-safe.

A crash leaves either the old or the new member, and running the operation again completes it.

    <data dir>/rebuilding/etcd         the new member's directory while it is being created
    <data dir>/rebuilding/ready.json   written last; this is the commit point for the new member
    then these idempotent steps:
      etcd        -> etcd.before-…     the old data is archived and never deleted
      rebuilding/etcd -> etcd
      member.json, progress.json       the new membership: the only voter of a new cluster
      rebuilding                       removed

All node reports are marked as stale, so that the leader does not recreate a persistent volume that an agent still has.

The old cluster's coordinator registrations and election keys are deleted, because their leases will never be renewed
and waiting for them to expire would delay the start. When members of the old cluster return with their old data, they
learn that this cluster replaces theirs (`supersedes`).
"""

from __future__ import annotations

import json
import secrets
import shutil
import time
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import asdict, dataclass, field, replace
from pathlib import Path

from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import Marker, MarkerState
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.host.durable_files import write_durably
from cloudless.core import keys
from cloudless.core.model import BackupRepository, DnsZone, NodeInfo, Record, VolumeRecord, VolumeStandby
from cloudless.core.model.storage.standby import UNKNOWN_AGE_MS
from cloudless.core.network.public_dns.zone_catalog import claim
from cloudless.core.volumes.restore_state import find_restore, mark_failed
from cloudless.core.volumes.standby_state import find_switch, mark_switch_failed
from cloudless.core.volumes.volume_lookup import find_move
from cloudless.errors import BackupError
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.offline.etcdutl import NewMember, restore_snapshot
from cloudless.offline.record_rewrite import rewrite_records
from cloudless.offline.temporary_etcd import run_temporary_etcd
from cloudless.ports import Delete, Store, Txn

_FORMAT = 1
_LEASED_PREFIXES = tuple(kind.declaration.prefix for kind in keys.Kind if kind.declaration.leased)
_DELETE_BATCH_SIZE = 100

EditState = Callable[[Store], Awaitable[None]]


@dataclass(frozen=True, slots=True, kw_only=True)
class RebuildPlan:
    """The parameters for installing a rebuilt member in a data directory.

    `aside` is the name of the directory to which the old data is moved, or "" if there is no old data.
    """

    node_id: str
    peer_url: str
    token: str
    etcd_version: str
    aside: str = ""
    supersedes: tuple[str, ...] = ()
    addresses: Mapping[str, str] = field(default_factory=dict)


def new_token() -> str:
    """Generate a random cluster token, from which etcd derives unique cluster and member IDs."""
    return f"cloudless-{secrets.token_hex(8)}"


def rebuild_dir(datadir: DataDir) -> Path:
    return datadir.path / "rebuilding"


def reset_rebuild_dir(datadir: DataDir) -> Path:
    """Create an empty working directory for rebuilding an etcd member. Files from an earlier rebuild are deleted."""
    directory = rebuild_dir(datadir)
    shutil.rmtree(directory, ignore_errors=True)
    directory.mkdir(mode=0o700)
    return directory


async def build_member(
    datadir: DataDir,
    snapshot: Path,
    rebuilt: RebuildPlan,
    binary: EtcdBinary,
    tool: Path,
    edit: EditState | None = None,
) -> None:
    """Build a new etcd member from a snapshot, and mark the member as ready to install. `finish` then installs it."""
    etcd_dir = rebuild_dir(datadir) / "etcd"
    member = NewMember(name=rebuilt.node_id, peer_url=rebuilt.peer_url, token=rebuilt.token)
    await restore_snapshot(tool, snapshot, etcd_dir, member, bump_revision=True)
    async with run_temporary_etcd(binary, etcd_dir, name=rebuilt.node_id, keep=True) as store:
        await _delete_leased_keys(store)
        await invalidate_outdated_records(store)
        if edit is not None:
            await edit(store)
    write_ready(datadir, rebuilt)


def write_ready(datadir: DataDir, rebuilt: RebuildPlan) -> None:
    """Write the marker file for a completely rebuilt etcd member.

    The file contains the parameters for installing the member.
    """
    write_durably(_ready_path(datadir), json.dumps({"format": _FORMAT, **asdict(rebuilt)}, indent=1))


def find_ready(datadir: DataDir) -> RebuildPlan | None:
    """Return the parameters of an etcd member that was rebuilt but not yet installed, or None.

    A rebuild is returned only if its etcd member is ready to install.
    """
    try:
        document = json.loads(_ready_path(datadir).read_text(encoding="utf-8"))
    except FileNotFoundError:
        return None
    if document.pop("format") != _FORMAT:
        raise BackupError(
            f"file {_ready_path(datadir)} was written by a different version of cloudless",
            hint="run the command again with the version of cloudless that started the restore or recovery",
        )
    document["supersedes"] = tuple(document["supersedes"])
    return RebuildPlan(**document)


def finish(datadir: DataDir, rebuilt: RebuildPlan) -> Path | None:
    """Install the rebuilt etcd member in the data directory. Return the path to which the old data was archived.

    This function is idempotent. The caller must hold the lock on the data directory.
    """
    new_dir, archive = rebuild_dir(datadir) / "etcd", None
    if rebuilt.aside:
        archive = datadir.path / rebuilt.aside
        if not archive.exists() and datadir.etcd_dir.exists():
            datadir.etcd_dir.rename(archive)
    if new_dir.exists():
        new_dir.rename(datadir.etcd_dir)
    Marker(
        state=MarkerState.BOOTSTRAPPED,
        node_id=rebuilt.node_id,
        cluster_token=rebuilt.token,
        initial_cluster=((rebuilt.node_id, rebuilt.peer_url),),
        last_etcd_version=rebuilt.etcd_version,
        supersedes=rebuilt.supersedes,
    ).write(datadir.marker)
    LogProgress(peer_url=rebuilt.peer_url, addresses=rebuilt.addresses).write(datadir.progress)
    shutil.rmtree(rebuild_dir(datadir))
    return archive


async def _delete_leased_keys(store: EtcdStore) -> None:
    for prefix in _LEASED_PREFIXES:
        page = await store.read_page(prefix, limit=_DELETE_BATCH_SIZE)
        while page.kvs:
            await store.txn(Txn(then=tuple(Delete(kv.key) for kv in page.kvs)), timeout_s=10.0)
            page = await store.read_page(prefix, limit=_DELETE_BATCH_SIZE)


async def invalidate_outdated_records(store: Store) -> None:
    """Invalidate the reports and pending operations that may have changed since the cluster state was backed up."""
    for prefix in (keys.NODES, keys.VOLUMES, keys.VOLUME_STANDBYS, keys.Kind.BACKUP_REPOSITORY.declaration.prefix):
        await rewrite_records(store, prefix, lambda _, record: _invalidate(record))
    # The original cluster may still exist and manage the records.
    await rewrite_records(store, keys.Kind.DNS_ZONE.declaration.prefix, lambda _, record: _invalidate(record))
    await rewrite_records(store, keys.Kind.DNS_ZONE_STATUS.declaration.prefix, lambda _, record: None)
    # A session may have been revoked, and a link may have been used.
    await rewrite_records(store, keys.CONSOLE_SESSIONS, lambda _, record: None)


async def resume_dns_updates(store: Store) -> None:
    """Let the rebuilt cluster take over its DNS zones, as `cluster resume` does."""

    def resume(_: keys.Key, zone: Record) -> Record:
        assert isinstance(zone, DnsZone)
        return replace(claim(zone, time.time_ns() // 1_000_000), paused=False)

    await rewrite_records(store, keys.Kind.DNS_ZONE.declaration.prefix, resume)


def _invalidate(record: Record) -> Record:
    match record:
        case NodeInfo():  # This includes nodes without volume support, whose agents may have been upgraded since.
            return replace(record, stale=True)
        case VolumeRecord() if (move := find_move(record)) is not None:
            fault = "the volume move was aborted because the cluster was restored from a backup"
            return replace(record, move=replace(move, fault=fault))
        case VolumeRecord() if find_restore(record) is not None:
            return mark_failed(record, "the cluster state was restored from a backup")
        case VolumeRecord() if find_switch(record) is not None:
            return mark_switch_failed(record, "the cluster state was restored from a backup")
        case VolumeStandby() if record.snapshot_id:
            return replace(record, age_ms=UNKNOWN_AGE_MS)
        case DnsZone():
            return replace(record, paused=True)
        case BackupRepository():  # The repository may have received new backups since its deletion was requested.
            return replace(record, deleting=False)
    return record


def _ready_path(datadir: DataDir) -> Path:
    return rebuild_dir(datadir) / "ready.json"
