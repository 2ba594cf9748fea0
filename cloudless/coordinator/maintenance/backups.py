"""Make backups: take a snapshot of the own member, prove it, write it where backups go.

::

    snapshot of the own etcd  ──►  revision (etcdutl)  ──►  digest at that revision (own state's memory)
                              ──►  proof: a member made from it, started, gives the same digest
    other parts (identity)    ──►  manifest  ──►  one file, encrypted  ──►  target  ──►  read back  ──►  prune

The digest is remembered by the state machine, which watches; the snapshot comes from etcd's database. That both
agree is the point. A backup counts once it was read back from the target whole. When one is made without being asked
for says `controllers.backups`.

One at a time on each coordinator. What a killed one left behind is cleared away by the next.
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

from cloudless.adapters.backup.container import write_backup
from cloudless.adapters.backup.parts import collect_parts
from cloudless.adapters.backup.sealing import clean_secret
from cloudless.adapters.backup.target import BackupTarget, Kept, open_target, read_back
from cloudless.adapters.etcd.store import EtcdStore
from cloudless.coordinator.membership.members import Members
from cloudless.coordinator.state.replica import Replica
from cloudless.core.backup import (
    STATE,
    BackupMember,
    Keep,
    Manifest,
    Part,
    build_name,
    name_cluster,
    plan_prune,
    settings_of,
)
from cloudless.core.identity.key_rotation import sealing_keys
from cloudless.core.model import BackupSettings
from cloudless.core.state import Applied
from cloudless.errors import BackupError, CorruptBackup, InvalidSpec, NotFound, TargetFailed, Unavailable, WrongKey
from cloudless.offline.etcdutl import read_snapshot_status
from cloudless.offline.proof import check_appended_hash, prove_snapshot, require_room
from cloudless.ports import Clock
from cloudless.settings import CoordinatorSettings
from etcd.find import Found
from etcd.tools import find_etcdutl

WRITE_BYTES = 1 << 20
CATCH_UP_TIMEOUT_S = 30.0
DIGESTS_MAX = 500_000


@dataclass(frozen=True, slots=True)
class Collected:
    """The parts of a backup, lying in files, and what is said of them."""

    manifest: Manifest
    files: dict[str, Path]

    def content(self) -> Iterator[bytes]:
        """Yield the parts' bytes in the manifest's order. Blocks."""
        for part in self.manifest.parts:
            with self.files[part.name].open("rb") as file:
                while piece := file.read(WRITE_BYTES):
                    yield piece


@dataclass(frozen=True, slots=True)
class Made:
    """One backup that was put into the target, and which others were deleted then."""

    name: str
    location: str
    size_bytes: int
    manifest: Manifest
    encrypted: bool
    took_ms: int
    pruned: tuple[str, ...]


class BackupMaker:
    """Makes backups of one coordinator's member."""

    def __init__(
        self,
        settings: CoordinatorSettings,
        store: EtcdStore,
        replica: Replica,
        members: Members,
        clock: Clock,
        binary: Found,
        version: str,
        key_names: Callable[[], Collection[str]] = tuple,
    ) -> None:
        """`key_names` are those of the cluster keys on disk."""
        self._key_names = key_names
        self._settings = settings
        self._store = store
        self._replica = replica
        self._members = members
        self._clock = clock
        self._binary = binary
        self._version = version
        self._spool = settings.data_dir / "backups"
        self._one_at_a_time = asyncio.Lock()

    def target(self) -> BackupTarget:
        """Return where backups go by the settings of now."""
        settings = settings_of(self._replica.machine)
        return open_target(settings.target, self._settings.data_dir)

    async def check(self, settings: BackupSettings) -> None:
        """Raise BackupError if this coordinator lacks what each backup by these settings takes: a library, a key."""
        open_target(settings.target, self._settings.data_dir)
        await asyncio.to_thread(self._read_secret, settings)

    async def store(self, settings: BackupSettings) -> Made:
        """Make a backup, put it into the target and prune there. Raises BackupError, Unavailable, OSError."""
        began_s = self._clock.monotonic_s()
        target = open_target(settings.target, self._settings.data_dir)
        secret = await asyncio.to_thread(self._read_secret, settings)
        async with self.collect(prove=settings.verify) as collected:
            manifest = collected.manifest
            name = build_name(manifest.cluster_id, manifest.created_at_ms, manifest.revision)
            path = next(iter(collected.files.values())).with_name(name)
            size_bytes = await asyncio.to_thread(write_backup, path, manifest, collected.content(), secret)
            await asyncio.to_thread(put_and_read_back, target, path, secret)
        try:
            pruned = await self.prune(settings, target, made=name)
        except TargetFailed as error:  # such as a bucket that lets nobody delete: the backup is there
            logger.warning("old backups could not be deleted: {}", error)
            pruned = ()
        took_ms = round(1000 * (self._clock.monotonic_s() - began_s))
        return Made(name, target.location, size_bytes, manifest, secret is not None, took_ms, pruned)

    async def prune(
        self, settings: BackupSettings, target: BackupTarget, *, made: str = "", dry_run: bool = False
    ) -> tuple[str, ...]:
        """Delete what the keep numbers do not keep of this cluster's backups; return the names.

        The one `made` just now stays, though a clock that was ahead for a while has left others that seem newer.
        """
        keep = Keep(last=settings.keep_last, daily=settings.keep_daily, weekly=settings.keep_weekly)
        own = await self._own(target)
        planned = plan_prune([kept.named for kept in own], keep, {kept.named.name for kept in own if kept.verified})
        doomed = tuple(name for name in planned if name != made)
        for name in () if dry_run else doomed:
            await asyncio.to_thread(target.delete, name)
        return doomed

    async def check_newest(self, settings: BackupSettings) -> str:
        """Read the newest backup back from where it lies; return what is wrong with it, "" if nothing is known."""
        target = open_target(settings.target, self._settings.data_dir)
        own = await self._own(target)
        if not own:
            return ""
        name = own[-1].named.name
        secret = await asyncio.to_thread(self._read_secret, settings)
        try:
            await asyncio.to_thread(read_back, target, name, secret)
        except CorruptBackup as error:
            with contextlib.suppress(
                TargetFailed, NotFound
            ):  # of a bucket that lets nobody delete it is told all the same
                await asyncio.to_thread(target.mark, name, verified=False)
            return f"{name} in {target.location} was found damaged: {error.message}"
        except (WrongKey, InvalidSpec, NotFound):  # of an earlier key or a newer version, or deleted meanwhile
            return ""
        except TargetFailed as error:
            return f"{name} cannot be read back: {error.message}"
        return ""

    async def _own(self, target: BackupTarget) -> list[Kept]:
        """Return this cluster's backups in the target, oldest first: others may keep theirs there too."""
        cluster = self._replica.machine.cluster
        name = name_cluster(cluster.id if cluster else "")
        return [kept for kept in await asyncio.to_thread(target.list) if kept.named.cluster == name]

    @contextlib.asynccontextmanager
    async def collect(self, *, prove: bool) -> AsyncIterator[Collected]:
        """Yield all parts of a backup of now; their files are gone when the block is left."""
        async with self._one_at_a_time:
            place = await asyncio.to_thread(self._new_place)
            try:
                yield await self._collect(place, prove)
            finally:
                await asyncio.shield(asyncio.to_thread(shutil.rmtree, place, True))

    async def _collect(self, place: Path, prove: bool) -> Collected:
        tool = await asyncio.to_thread(find_etcdutl, self._binary)
        status = self._members.status
        if status is not None:
            require_room(place, (4 if prove else 2) * status.db_size_bytes)
        held = self._key_names()
        extra = await asyncio.to_thread(collect_parts, self._settings.identity_dir)
        snapshot = place / "snapshot"
        created_at_ms = self._clock.wall_ms()
        with DigestTape(self._replica) as tape:
            await self._take_snapshot(snapshot)
            sha256 = await asyncio.to_thread(check_appended_hash, snapshot)
            # An idle store's last writes may be deletions that were compacted: then no key bears the newest revision.
            revision = max(tape.begins_at, (await read_snapshot_status(tool, snapshot)).revision)
            await self._replica.wait_for(revision, timeout_s=CATCH_UP_TIMEOUT_S)
            digest = tape.find(revision)
        files = {STATE: snapshot}
        parts = [Part(name=STATE, size_bytes=snapshot.stat().st_size, sha256=sha256)]
        self._require_keys(held)
        for name, content in extra.items():
            files[name] = place / f"part-{len(files)}"
            files[name].touch(mode=0o600)
            files[name].write_bytes(content)
            parts.append(Part(name=name, size_bytes=len(content), sha256=hashlib.sha256(content).hexdigest()))
        manifest = self._manifest(created_at_ms, revision, digest, tuple(parts))
        if prove:
            await prove_snapshot(snapshot, manifest, self._binary, tool)
            manifest = replace(manifest, proven=True)
        return Collected(manifest, files)

    def _require_keys(self, held: Collection[str]) -> None:
        """Raise Unavailable unless the cluster keys held before the snapshot was taken open all that is sealed in it.

        A new key is held before anything is sealed with it, and an old one for long after; but who was away while it
        was replaced may have the state and not the key yet.
        """
        missing = sealing_keys(self._replica.machine) - {"", *held}
        if missing:
            raise Unavailable(
                f"a backup made here could not be used: it lacks the cluster key {', '.join(sorted(missing))}",
                hint="this coordinator asks the others for it: try again in a moment, or ask another one",
            )

    async def _take_snapshot(self, path: Path) -> None:
        waiting = bytearray()
        path.touch(mode=0o600)
        with path.open("wb") as file:
            async for piece in self._store.snapshot():
                waiting += piece
                if len(waiting) >= WRITE_BYTES:
                    await asyncio.to_thread(file.write, bytes(waiting))
                    waiting.clear()
            await asyncio.to_thread(file.write, bytes(waiting))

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

    def _new_place(self) -> Path:
        self._spool.mkdir(mode=0o700, parents=True, exist_ok=True)
        for left in self._spool.glob(".spool-*"):  # of one that was killed: the data directory is locked by us
            shutil.rmtree(left, ignore_errors=True)
        return Path(tempfile.mkdtemp(prefix=".spool-", dir=self._spool))

    def _read_secret(self, settings: BackupSettings) -> bytes | None:
        path = self._settings.backup_key_file
        if path is None:
            if settings.target:  # in our own data directory the same secrets lie beside it
                raise BackupError(
                    f"what leaves this host for {settings.target} is encrypted: it holds every secret of the cluster",
                    hint="set CLOUDLESS_BACKUP_KEY_FILE on every coordinator",
                )
            return None
        try:
            secret = path.read_bytes()
            clean_secret(secret)
            return secret
        except OSError as error:
            raise BackupError(
                f"the key file {path} cannot be read: {error.strerror}", hint="see CLOUDLESS_BACKUP_KEY_FILE"
            ) from error


def put_and_read_back(target: BackupTarget, path: Path, secret: bytes | None) -> None:
    """Put a file into the target and read it back from there. Raises CorruptBackup, and then it is gone again."""
    target.put(path)
    try:
        read_back(target, path.name, secret)
    except CorruptBackup as error:
        with contextlib.suppress(TargetFailed, NotFound):
            target.delete(path.name)
        raise CorruptBackup(
            f"what was put into {target.location} came back damaged: {error.message}",
            hint="the storage does not keep what it is sent: check its disk, or set another target with "
            "`cloudless cluster snapshot schedule --target`",
        ) from error


class DigestTape:
    """Remembers the state's digest at every revision while a snapshot is taken, whose revision is known only later."""

    def __init__(self, replica: Replica) -> None:
        self._replica = replica
        self._revisions: list[int] = []
        self._digests: list[int] = []

    def __enter__(self) -> DigestTape:
        self._note(None)
        self._stop = self._replica.listen(self._note)
        return self

    def __exit__(self, *_: object) -> None:
        self._stop()

    @property
    def begins_at(self) -> int:
        """The revision that every snapshot taken since then has at least."""
        return self._revisions[0]

    def _note(self, applied: Applied | None) -> None:
        if len(self._revisions) < DIGESTS_MAX:
            self._revisions.append(self._replica.machine.revision)
            self._digests.append(self._replica.machine.digest)

    def find(self, revision: int) -> int:
        """Return the digest at `revision`, which the state has reached. Raises Unavailable if it is not known."""
        at = bisect.bisect_right(self._revisions, revision) - 1
        if at < 0 or self._revisions[-1] < revision or self._revisions != sorted(self._revisions):
            raise Unavailable(
                f"the state's digest at revision {revision} is not known: it was read afresh meanwhile",
                hint="try again in a moment",
            )
        return self._digests[at]
