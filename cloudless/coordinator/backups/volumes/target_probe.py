"""Test a backup target by writing, restoring and deleting a small snapshot.

The test uses a repository of its own. That repository also identifies the cluster that owns the target, because only
the recovery key of that cluster opens it.
"""

from __future__ import annotations

import asyncio
import tempfile
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from cloudless.adapters.host.spare_memory import WAITING_PHASE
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
from cloudless.errors import BackupError, CloudlessError, Conflict, RepositoryMissing, TargetFailed, WrongKey
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb

PROBE_PATH = "probe"
NODE_TIMEOUT_S = 45.0
_CONTENT = b"cloudless wrote this file to test the backup target.\n"


@dataclass(slots=True, kw_only=True)
class ProbeResult:
    """`node_errors` has a message for each node that cannot read the target.

    `shares_storage` means that the new address is another name for the previous location, or for a part of it.
    `previous_error` is the reason why the previous address cannot be read.
    """

    node_errors: dict[str, str]
    shares_storage: bool = False
    previous_error: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class TargetProbe:
    """If the target gets a new address, `open_previous` opens a path at its previous address."""

    target: BackupTargetRecord
    credentials: TargetCredentials
    pruning_credentials: TargetCredentials | None
    ring: KeyRing
    agents: BackupAgents
    open_previous: Callable[[str], Repository] | None = None

    async def run(self, node_ids: Sequence[str], now_ms: int, *, must_exist: bool) -> ProbeResult:
        """Raises if this coordinator cannot use the target.

        `must_exist` means that the cluster has backups in this target, so an empty location is a mistake.
        """
        await self._claim(must_exist)
        snapshot_id = await self._write_snapshot(now_ms)
        errors = await asyncio.gather(*(self._restore_on(node_id, snapshot_id) for node_id in node_ids))
        result = ProbeResult(node_errors={node: error for node, error in zip(node_ids, errors, strict=True) if error})
        if self.open_previous is not None:
            await self._search_previous(self.open_previous, snapshot_id, result)
        if self.pruning_credentials or not self.target.append_only:
            await self._delete_snapshot(snapshot_id)
        return result

    async def _search_previous(
        self, open_previous: Callable[[str], Repository], snapshot_id: str, result: ProbeResult
    ) -> None:
        """Look for the test snapshot at the previous address, and in each subdirectory that the new URL could name."""
        try:
            result.shares_storage = await _has_snapshot(open_previous(PROBE_PATH), snapshot_id)
        except RepositoryMissing as error:
            result.previous_error = error.message
        except BackupError as error:
            result.previous_error = error.message
            return
        path = PROBE_PATH
        for name in reversed(self.target.url.split("://")[-1].split("/")[1:]):
            path = f"{name}/{path}"
            with suppress(BackupError):
                result.shares_storage = result.shares_storage or await _has_snapshot(open_previous(path), snapshot_id)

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
        reports: list[pb.AgentBackupProgress] = []
        try:
            async with asyncio.timeout(NODE_TIMEOUT_S):
                await self.agents.verify(node_id, pb.VerifySnapshotRequest(source=source), reports.append)
        except TimeoutError:
            if reports and reports[-1].phase == WAITING_PHASE:
                return f"node {node_id} is short of memory, so its access to the target was not tested"
            return f"node {node_id} did not finish reading from the target within {NODE_TIMEOUT_S:g} seconds"
        except CloudlessError as error:
            return f"node {node_id} cannot read from the target, so the backups of its volumes will fail: {error}"
        return ""

    async def _delete_snapshot(self, snapshot_id: str) -> None:
        try:
            await self._open(credentials=self.pruning_credentials).forget([snapshot_id])
        except BackupError as error:
            raise TargetFailed(
                f"cannot delete a test backup from {self.target.url}: {error.message}",
                hint="provide pruning credentials that can delete data, or declare the target as append-only",
            ) from error


async def _has_snapshot(repository: Repository, snapshot_id: str) -> bool:
    return any(snapshot.id == snapshot_id for snapshot in await repository.list_snapshots([snapshot_id]))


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
