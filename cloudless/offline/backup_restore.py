"""Restore a backup to bootstrap the first coordinator of a new cluster.

The result is a single-member cluster with the backup's state, which the other hosts join as usual. The cluster ID and
the member ID are new, so members of the old cluster cannot be mistaken for members of the new cluster. Revisions start
far above the old revisions, so all coordinators, agents and watchers reload the state, and no term is reused. Running
tasks continue, because their agents find their assignments in the restored state. The state of an old release is
raised to the oldest supported feature level before any other rewrite.

The restore fails without changing anything if the file is corrupt or truncated, the key is wrong, or the directory is
not empty.
"""

from __future__ import annotations

import asyncio
import shutil
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.etcd_process.datadir import DataDir
from cloudless.adapters.pki.cluster_key_store import Vault
from cloudless.adapters.state_backups.file_format import extract, read_header
from cloudless.adapters.state_backups.identity_files import install_part
from cloudless.core.backups.state import STATE, Manifest
from cloudless.errors import DataDirInUse
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.etcdutl import find_etcdutl
from cloudless.etcd.upgrade_paths import check_snapshot
from cloudless.etcd.version_policy import Version
from cloudless.offline.backup_verification import require_free_space, verify_snapshot
from cloudless.offline.drill_authorities import replace_authorities
from cloudless.offline.etcdutl import REVISION_BUMP
from cloudless.offline.member_rebuild import (
    EditState,
    RebuildPlan,
    build_member,
    find_ready,
    finish,
    new_token,
    rebuild_dir,
    reset_rebuild_dir,
    resume_dns_updates,
)
from cloudless.offline.record_rewrite import raise_feature_level
from cloudless.ports import Store

# The entries that may exist in a data directory in which no coordinator has run yet.
IDENTITY_DIR = "identity"
_ALLOWED_ENTRIES = frozenset({"lock", "backups", "rebuilding", "lost+found", IDENTITY_DIR})


@dataclass(frozen=True, slots=True)
class RestoreResult:
    """The result of a restore.

    `revision_from` is the first revision of the new cluster. `parts` lists the restored parts other than the state.
    """

    manifest: Manifest
    revision_from: int
    parts: tuple[str, ...]


@dataclass(frozen=True, slots=True, kw_only=True)
class RestoreTarget:
    """The data directory, node ID and peer URL of the coordinator that a backup is restored to.

    `identity_dir` is the directory for its keys and certificates. If it is None, they are stored in the data directory.
    With `new_authorities`, the coordinator gets new CAs instead of those in the backup. With `resumes_dns`, it updates
    DNS records without waiting for `cluster resume`.
    """

    data_dir: Path
    node_id: str
    peer_url: str
    identity_dir: Path | None = None
    new_authorities: bool = False
    resumes_dns: bool = False


async def restore_backup(
    path: Path,
    secret: bytes | None,
    target: RestoreTarget,
    binary: EtcdBinary,
    *,
    prove: bool = True,
    detach: EditState | None = None,
) -> RestoreResult:
    """Restore a backup file into a coordinator's data directory.

    `detach` removes the original hosts from the state. The new cluster then does not supersede the original cluster.
    Raises CorruptBackup, WrongKey, BackupVerificationFailed, DataDirInUse, DataDirLocked, ToolMissing or
    InsufficientDiskSpace.
    """
    with path.open("rb") as file:
        manifest = read_header(file).manifest
    check_snapshot(binary.version, Version.parse(manifest.etcd_version))
    tool = find_etcdutl(binary)
    datadir = DataDir(target.data_dir)
    datadir.lock()
    try:
        _require_empty(datadir)
        work_dir = reset_rebuild_dir(datadir)
        try:
            size_bytes = sum(part.size_bytes for part in manifest.parts)
            require_free_space(work_dir, (3 if prove else 2) * size_bytes)
            return await _restore(path, secret, target, binary, tool, prove, detach)
        except BaseException:
            if find_ready(datadir) is None:
                shutil.rmtree(work_dir, ignore_errors=True)
            raise
    finally:
        datadir.unlock()


async def _restore(
    path: Path,
    secret: bytes | None,
    target: RestoreTarget,
    binary: EtcdBinary,
    tool: Path,
    prove: bool,
    detach: EditState | None,
) -> RestoreResult:
    datadir = DataDir(target.data_dir)
    parts_dir = rebuild_dir(datadir) / "parts"
    parts_dir.mkdir(mode=0o700)
    manifest, parts = await asyncio.to_thread(extract, path, secret, parts_dir)
    if prove:
        await verify_snapshot(parts[STATE], manifest, binary, tool)
    rebuilt = RebuildPlan(
        node_id=target.node_id,
        peer_url=target.peer_url,
        token=new_token(),
        etcd_version=str(binary.version),
        supersedes=(manifest.etcd_cluster_id,) if manifest.etcd_cluster_id and detach is None else (),
    )
    identity_dir, staging_dir = target.identity_dir or datadir.path / IDENTITY_DIR, parts_dir / "original-keys"
    # Install the other parts first, so that a failure cannot leave a member that starts without them.
    for name, content in parts.items():
        if name != STATE:
            install_part(staging_dir if target.new_authorities else identity_dir, name, content.read_bytes())

    async def edit_state(store: Store) -> None:
        await raise_feature_level(store)
        if detach is not None:
            await detach(store)
        if target.resumes_dns:
            await resume_dns_updates(store)
        if target.new_authorities and (original := Vault(staging_dir).load()):
            await replace_authorities(store, original, Vault(identity_dir))

    await build_member(datadir, parts[STATE], rebuilt, binary, tool, edit_state)
    finish(datadir, rebuilt)
    return RestoreResult(manifest, manifest.revision + REVISION_BUMP, tuple(name for name in parts if name != STATE))


def _require_empty(datadir: DataDir) -> None:
    ready = find_ready(datadir)
    if ready is not None:
        finish(datadir, ready)
        raise DataDirInUse(
            f"found an interrupted restore in directory {datadir.path} and completed it",
            hint="start the coordinator, or use an empty directory to restore a different backup",
        )
    entries = sorted(entry.name for entry in datadir.path.iterdir() if entry.name not in _ALLOWED_ENTRIES)
    if entries:
        raise DataDirInUse(
            f"data directory {datadir.path} is not empty (found: "
            f"{', '.join(entries[:5])}{' …' if len(entries) > 5 else ''})",
            hint="restore into an empty directory; move the existing files elsewhere instead of deleting them",
        )
