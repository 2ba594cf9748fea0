"""Create cluster backups. Each backup is a snapshot of the local etcd member that is verified and then uploaded to the
backup target.

::

    local etcd snapshot     ──►  revision (etcdutl)  ──►  digest at that revision (from the state replica)
                            ──►  verification: a temporary member restored from the snapshot has the same digest
    other parts (identity)  ──►  manifest  ──►  one encrypted file  ──►  target  ──►  read back  ──►  prune

The digest comes from the state replica's watch, whereas the snapshot comes from etcd's database, so a match is an
independent check. A backup is complete only after it has been read back intact from the target.
`controllers.state_backups` schedules automatic backups.

Each coordinator creates one backup at a time. The next backup removes any files left by an interrupted backup.
"""

from __future__ import annotations

import asyncio
import bisect
import contextlib
import hashlib
import shutil
import tempfile
from collections.abc import AsyncIterator, Callable, Collection, Iterator
from dataclasses import dataclass, replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.etcd.store import EtcdStore
from cloudless.adapters.grpc.channel import INSECURE, Dialer
from cloudless.adapters.state_backups.encryption import normalize_secret
from cloudless.adapters.state_backups.file_format import write_backup
from cloudless.adapters.state_backups.identity_files import collect_parts
from cloudless.adapters.state_backups.storage_targets import BackupTarget, StoredBackup, open_target, read_back
from cloudless.coordinator.backups.state.backup_copies import distribute_backup, download_backup
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.backups.state import (
    STATE,
    BackupMember,
    Manifest,
    Part,
    RetentionPolicy,
    build_name,
    plan_prune,
    settings_of,
    short_cluster_id,
)
from cloudless.core.identity.key_rotation import keys_in_use
from cloudless.core.model import BackupSettings
from cloudless.core.state import Applied
from cloudless.errors import BackupError, CorruptBackup, InvalidSpec, NotFound, TargetFailed, Unavailable, WrongKey
from cloudless.etcd.binary_lookup import EtcdBinary
from cloudless.etcd.etcdutl import find_etcdutl
from cloudless.offline.backup_verification import check_appended_hash, require_free_space, verify_snapshot
from cloudless.offline.etcdutl import read_snapshot_status
from cloudless.ports import Clock
from cloudless.rpc.v1.backup_pb2 import CopyBackupRequest
from cloudless.settings import CoordinatorSettings

WRITE_BYTES = 1 << 20
CATCH_UP_TIMEOUT_S = 30.0
DIGESTS_MAX = 500_000


@dataclass(frozen=True, slots=True)
class BackupParts:
    """The manifest of a backup and the temporary files that contain its parts."""

    manifest: Manifest
    files: dict[str, Path]

    def content(self) -> Iterator[bytes]:
        """Yield the contents of the backup's files in chunks. The files are read in the order in which the backup
        manifest lists them. This performs blocking I/O.
        """
        for part in self.manifest.parts:
            with self.files[part.name].open("rb") as file:
                while chunk := file.read(WRITE_BYTES):
                    yield chunk


@dataclass(frozen=True, slots=True)
class BackupResult:
    """The result of a backup: the file stored in the target and the names of the old backups that were pruned."""

    name: str
    location: str
    size_bytes: int
    manifest: Manifest
    encrypted: bool
    took_ms: int
    pruned: tuple[str, ...]
    copied_to: tuple[str, ...] = ()
    copy_error: str = ""


class BackupCreator:
    """Creates backups from the local etcd member."""

    def __init__(
        self,
        settings: CoordinatorSettings,
        store: EtcdStore,
        replica: Replica,
        members: Members,
        clock: Clock,
        binary: EtcdBinary,
        version: str,
        key_names: Callable[[], Collection[str]] = tuple,
        dialer: Dialer = INSECURE,
    ) -> None:
        """The `key_names` callback returns the names of the cluster keys that are stored on disk."""
        self._key_names = key_names
        self._dialer = dialer
        self._settings = settings
        self._store = store
        self._replica = replica
        self._members = members
        self._clock = clock
        self._binary = binary
        self._version = version
        self._spool = settings.data_dir / "backups"
        self._lock = asyncio.Lock()

    def target(self) -> BackupTarget:
        """Return the backup target from the current backup settings."""
        settings = settings_of(self._replica.machine)
        return open_target(settings.target, self._settings.data_dir)

    async def check(self, settings: BackupSettings) -> None:
        """Raise BackupError if a library or key file that is required for backups is missing."""
        open_target(settings.target, self._settings.data_dir)
        await asyncio.to_thread(self._read_secret, settings)

    async def store(self, settings: BackupSettings) -> BackupResult:
        """Create a backup, upload it to the target and prune old backups.

        Raises BackupError, Unavailable or OSError.
        """
        started_s = self._clock.monotonic_s()
        target = open_target(settings.target, self._settings.data_dir)
        self._require_writable(target)
        secret = await asyncio.to_thread(self._read_secret, settings)
        async with self.collect(prove=settings.verify) as collected:
            manifest = collected.manifest
            name = build_name(manifest.cluster_id, manifest.created_at_ms, manifest.revision)
            path = next(iter(collected.files.values())).with_name(name)
            size_bytes = await asyncio.to_thread(write_backup, path, manifest, collected.content(), secret)
            await asyncio.to_thread(put_and_read_back, target, path, secret)
        copies = await self._distribute(target, name)
        pruned = await self._prune_after(name, settings, target)
        took_ms = round(1000 * (self._clock.monotonic_s() - started_s))
        return BackupResult(name, target.location, size_bytes, manifest, secret is not None, took_ms, pruned, *copies)

    async def store_copy(self, request: CopyBackupRequest) -> None:
        """Download another coordinator's backup to the data directory, and prune the old backups there."""
        view, target = self._replica.machine, open_target("", self._settings.data_dir)
        try:
            async with self._open_spool() as spool_dir:
                await asyncio.to_thread(target.put, await download_backup(view, self._dialer, request, spool_dir))
        except OSError as error:
            raise TargetFailed(f"cannot write to {target.location}: {error.strerror}", hint="check the disk") from error
        await asyncio.to_thread(target.mark, request.name, verified=True)
        await self._prune_after(request.name, settings_of(view), target)

    async def _distribute(self, target: BackupTarget, name: str) -> tuple[tuple[str, ...], str]:
        view = self._replica.machine
        if target.shared:
            return (), ""
        return await distribute_backup(view, self._dialer, self._settings.node_id, Path(target.location, name))

    async def _prune_after(self, name: str, settings: BackupSettings, target: BackupTarget) -> tuple[str, ...]:
        try:
            return await self.prune(settings, target, made=name)
        except (TargetFailed, NotFound) as error:  # e.g. the bucket forbids deletion; the backup itself succeeded
            logger.warning("old backups could not be deleted: {}", error)
            return ()

    def _require_writable(self, target: BackupTarget) -> None:
        cluster = self._replica.machine.cluster
        if target.shared and cluster is not None and cluster.automation_paused:
            raise BackupError(
                f"cannot change the backups in {target.location}, because this cluster was restored and the original "
                "cluster may still use that target",
                hint="run `cloudless cluster resume` if the original cluster is gone, or save the backup to a file",
            )

    async def prune(
        self, settings: BackupSettings, target: BackupTarget, *, made: str = "", dry_run: bool = False
    ) -> tuple[str, ...]:
        """Delete expired backups according to the retention policy, and return their names. Backups of other clusters
        are ignored.

        The backup named `made` was just created and is never deleted, even if other backups appear newer because a
        clock was temporarily ahead.
        """
        if not dry_run:
            self._require_writable(target)
        keep = RetentionPolicy(last=settings.keep_last, daily=settings.keep_daily, weekly=settings.keep_weekly)
        backups = await self._list_cluster_backups(target)
        planned = plan_prune(
            [backup.named for backup in backups], keep, {backup.named.name for backup in backups if backup.verified}
        )
        to_delete = tuple(name for name in planned if name != made)
        for name in () if dry_run else to_delete:
            await asyncio.to_thread(target.delete, name)
        return to_delete

    async def check_newest(self, settings: BackupSettings) -> str:
        """Verify the newest backup by reading it back from the backup target. Return a description of any problem, or
        "" if none is found.
        """
        target = open_target(settings.target, self._settings.data_dir)
        backups = await self._list_cluster_backups(target)
        if not backups:
            return ""
        name = backups[-1].named.name
        secret = await asyncio.to_thread(self._read_secret, settings)
        try:
            await asyncio.to_thread(read_back, target, name, secret)
        except CorruptBackup as error:
            # Report the damage even if the target does not allow the backup to be marked.
            with contextlib.suppress(TargetFailed, NotFound):
                await asyncio.to_thread(target.mark, name, verified=False)
            return f"backup {name} in {target.location} is damaged: {error.message}"
        except (WrongKey, InvalidSpec, NotFound):  # an older key, a newer format, or a concurrent deletion
            return ""
        except TargetFailed as error:
            return f"backup {name} cannot be read back: {error.message}"
        return ""

    async def _list_cluster_backups(self, target: BackupTarget) -> list[StoredBackup]:
        """List this cluster's backups in the backup storage, oldest first. Other clusters may share the storage."""
        cluster = self._replica.machine.cluster
        name = short_cluster_id(cluster.id if cluster else "")
        return [backup for backup in await asyncio.to_thread(target.list) if backup.named.cluster == name]

    @contextlib.asynccontextmanager
    async def collect(self, *, prove: bool) -> AsyncIterator[BackupParts]:
        """Write an etcd snapshot and the other contents of a new backup to temporary files. The files are deleted when
        the block exits.
        """
        async with self._open_spool() as spool_dir:
            yield await self._collect(spool_dir, prove)

    @contextlib.asynccontextmanager
    async def _open_spool(self) -> AsyncIterator[Path]:
        async with self._lock:
            spool_dir = await asyncio.to_thread(self._create_spool_dir)
            try:
                yield spool_dir
            finally:
                await asyncio.shield(asyncio.to_thread(shutil.rmtree, spool_dir, True))

    async def _collect(self, spool_dir: Path, prove: bool) -> BackupParts:
        tool = await asyncio.to_thread(find_etcdutl, self._binary)
        status = self._members.status
        if status is not None:
            require_free_space(spool_dir, (4 if prove else 2) * status.db_size_bytes)
        key_names = self._key_names()
        extra = await asyncio.to_thread(collect_parts, self._settings.identity_dir)
        snapshot = spool_dir / "snapshot"
        created_at_ms = self._clock.wall_ms()
        with DigestRecorder(self._replica) as tape:
            await self._take_snapshot(snapshot)
            sha256 = await asyncio.to_thread(check_appended_hash, snapshot)
            # In an idle store, the last writes may be compacted deletions, so that no key has the newest revision.
            revision = max(tape.start_revision, (await read_snapshot_status(tool, snapshot)).revision)
            await self._replica.wait_for(revision, timeout_s=CATCH_UP_TIMEOUT_S)
            digest = tape.find(revision)
        files = {STATE: snapshot}
        parts = [Part(name=STATE, size_bytes=snapshot.stat().st_size, sha256=sha256)]
        self._require_keys(key_names)
        for name, content in extra.items():
            files[name] = spool_dir / f"part-{len(files)}"
            files[name].touch(mode=0o600)
            files[name].write_bytes(content)
            parts.append(Part(name=name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest()))
        manifest = self._manifest(created_at_ms, revision, digest, tuple(parts))
        if prove:
            await verify_snapshot(snapshot, manifest, self._binary, tool)
            manifest = replace(manifest, proven=True)
        return BackupParts(manifest, files)

    def _require_keys(self, key_names: Collection[str]) -> None:
        """Raise Unavailable if a cluster key that is needed to decrypt the backup's etcd snapshot is missing.

        `key_names` lists the keys that were on disk before the snapshot was taken. A new key is normally distributed
        before it is used, and an old key is retained long afterwards. However, a coordinator that was offline during a
        rotation may have the new state but not yet the new key.
        """
        missing = keys_in_use(self._replica.machine) - {"", *key_names}
        if missing:
            raise Unavailable(
                "this coordinator cannot create a restorable backup, because it does not have cluster key "
                f"{', '.join(sorted(missing))}",
                hint="try again shortly, or use another coordinator",
            )

    async def _take_snapshot(self, path: Path) -> None:
        buffer = bytearray()
        path.touch(mode=0o600)
        with path.open("wb") as file:
            async for chunk in self._store.snapshot():
                buffer += chunk
                if len(buffer) >= WRITE_BYTES:
                    await asyncio.to_thread(file.write, bytes(buffer))
                    buffer.clear()
            await asyncio.to_thread(file.write, bytes(buffer))

    def _manifest(self, created_at_ms: int, revision: int, digest: int, parts: tuple[Part, ...]) -> Manifest:
        cluster, status = self._replica.machine.cluster, self._members.status
        return Manifest(
            cluster_id=cluster.id if cluster else "",
            etcd_cluster_id=f"{status.cluster_id:x}" if status else "",
            revision=revision,
            state_digest=f"{digest:032x}",
            created_at_ms=created_at_ms,
            created_by=self._settings.node_id,
            cloudless_version=self._version,
            etcd_version=str(self._binary.version),
            members=tuple(
                BackupMember(name=member.name, peer_urls=member.peer_urls, learner=member.is_learner)
                for member in self._members.list
            ),
            parts=parts,
        )

    def _create_spool_dir(self) -> Path:
        self._spool.mkdir(mode=0o700, parents=True, exist_ok=True)
        for leftover in self._spool.glob(".spool-*"):  # from a killed process; we hold the data directory lock
            shutil.rmtree(leftover, ignore_errors=True)
        return Path(tempfile.mkdtemp(prefix=".spool-", dir=self._spool))

    def _read_secret(self, settings: BackupSettings) -> bytes | None:
        path = self._settings.backup_key_file
        if path is None:
            if settings.target:  # local backups need no encryption: the same secrets are in the data directory
                raise BackupError(
                    f"backups to {settings.target} must be encrypted, because they contain all of the cluster's "
                    "secrets",
                    hint="set CLOUDLESS_BACKUP_KEY_FILE on every coordinator",
                )
            return None
        try:
            secret = path.read_bytes()
            normalize_secret(secret)
            return secret
        except OSError as error:
            raise BackupError(
                f"the key file {path} cannot be read: {error.strerror}", hint="check CLOUDLESS_BACKUP_KEY_FILE"
            ) from error


def put_and_read_back(target: BackupTarget, path: Path, secret: bytes | None) -> None:
    """Upload a backup file to the target and verify it by reading it back.

    If the uploaded copy is damaged, delete it and raise CorruptBackup.
    """
    target.put(path)
    try:
        read_back(target, path.name, secret)
    except CorruptBackup as error:
        with contextlib.suppress(TargetFailed, NotFound):
            target.delete(path.name)
        raise CorruptBackup(
            f"the uploaded backup in {target.location} failed verification because it is corrupted: {error.message}",
            hint="the storage may be corrupting data; check its disk, or set another target with `cloudless "
            "cluster snapshot schedule --target`",
        ) from error


class DigestRecorder:
    """Records the state digest at every revision while a snapshot is being taken.

    This is necessary because the snapshot's revision is known only afterwards.
    """

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._revisions: list[int] = []
        self._digests: list[int] = []

    def __enter__(self) -> DigestRecorder:
        self._record(None)
        self._stop = self._replica.listen(self._record)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    @property
    def start_revision(self) -> int:
        """The etcd revision at which this recorder started recording checksums of the cluster state. Any snapshot taken
        since then has at least this revision.
        """
        return self._revisions[0]

    def _record(self, applied: Applied | None) -> None:
        if len(self._revisions) < DIGESTS_MAX:
            self._revisions.append(self._replica.machine.revision)
            self._digests.append(self._replica.machine.digest)

    def find(self, revision: int) -> int:
        """Return the checksum of the cluster state at the given etcd revision. The state replica must already have
        reached that revision.

        Raises Unavailable if the digest was not recorded.
        """
        at = bisect.bisect_right(self._revisions, revision) - 1
        if at < 0 or self._revisions[-1] < revision or self._revisions != sorted(self._revisions):
            raise Unavailable(
                f"cannot determine the checksum of the cluster state at revision {revision}, because the coordinator "
                "reloaded the state during the backup",
                hint="try again in a moment",
            )
        return self._digests[at]
