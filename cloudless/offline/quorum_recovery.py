"""Recover a cluster that has permanently lost quorum, using the data directory of a surviving coordinator.

    inspect   Read the marker, the end of the log and the list of other members. This changes nothing.
    rebuild   1  Copy the directory, and mark all log entries in the copy as committed.
              2  Start etcd on the copy as a single-member cluster, and take a snapshot.
              3  Create a new member from the snapshot, with new IDs, a higher revision and no leased keys.
              4  Archive the old directory and move the new directory into place (`member_rebuild.finish`).

Running `--force-new-cluster` directly on the directory would have three problems. It discards log entries after the
last known commit, which may include acknowledged writes. It keeps the IDs, so a lost member that returns would be
accepted as a member. It also keeps the revisions, so agents that saw a later revision would reject the cluster, and two
different histories would share revision numbers. A snapshot of the database alone is not enough, because the database
lags behind the log.

Writes that the lost majority acknowledged but the survivor never received cannot be recovered.
"""

from __future__ import annotations

import asyncio
import secrets
import shutil
from collections.abc import Mapping
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.etcd_process.membership_marker import DataState, Marker, classify_data, last_run_version
from cloudless.adapters.etcd_process.pidfile import find_orphan
from cloudless.adapters.etcd_process.process import stop_orphan
from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.adapters.etcd_process.wal_recovery import LogEnd, commit_all, find_log_end
from cloudless.core.backups.state.quorum_recovery import Survivor
from cloudless.errors import DataDirInUse, RecoveryRefused
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.etcdutl import find_etcdutl
from cloudless.etcd.upgrade_paths import check_snapshot
from cloudless.offline.backup_verification import check_appended_hash, require_free_space
from cloudless.offline.member_rebuild import (
    RebuildPlan,
    build_member,
    find_ready,
    finish,
    new_token,
    reset_rebuild_dir,
    resume_dns_updates,
)
from cloudless.offline.temporary_etcd import run_temporary_etcd


@dataclass(frozen=True, slots=True)
class SurvivorInfo:
    """The information that was read from a surviving data directory.

    `addresses` has the API addresses of the other coordinators by node ID.
    """

    node_id: str
    cluster_id: str
    peer_url: str
    log: LogEnd
    data_bytes: int
    voters: tuple[str, ...]
    addresses: Mapping[str, str]

    @property
    def survivor(self) -> Survivor:
        return Survivor(self.log.term, self.log.index, self.node_id)


@dataclass(frozen=True, slots=True)
class RecoveryResult:
    """The result of a recovery. `aside` is the path of the archived old data."""

    aside: Path | None
    revision: int


def inspect_survivor(datadir: DataDir) -> SurvivorInfo:
    """Inspect a data directory to determine whether a cluster can be rebuilt from it.

    Raises RecoveryRefused with a hint, or DataLost.
    """
    marker, state = Marker.read(datadir.marker), classify_data(datadir)
    if state is not DataState.PRESENT:
        raise RecoveryRefused(_REFUSAL_MESSAGES[state].format(path=datadir.path), hint=_REFUSAL_HINTS[state])
    log = find_log_end(datadir.etcd_dir)
    assert log is not None  # PRESENT implies that a log exists.
    progress = LogProgress.read(datadir.progress)
    others = {*progress.heard, *progress.addresses} | {name for name, _ in marker.initial_cluster}
    return SurvivorInfo(
        node_id=marker.node_id,
        cluster_id=marker.cluster_id,
        peer_url=progress.peer_url,
        log=log,
        data_bytes=_size_bytes(datadir.etcd_dir),
        voters=tuple(sorted({marker.node_id, *others})),
        addresses=progress.addresses,
    )


async def rebuild_from_survivor(
    datadir: DataDir, info: SurvivorInfo, peer_url: str, binary: EtcdBinary, *, resumes_dns: bool = False
) -> RecoveryResult:
    """Rebuild a single-member etcd cluster from a surviving coordinator's data directory. The new member uses
    `peer_url`. With `resumes_dns`, the cluster updates DNS records without waiting for `cluster resume`.

    The caller must hold the lock on the directory. Raises RecoveryRefused, ToolMissing, InsufficientDiskSpace or
    BackupError, in which case the directory is unchanged.
    """
    marker = Marker.read(datadir.marker)
    if (last_run := last_run_version(datadir)) is not None:
        check_snapshot(binary.version, last_run)
    tool = find_etcdutl(binary)
    await stop_orphan(datadir.pidfile, str(datadir.etcd_dir))
    if find_orphan(datadir.pidfile, str(datadir.etcd_dir)):
        raise DataDirInUse(
            f"an etcd process is still running on {datadir.etcd_dir}", hint="stop the process and try again"
        )
    require_free_space(datadir.path, 3 * info.data_bytes)
    work_dir = reset_rebuild_dir(datadir)
    try:
        revision, snapshot = await _snapshot_full_log(datadir, work_dir, info.node_id, binary)
        rebuilt = RebuildPlan(
            node_id=info.node_id,
            peer_url=peer_url,
            token=new_token(),
            etcd_version=str(binary.version),
            aside=f"etcd.before-recovery-{secrets.token_hex(4)}",
            supersedes=(*marker.supersedes, marker.cluster_id),
            addresses=dict(info.addresses),
        )
        await build_member(datadir, snapshot, rebuilt, binary, tool, resume_dns_updates if resumes_dns else None)
    except BaseException:
        if find_ready(datadir) is None:
            shutil.rmtree(work_dir, ignore_errors=True)
        raise
    return RecoveryResult(finish(datadir, rebuilt), revision)


async def _snapshot_full_log(datadir: DataDir, work_dir: Path, node_id: str, binary: EtcdBinary) -> tuple[int, Path]:
    """Take an etcd snapshot that includes every Raft log entry.

    Return the store revision and the path of the snapshot.
    """
    copy, snapshot = work_dir / "copy", work_dir / "snapshot"
    await asyncio.to_thread(shutil.copytree, datadir.etcd_dir, copy)
    log = await asyncio.to_thread(find_log_end, copy)
    assert log is not None
    if log.commit < log.index:
        await asyncio.to_thread(commit_all, log)
    async with run_temporary_etcd(binary, copy, name=node_id, forget_others=True) as store:
        # This read is linearizable, so all committed entries have been applied when it returns.
        revision = await store.current_revision(timeout_s=30.0)
        with snapshot.open("wb") as file:
            async for chunk in store.snapshot():
                await asyncio.to_thread(file.write, chunk)
    await asyncio.to_thread(check_appended_hash, snapshot)
    await asyncio.to_thread(shutil.rmtree, copy)
    return revision, snapshot


def _size_bytes(directory: Path) -> int:
    return sum(path.stat().st_size for path in directory.rglob("*") if path.is_file())


_REFUSAL_MESSAGES = {
    DataState.FRESH: "directory {path} does not contain the data of an etcd member",
    DataState.LOST: "the etcd data is missing from the previously initialized data directory {path}",
    DataState.FORMING: "the etcd member in {path} never finished joining the cluster, so its data may be incomplete",
    DataState.FOREIGN: "directory {path} contains the data of an etcd member that this coordinator did not create",
}
_REFUSAL_HINTS = {
    DataState.FRESH: "pass the data directory of a surviving coordinator with --data-dir, or restore a backup with "
    "`cloudless cluster snapshot restore`",
    DataState.LOST: "run the recovery on a host that still has its etcd data, or restore a backup with `cloudless "
    "cluster snapshot restore`",
    DataState.FORMING: "run the recovery on a host that was a voting etcd member",
    DataState.FOREIGN: "restore the member.json file that belongs to this etcd data directory",
}
