"""Test a backup target by writing, restoring and deleting a small snapshot.

The test uses a repository of its own. That repository also identifies the cluster that owns the target, because only
the recovery key of that cluster opens it.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.restic.repository import Repository
from cloudless.coordinator.backups.volumes.agent_calls import BackupAgents
from cloudless.core.backups.volumes.key_ring import KeyRing
from cloudless.core.backups.volumes.snapshot_tags import SnapshotTags, format_tags
from cloudless.core.backups.volumes.targets import (
    MARKER_FILE,
    TargetCredentials,
    build_access,
    derive_password,
    is_directory,
)
from cloudless.core.model import BackupTargetRecord
from cloudless.errors import BackupError, CloudlessError, Conflict, TargetFailed, WrongKey
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb

PROBE_PATH = "probe"
NODE_TIMEOUT_S = 45.0
_CONTENT = b"cloudless wrote this file to test the backup target.\n"


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetProbe:
    target: BackupTargetRecord
    credentials: TargetCredentials
    pruning_credentials: TargetCredentials | None
    ring: KeyRing
    agents: BackupAgents

    async def run(self, node_ids: Sequence[str], now_ms: int, *, must_exist: bool) -> list[str]:
        """Return a warning for each node that cannot read the target. Raises if this coordinator cannot use it.

        `must_exist` means that the cluster has backups in this target, so an empty location is a mistake.
        """
        await self._claim(must_exist)
        snapshot_id = await self._write_snapshot(now_ms)
        warnings = await asyncio.gather(*(self._restore_on(node_id, snapshot_id) for node_id in node_ids))
        if self.pruning_credentials or not self.target.append_only:
            await self._delete_snapshot(snapshot_id)
        return list(filter(None, warnings))

    def _open(self, path: str = PROBE_PATH, credentials: TargetCredentials | None = None) -> Repository:
        access = build_access(self.target, credentials or self.credentials, path, self.ring.current)
        return Repository(access, fallback_passwords=self.ring.list_earlier(0))

    async def _claim(self, must_exist: bool) -> None:
        if is_directory(self.target.url):
            await asyncio.to_thread(_create_marker, Path(self.target.url), must_exist)
        try:
            exists = await self._open("cluster").exists() or (must_exist and await self._open().exists())
            if must_exist and not exists:
                raise Conflict(
                    f"{self.target.url} does not contain the existing backups of target {self.target.name}",
                    hint="copy the target's files there first, or add the location under another name",
                )
            await self._open().initialize(extra_password=derive_password(self.ring.current, PROBE_PATH))
        except WrongKey as error:
            raise Conflict(
                f"{self.target.url} contains the backups of another cluster",
                hint="use another prefix or directory; to recover that cluster, see `cloudless node add --help`",
            ) from error

    async def _write_snapshot(self, now_ms: int) -> str:
        tags = SnapshotTags(
            volume_name="probe.data",
            run_id=PROBE_PATH,
            method=PROBE_PATH,
            captured_at_ms=now_ms,
            file_count=1,
            size_bytes=len(_CONTENT),
        )
        with tempfile.TemporaryDirectory(prefix="cloudless-probe-") as directory:
            volume = Path(directory, "volume")
            volume.mkdir()
            (volume / "probe").write_bytes(_CONTENT)
            return (await self._open().back_up(volume, format_tags(tags))).id

    async def _restore_on(self, node_id: str, snapshot_id: str) -> str:
        access = build_access(self.target, self.credentials, PROBE_PATH, derive_password(self.ring.current, PROBE_PATH))
        source = pb.SnapshotSource(repository=codec.to_message(access, pb.RepositoryAccess), snapshot_id=snapshot_id)
        try:
            async with asyncio.timeout(NODE_TIMEOUT_S):
                await self.agents.verify(node_id, pb.VerifySnapshotRequest(source=source), lambda _: None)
        except TimeoutError:
            return f"node {node_id} did not finish reading from the target within {NODE_TIMEOUT_S:g} seconds"
        except CloudlessError as error:
            return f"node {node_id} cannot read from the target, so the backups of its volumes will fail: {error}"
        return ""

    async def _delete_snapshot(self, snapshot_id: str) -> None:
        try:
            await self._open(credentials=self.pruning_credentials).forget([snapshot_id])
        except BackupError as error:
            raise TargetFailed(
                f"cannot delete a test snapshot from {self.target.url}: {error.message}",
                hint="provide pruning credentials that can delete data, or declare the target as append-only",
            ) from error


def _create_marker(directory: Path, must_exist: bool) -> None:
    """The copy of a bucket has no marker yet. An empty mount point must not get one in place of existing backups."""
    try:
        if must_exist and not (directory / PROBE_PATH / "config").exists():
            return
        if not (directory / MARKER_FILE).exists():
            (directory / MARKER_FILE).touch()
    except OSError as error:
        is_missing = isinstance(error, FileNotFoundError)
        fix = "create the directory on the server" if is_missing else "make the directory writable for the coordinator"
        raise TargetFailed(
            f"the coordinator cannot write to the directory {directory}: {error.strerror}",
            hint=f"{fix}; with several servers, all of them must mount the same storage at this path",
        ) from error
