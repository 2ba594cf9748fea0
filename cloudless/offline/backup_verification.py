"""Verify a backup by restoring it into a temporary etcd member and comparing the state digest.

The expected digest comes from a coordinator's in-memory state, which was built from the watch stream and not from the
snapshot. This detects a snapshot that is intact but has the wrong content, which a file hash cannot detect.
"""

from __future__ import annotations

import asyncio
import contextlib
import fcntl
import hashlib
import os
import shutil
import tempfile
import time
from collections.abc import Iterator
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.state_backups.file_format import extract
from cloudless.core import keys
from cloudless.core.backups.state import STATE, Manifest
from cloudless.core.state import fingerprint
from cloudless.core.state.cluster_state_digest import MODULUS
from cloudless.errors import BackupVerificationFailed, CorruptBackup, InsufficientDiskSpace
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.etcdutl import find_etcdutl
from cloudless.offline.etcdutl import NewMember, read_snapshot_status, restore_snapshot
from cloudless.offline.temporary_etcd import NAME, NO_PEER_URL, run_temporary_etcd

_SHA256_BYTES = 32
_PAGE_SIZE = 2_000
_READ_BYTES = 1 << 20
_RESERVED_BYTES = 128 * 1024**2
_ABANDONED_AFTER_S = 60.0
_MEMBER = NewMember(name=NAME, peer_url=NO_PEER_URL, token=NAME)


@dataclass(frozen=True, slots=True)
class StateDigest:
    """The digest and entry count of the whole state at one revision."""

    digest: str
    entries: int


async def verify_backup(path: Path, secret: bytes | None, binary: EtcdBinary) -> Manifest:
    """Verify a backup file's checksums and state digest, and return its manifest.

    Raises CorruptBackup, WrongKey, BackupVerificationFailed, ToolMissing or InsufficientDiskSpace.
    """
    tool = find_etcdutl(binary)
    with temporary_work_dir(path.absolute().parent) as work_dir:
        require_free_space(work_dir, path.stat().st_size)
        manifest, parts = await asyncio.to_thread(extract, path, secret, work_dir)
        await verify_snapshot(parts[STATE], manifest, binary, tool)
        return manifest


@contextlib.contextmanager
def temporary_work_dir(parent: Path) -> Iterator[Path]:
    """Create a temporary directory for backup verification, and yield its path.

    The directory is inside `parent`, or in the system's temporary directory if `parent` is read-only.

    First delete the unlocked directories that killed verifications have left behind.
    """
    for leftover in parent.glob(".proof-*"):
        with contextlib.suppress(OSError), _locked(leftover):
            if time.time() - leftover.stat().st_mtime > _ABANDONED_AFTER_S:
                shutil.rmtree(leftover)
    location = parent if os.access(parent, os.W_OK) else None
    with tempfile.TemporaryDirectory(prefix=".proof-", dir=location) as created, _locked(Path(created)):
        yield Path(created)


@contextlib.contextmanager
def _locked(directory: Path) -> Iterator[None]:
    """Hold an exclusive lock on a directory for the duration of a `with` block.

    The lock is also released if the process exits. Raises OSError if another process holds the lock.
    """
    handle = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        yield
    finally:
        os.close(handle)


async def verify_snapshot(snapshot: Path, manifest: Manifest, binary: EtcdBinary, tool: Path) -> None:
    """Verify an etcd snapshot against the state digest in the backup manifest. The snapshot is restored into a
    temporary etcd member for this check.
    """
    await asyncio.to_thread(check_appended_hash, snapshot)
    require_free_space(snapshot.parent, 2 * snapshot.stat().st_size)
    status = await read_snapshot_status(tool, snapshot)
    if status.revision > manifest.revision:
        raise CorruptBackup(
            f"the etcd data is at revision {status.revision}, but the backup manifest specifies revision "
            f"{manifest.revision}"
        )
    # A lower revision means that the last writes were deletions that have since been compacted. Read the latest state.
    revision = manifest.revision if status.revision == manifest.revision else 0
    etcd_dir = snapshot.with_name(f"{snapshot.name}.member")
    try:
        await restore_snapshot(tool, snapshot, etcd_dir, _MEMBER, bump_revision=False)
        async with run_temporary_etcd(binary, etcd_dir) as store:
            actual = await read_digest(store, revision)
    finally:
        await asyncio.to_thread(shutil.rmtree, etcd_dir, True)
    if actual.digest != manifest.state_digest:
        raise BackupVerificationFailed(
            f"state digest mismatch at revision {manifest.revision}: the backup manifest specifies "
            f"{manifest.state_digest}, but the backup data has digest {actual.digest} ({actual.entries} entries)",
            hint="use another backup, and run `cloudless cluster digest` to check whether all coordinators "
            "have the same cluster state",
        )


async def read_digest(store: EtcdStore, revision: int) -> StateDigest:
    """Compute a hash of the cluster state in etcd at the given revision. Revision 0 means the latest revision."""
    digest = entries = 0
    after, more = "", True
    while more:
        page = await store.read_page(
            keys.PREFIX, start_after=after, revision=revision, limit=_PAGE_SIZE, timeout_s=30.0
        )
        for kv in page.kvs:
            digest = (digest + fingerprint(kv.key, kv.value, kv.create_revision, kv.mod_revision)) % MODULUS
            entries += 1
        more, revision = page.more, page.revision
        after = page.kvs[-1].key if page.kvs else ""
    return StateDigest(f"{digest:032x}", entries)


def check_appended_hash(snapshot: Path) -> str:
    """Verify the SHA-256 checksum at the end of an etcd snapshot. Return the hash of the whole file.

    Raises CorruptBackup.
    """
    remaining = snapshot.stat().st_size - _SHA256_BYTES
    database, whole = hashlib.sha256(), hashlib.sha256()
    with snapshot.open("rb") as file:
        while remaining > 0:
            chunk = file.read(min(remaining, _READ_BYTES))
            if not chunk:
                break
            remaining -= len(chunk)
            database.update(chunk)
            whole.update(chunk)
        appended = file.read()
    whole.update(appended)
    if appended != database.digest():
        raise CorruptBackup("the etcd data failed its checksum verification")
    return whole.hexdigest()


def require_free_space(directory: Path, needed_bytes: int) -> None:
    """Raise InsufficientDiskSpace if writing `needed_bytes` would leave too little free disk space."""
    free_bytes = shutil.disk_usage(directory).free
    if free_bytes < needed_bytes + _RESERVED_BYTES:
        raise InsufficientDiskSpace(
            f"not enough disk space in {directory}: {free_bytes >> 20} MiB are free, "
            f"but {(needed_bytes + _RESERVED_BYTES) >> 20} MiB are needed",
            hint="free up disk space and try again",
        )
