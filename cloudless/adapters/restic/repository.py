"""The operations on one restic repository.

Every method raises a BackupError on failure, and stops restic if it is canceled. Reads take no lock, so they also work
on a target that is full, read-only or locked. Each restic command spends about a second on deriving the key.
"""

from __future__ import annotations

import re
import tempfile
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

from cloudless.adapters.restic.environment import open_memory_file
from cloudless.adapters.restic.failures import CORRUPT, FIRST_SIGNAL_EXIT_CODE, NOT_REMOVED, build_error, find_cause
from cloudless.adapters.restic.output import JsonOutput, OnProgress, RepairPreview, build_snapshot
from cloudless.adapters.restic.process import Command, Outcome, run_restic
from cloudless.core.volume_backups.repository_access import RepositoryAccess
from cloudless.core.volume_backups.snapshot_tags import Snapshot
from cloudless.errors import BackupError, NotFound, RepositoryMissing, TargetFull, WrongKey

SNAPSHOT_HOST = "cloudless"
REPAIR_BATCH_SIZE = 4
"""The number of packs that one command repairs. restic saves a local copy of each pack."""
_LOCKED_EXIT_CODE = 11
_QUERIES = ("cat", "init", "key", "snapshots", "unlock")


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeouts:
    """How long a query or a transfer may make no progress, and how long a command waits for a lock."""

    query_s: float = 30.0
    transfer_s: float = 120.0
    lock_s: float = 10.0


class Repository:
    """A restic repository. `work_dir` replaces the system's temporary directory, and needs about 200 MB."""

    def __init__(
        self, access: RepositoryAccess, *, work_dir: Path | None = None, timeouts: Timeouts | None = None
    ) -> None:
        self._access = access
        self._work_dir = work_dir
        self._timeouts = timeouts or Timeouts()

    async def exists(self) -> bool:
        """Return whether the repository exists. Raises WrongKey if the password does not open it."""
        try:
            await self._run("cat", "config", "--no-lock")
        except RepositoryMissing:
            return False
        return True

    async def initialize(self, extra_password: str = "") -> None:
        """Create the repository, and add `extra_password` as a second key. This operation is idempotent."""
        existed = await self.exists()
        if not existed:
            await self._run("init", "--repository-version=2")
        if extra_password and not (existed and await self._accepts(extra_password)):
            with open_memory_file(extra_password) as path:
                await self._run("key", "add", f"--host={SNAPSHOT_HOST}", f"--new-password-file={path}")

    async def list_snapshots(self) -> list[Snapshot]:
        """Return all snapshots whose own file is intact, oldest first."""
        return await self._read_snapshots()

    async def get_snapshot(self, snapshot_id: str) -> Snapshot:
        """Return one snapshot. Raises NotFound."""
        if snapshots := await self._read_snapshots(_require_id(snapshot_id)):
            return snapshots[0]
        raise NotFound(
            f"the repository {self._access.location} has no snapshot {snapshot_id[:8]}",
            hint="run `cloudless backup list` to see the available backups",
        )

    async def back_up(
        self, path: Path, tags: Sequence[str] = (), time_ms: int = 0, on_progress: OnProgress | None = None
    ) -> Snapshot:
        """Save a file or directory as `/<name>` in a new snapshot.

        Every file is read, because a write through mmap can leave its timestamps unchanged. Only new data is uploaded.
        """
        time_ms = time_ms or time.time_ns() // 1_000_000
        timestamp = f"{datetime.fromtimestamp(time_ms / 1000, UTC):%Y-%m-%d %H:%M:%S.%f}"
        options = ["--json", "--force", "--no-scan", f"--host={SNAPSHOT_HOST}", f"--time={timestamp}"]
        options += [f"--tag={tag}" for tag in tags]
        output = JsonOutput(on_progress)
        outcome = await self._attempt("backup", *options, "--", path.name, cwd=path.parent, on_output=output.read)
        snapshot_id = output.summary.get("snapshot_id")
        if snapshot_id and outcome.exit_code == 0:
            return build_snapshot(snapshot_id, time_ms, tuple(tags), output.summary)
        if snapshot_id:
            with suppress(BackupError):  # an append-only target keeps the incomplete snapshot
                await self.forget([snapshot_id])
        raise self._build_error(outcome)

    async def restore(self, snapshot_id: str, directory: Path, on_progress: OnProgress | None = None) -> None:
        """Restore a snapshot as `directory/<name>`, and verify the hash of all data. The files are not synced to disk.

        Only root can restore the owners of files. SELinux labels are specific to a host, and are not restored.
        """
        options = ["--json", "--no-lock", "--sparse", "--exclude-xattr=security.selinux"]
        target = f"--target={directory.absolute()}"
        await self._run("restore", *options, target, _require_id(snapshot_id), on_output=JsonOutput(on_progress).read)

    async def forget(self, snapshot_ids: Iterable[str], prune: bool = False) -> None:
        """Remove snapshots. A snapshot that no longer exists is ignored."""
        if ids := sorted(map(_require_id, snapshot_ids)):
            await self._remove("forget", *ids)
        if prune:  # `forget --prune` would also delete the data of a snapshot that it failed to remove
            await self.prune()

    async def prune(self) -> None:
        """Delete the data that no snapshot uses. Raises CorruptBackup while a snapshot refers to lost data."""
        try:
            await self._remove("prune")
        except TargetFull:  # Repacking writes new packs before it deletes anything.
            await self._remove("prune", "--max-repack-size=0")

    async def is_intact(self) -> bool:
        """Read the whole repository without repairing it, and return whether it is free of damage."""
        return not (await self._check()).get("num_errors")

    async def repair(self) -> frozenset[str]:
        """Read the whole repository, discard damaged data, and return the IDs of the snapshots that have lost data.

        Without a repair, later backups would refer to the damaged data instead of uploading it again. Snapshots are
        never rewritten, so a damaged snapshot cannot be mistaken for a complete one.
        """
        report = await self._check()
        if not report.get("num_errors"):
            return frozenset()
        if report.get("suggest_repair_index"):  # the check ends early if the index is damaged
            await self._remove("repair", "index")
            report = await self._check()
        await self._repair_packs(report.get("broken_packs") or [])
        await self._remove("repair", "index")  # removes the entries of missing packs
        preview = RepairPreview()
        await self._run("repair", "snapshots", "--dry-run", "--no-lock", on_output=preview.read)
        prefixes = tuple(preview.damaged_ids)
        return frozenset(snapshot.id for snapshot in await self.list_snapshots() if snapshot.id.startswith(prefixes))

    async def _check(self) -> dict[str, Any]:
        output = JsonOutput()
        outcome = await self._attempt("check", "--json", "--read-data", on_output=output.read)
        found_damage = output.summary.get("num_errors") and find_cause(outcome.messages)[0] is CORRUPT
        if outcome.exit_code and not found_damage:
            raise self._build_error(outcome)
        return output.summary

    async def _repair_packs(self, pack_ids: list[str]) -> None:
        for start in range(0, len(pack_ids), REPAIR_BATCH_SIZE):
            with tempfile.TemporaryDirectory(prefix="cloudless-restic-", dir=self._work_dir) as copies:
                await self._remove("repair", "packs", *pack_ids[start : start + REPAIR_BATCH_SIZE], cwd=Path(copies))

    async def _accepts(self, password: str) -> bool:
        access = replace(self._access, password=password)
        try:
            return await Repository(access, work_dir=self._work_dir, timeouts=self._timeouts).exists()
        except WrongKey:
            return False

    async def _read_snapshots(self, *snapshot_ids: str) -> list[Snapshot]:
        output = JsonOutput()
        outcome = await self._attempt("snapshots", "--json", "--no-lock", *snapshot_ids, on_output=output.read)
        if outcome.exit_code or output.snapshots is None:
            raise self._build_error(outcome)
        # restic skips a snapshot that it cannot download, and still exits with code 0.
        for message in outcome.messages:
            is_skipped = message.startswith(("Ignoring ", "could not load snapshots"))
            is_gone = re.search("no such file|not exist|no matching ID", message)
            if is_skipped and not is_gone and (snapshot_ids or find_cause([message])[0] is not CORRUPT):
                raise self._build_error(outcome)
        return output.snapshots

    async def _remove(self, *arguments: str, cwd: Path | None = None) -> None:
        """Run a command that deletes files. restic can exit with code 0 even if the target rejects the deletion."""
        outcome = await self._attempt(*arguments, cwd=cwd)
        for message in outcome.messages:
            if re.match(r"Remove\(<(?!lock).*\) failed|unable to remove", message):
                raise NOT_REMOVED.build_error(self._access.location, message)
        if outcome.exit_code:
            raise self._build_error(outcome)

    async def _run(self, *arguments: str, on_output: Callable[[str], None] | None = None) -> None:
        outcome = await self._attempt(*arguments, on_output=on_output)
        if outcome.exit_code:
            raise self._build_error(outcome)

    async def _attempt(
        self, *arguments: str, cwd: Path | None = None, on_output: Callable[[str], None] | None = None
    ) -> Outcome:
        """Run a command. If the repository is locked, remove the stale locks and run the command again."""
        timeout_s = self._timeouts.query_s if arguments[0] in _QUERIES else self._timeouts.transfer_s
        command = Command(
            arguments=arguments, stall_timeout_s=timeout_s, cwd=cwd, work_dir=self._work_dir, on_output=on_output
        )
        outcome = await run_restic(self._access, command)
        if outcome.exit_code == _LOCKED_EXIT_CODE:
            await self._run("unlock")
            waiting = replace(command, arguments=(f"--retry-lock={self._timeouts.lock_s:g}s", *arguments))
            outcome = await run_restic(self._access, waiting)
        if outcome.exit_code >= FIRST_SIGNAL_EXIT_CODE and not {"--no-lock", "unlock"} & set(arguments):
            with suppress(BackupError):  # other hosts would have to wait 30 minutes for the killed process's lock
                await self._run("unlock")
        return outcome

    def _build_error(self, outcome: Outcome) -> BackupError:
        return build_error(self._access.location, outcome.exit_code, outcome.messages)


def _require_id(snapshot_id: str) -> str:
    if not re.fullmatch(r"[0-9a-f]{8,64}", snapshot_id):
        raise NotFound(f"{snapshot_id!r} is not the ID of a snapshot")
    return snapshot_id
