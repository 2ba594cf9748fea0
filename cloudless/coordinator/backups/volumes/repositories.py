"""Open the restic repositories in backup targets, and serialize the operations on each repository.

Coordinators open repositories with the recovery key. An agent receives only the password of a single repository, and
never the pruning credentials.

That password is derived from the recovery key and the repository's path. Admins fetch the recovery key with a read and
confirm its receipt separately, so the key is never part of a stored response.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import partial
from typing import Protocol
from weakref import WeakValueDictionary

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.agents.registry_logins import build_login_message
from cloudless.coordinator.backups.volumes.secrets import decrypt_credentials, decrypt_key_ring, plan_recovery_key
from cloudless.coordinator.identity.certificate_issuer import Issuer
from cloudless.coordinator.identity.secret_encryption import decrypt_value
from cloudless.core.backups.recovery import target_layout as layout
from cloudless.core.backups.volumes.catalog import find_storage_node, format_repository_path, get_target, resolve_policy
from cloudless.core.backups.volumes.commands import advise_original_image, get_command_workload
from cloudless.core.backups.volumes.key_ring import KeyRing
from cloudless.core.backups.volumes.presets import PRESETS
from cloudless.core.backups.volumes.replay_result import REPLAY_ERROR
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.backups.volumes.snapshot_tags import DUMP_METHOD
from cloudless.core.backups.volumes.storage_nodes import format_location
from cloudless.core.backups.volumes.targets import build_access, derive_password
from cloudless.core.backups.wal.batches import index_uploads, list_batches, select_batches
from cloudless.core.backups.wal.streams import to_wal_repository
from cloudless.core.model import BackupPolicy, BackupRepository, BackupTargetRecord, VolumeSnapshot
from cloudless.core.model.storage.wal_archive import DatabaseImage, WalStream
from cloudless.core.plan import Change
from cloudless.core.registry_logins import find_effective_login
from cloudless.core.state import View
from cloudless.core.state.cluster_view import require_supported_agent
from cloudless.core.tasks.registry_digests import inline_digest
from cloudless.core.tasks.task_template import build_task_spec
from cloudless.errors import BackupError, BackupVerificationFailed, Conflict, RepositoryMissing, WrongKey
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1 import agent_pb2, objects_pb2


class NodeStorage(Protocol):
    """Access to the repositories on nodes (`api.backups.volumes.node_storage`). Other locations pass through."""

    def open(self, access: RepositoryAccess) -> AbstractAsyncContextManager[RepositoryAccess]: ...

    def grant(
        self, access: RepositoryAccess, node_id: str, /, *, writable: bool, session_id: str = ""
    ) -> AbstractAsyncContextManager[RepositoryAccess]: ...

    async def start_session(self, access: RepositoryAccess, session_id: str, is_default: bool, /) -> None: ...

    async def remove(self, access: RepositoryAccess) -> None: ...


class Repositories:
    """The repositories of all targets. The controllers of a coordinator share one instance."""

    def __init__(self, view: View, issuer: Issuer, node_storage: NodeStorage) -> None:
        self._view = view
        self._issuer = issuer
        self._node_storage = node_storage
        self._locks: WeakValueDictionary[tuple[str, str], asyncio.Lock] = WeakValueDictionary()

    def lock(self, record: BackupRepository) -> asyncio.Lock:
        """Return the lock that every operation on a volume's repository must hold."""
        return self.lock_path(record.target, format_repository_path(record))

    def lock_path(self, target_name: str, path: str) -> asyncio.Lock:
        return self._locks.setdefault((target_name, path), asyncio.Lock())

    def is_in_use(self, target_name: str) -> bool:
        return any(lock.locked() for (name, _), lock in self._locks.items() if name == target_name)

    def decrypt_keys(self) -> KeyRing:
        return decrypt_key_ring(self._view, self._issuer)

    def plan_first_key(self) -> Change:
        return plan_recovery_key(self._view, self._issuer)

    def open_path(self, target: BackupTargetRecord, path: str, *, generation: int, pruning: bool = False) -> Repository:
        """Return any repository in an external target, such as the repository of the cluster state."""
        ring = self.decrypt_keys()
        access = build_access(target, decrypt_credentials(self._issuer, target, pruning=pruning), path, ring.current)
        return Repository(access, fallback_passwords=ring.list_earlier(generation))

    def open_states(self, target: BackupTargetRecord, generation: int) -> Repository:
        return self.open_path(target, layout.format_state_repository(generation), generation=generation)

    def open_artifacts(self, target: BackupTargetRecord, namespace: str, generation: int) -> Repository:
        return self.open_path(target, layout.format_artifact_repository(namespace, generation), generation=generation)

    async def require_newest(self, target: BackupTargetRecord, generation: int) -> None:
        """Raise BackupError if a state from before a leak was restored. The leaked key would open its backups."""
        try:
            has_successor = await self.open_states(target, generation + 1).exists()
        except BackupError as error:
            has_successor = isinstance(error, WrongKey)
        if has_successor:
            raise BackupError(
                f"the recovery key was replaced after a leak, but the cluster still uses the old key in {target.name}",
                hint="run `cloudless backup key --replace --save-key FILE` with the newest key's file or a new file",
            )

    @asynccontextmanager
    async def open(self, record: BackupRepository, *, pruning: bool = False) -> AsyncIterator[Repository]:
        ring = self.decrypt_keys()
        async with self._node_storage.open(self._build_access(record, ring.current, pruning=pruning)) as opened:
            yield Repository(opened, fallback_passwords=ring.list_earlier(record.generation))

    async def initialize(self, record: BackupRepository) -> None:
        """Create a volume's repository and its two keys, unless they exist."""
        password = derive_password(self.decrypt_keys().current, format_repository_path(record))
        async with self.open(record) as repository:
            await repository.initialize(extra_password=password)

    async def start_session(self, record: BackupRepository, session_id: str, is_default: bool) -> None:
        await self._node_storage.start_session(self._build_access(record, ""), session_id, is_default)

    async def remove_from_node(self, record: BackupRepository) -> None:
        await self._node_storage.remove(self._build_access(record, ""))

    @asynccontextmanager
    async def grant(
        self, record: BackupRepository, node_id: str, *, writable: bool, session_id: str = ""
    ) -> AsyncIterator[pb.RepositoryAccess]:
        """Yield the message with which a node's agent can open a volume's repository."""
        require_supported_agent(self._view, node_id, "create, verify or restore backups")
        access = self._build_access(record, await self._select_agent_password(record))
        async with self._node_storage.grant(access, node_id, writable=writable, session_id=session_id) as granted:
            yield codec.to_message(granted, pb.RepositoryAccess)

    @asynccontextmanager
    async def grant_snapshot(
        self, record: BackupRepository, snapshot: VolumeSnapshot, node_id: str, *, for_check: bool = False
    ) -> AsyncIterator[pb.SnapshotSource]:
        """Yield the message with which a node's agent can restore a backup, and optionally run the check command."""
        policy = resolve_policy(self._view, record.namespace, record.volume)
        source = pb.SnapshotSource(snapshot_id=snapshot.id, namespace=record.namespace, volume_name=record.volume)
        if snapshot.method == DUMP_METHOD:
            source.restore_command.extend(policy.restore_command)
        if source.restore_command or for_check:
            self._add_workload(source, policy)
        elif snapshot.method in PRESETS:
            with suppress(Conflict):  # without a workload, the dump can still be restored as a file
                self._add_workload(source, policy)
        async with self.grant(record, node_id, writable=False) as access:
            source.repository.CopyFrom(access)
            try:
                yield source
            except BackupVerificationFailed as error:
                if source.HasField("spec"):
                    error.hint = self._advise_image(policy, snapshot) or error.hint
                raise

    @asynccontextmanager
    async def grant_wal(
        self, record: BackupRepository, stream: WalStream, node_id: str, from_ms: int, until_ms: int = 0
    ) -> AsyncIterator[pb.ArchivedWal]:
        """Yield the message with which an agent replays a period of a log. An `until_ms` of 0 selects its end."""
        archive, listed = to_wal_repository(record), []
        # The lock waits for a pruning. No pruning starts while a restore or a verification is recorded.
        with suppress(RepositoryMissing):
            async with self.lock(archive), self.open(archive) as repository:
                listed = await repository.list_snapshots()
        batches = select_batches(list_batches(index_uploads(listed), stream), from_ms, until_ms)
        expected_ms = min(until_ms or stream.uploaded_until_ms, stream.uploaded_until_ms)
        if not batches or batches[-1].stream.archived_until_ms < expected_ms:
            raise BackupError(
                f"{REPLAY_ERROR}: the write-ahead log of volume {record.volume} is missing from target {record.target}",
                hint="select an earlier time, or restore a backup without its log (`--id ID`)",
            )
        image, ids = self.grant_image(record.namespace, stream.image), [batch.snapshot.id for batch in batches]
        async with self.grant(archive, node_id, writable=False) as access:
            yield pb.ArchivedWal(repository=access, snapshot_ids=ids, image=image, until_ms=until_ms)

    def grant_image(self, namespace: str, image: DatabaseImage) -> pb.ImageAccess:
        message = codec.to_message(image, objects_pb2.DatabaseImage)
        return pb.ImageAccess(namespace=namespace, image=message, login=self._find_login(namespace, image.reference))

    def _advise_image(self, policy: BackupPolicy, snapshot: VolumeSnapshot) -> str:
        with suppress(Conflict):
            return advise_original_image(build_task_spec(get_command_workload(self._view, policy).spec), snapshot)
        return ""

    def _add_workload(self, source: pb.SnapshotSource, policy: BackupPolicy) -> None:
        spec = inline_digest(build_task_spec(get_command_workload(self._view, policy).spec))
        codec.write_into(spec, source.spec)
        if spec.image and (login := self._find_login(source.namespace, spec.image)) is not None:
            source.login.CopyFrom(login)

    def _find_login(self, namespace: str, image: str) -> agent_pb2.RegistryCredentials.Login | None:
        stored = find_effective_login(self._view, namespace, image)
        if stored is None:
            return None
        return build_login_message(namespace, stored.record.registry, stored, partial(decrypt_value, self._issuer))

    def _build_access(self, record: BackupRepository, password: str, *, pruning: bool = False) -> RepositoryAccess:
        path = format_repository_path(record)
        if (storage := find_storage_node(record)) is not None:
            return RepositoryAccess(location=format_location(storage, path), password=password)
        target = get_target(self._view, record.target)
        return build_access(target, decrypt_credentials(self._issuer, target, pruning=pruning), path, password)

    async def _select_agent_password(self, record: BackupRepository) -> str:
        """A repository may not have received the password of a new recovery key yet."""
        ring, path = self.decrypt_keys(), format_repository_path(record)
        passwords = [derive_password(key, path) for key in (ring.current, *ring.list_earlier(record.generation))]
        if len(passwords) > 1:
            async with self.open(record) as repository:
                for password in passwords:
                    if await repository.accepts(password):
                        return password
        return passwords[0]
