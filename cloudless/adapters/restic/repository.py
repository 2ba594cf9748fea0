"""The operations on one restic repository.

Every method raises a BackupError on failure, and stops restic if it is canceled. Reads take no lock, so they also work
on a target that is full, read-only or locked. Each restic command spends about a second on deriving the key.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from contextlib import nullcontext, suppress
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

from cloudless.adapters.restic.checker import Checker, CheckResult
from cloudless.adapters.restic.environment import open_memory_file
from cloudless.adapters.restic.evidence import NOT_FOUND
from cloudless.adapters.restic.failures import (
    FIRST_SIGNAL_EXIT_CODE,
    NOT_REMOVED,
    build_error,
    build_inconclusive_error,
)
from cloudless.adapters.restic.output import JsonOutput, OnProgress, SnapshotListing, build_snapshot
from cloudless.adapters.restic.process import Command, Outcome, run_restic
from cloudless.adapters.restic.query_slots import get_query_slots
from cloudless.adapters.restic.source_races import SourceRaces
from cloudless.core.backups.volumes.repository_access import RepositoryAccess
from cloudless.core.backups.volumes.snapshot_tags import ResticSnapshot
from cloudless.errors import BackupError, NotFound, RepositoryMissing, TargetFull, WrongKey

SNAPSHOT_HOST = "cloudless"
_LOCKED_EXIT_CODE = 11
_WRONG_PASSWORD_EXIT_CODE = 12
_IDS_PER_COMMAND = 5000
"""The length of a command line is limited."""
_QUERIES = ("cat", "init", "key", "snapshots", "unlock")


@dataclass(frozen=True, slots=True, kw_only=True)
class Timeouts:
    """How long a query or a transfer may make no progress, and how long a command waits for a lock."""

    query_s: float = 30.0
    transfer_s: float = 120.0
    lock_s: float = 10.0


class Repository:
    """A restic repository. `work_dir` replaces the system's temporary directory, and needs about 200 MB.

    The `fallback_passwords` are tried in order if the repository rejects the password in `access`.
    """

    def __init__(
        self,
        access: RepositoryAccess,
        *,
        work_dir: Path | None = None,
        timeouts: Timeouts | None = None,
        fallback_passwords: Sequence[str] = (),
    ) -> None:
        self._fallback_passwords = tuple(fallback_passwords)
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
        if extra_password and not (existed and await self.accepts(extra_password)):
            await self.add_key(extra_password)

    async def accepts(self, password: str) -> bool:
        try:
            return await self._reopen(password).exists()
        except WrongKey:
            return False

    async def add_key(self, password: str) -> None:
        with open_memory_file(password) as path:
            await self._run("key", "add", f"--host={SNAPSHOT_HOST}", f"--new-password-file={path}")

    async def remove_keys(self, password: str) -> None:
        """Remove the keys that `password` opens. This fails unless the password in `access` opens another key."""
        removed_ids: set[str] = set()
        while key_id := await self._reopen(password)._find_key_id():
            if key_id in removed_ids:
                raise NOT_REMOVED.build_error(self._access.location, f"key {key_id} still exists")
            await self._reopen(self._access.password)._remove("key", "remove", key_id)
            removed_ids.add(key_id)

    async def list_snapshots(self, expected_ids: Iterable[str] = ()) -> list[ResticSnapshot]:
        """Return all snapshots whose own file is intact, oldest first.

        A listing can be incomplete without an error, so the absence of an expected snapshot is confirmed by a read.
        """
        listed = await self._read_snapshots()
        absent = sorted(set(map(_require_id, expected_ids)) - {snapshot.id for snapshot in listed})
        if absent and (found := await self._read_snapshots(*absent)):
            raise build_inconclusive_error(self._access.location, f"the listing omits backup {found[0].id[:8]}")
        return listed

    async def get_snapshot(self, snapshot_id: str) -> ResticSnapshot:
        """Return one snapshot. Raises NotFound."""
        if snapshots := await self._read_snapshots(_require_id(snapshot_id), skip_invalid=False):
            return snapshots[0]
        raise NotFound(
            f"the repository {self._access.location} has no backup {snapshot_id[:8]}",
            hint="run `cloudless backup list` to see the available backups",
        )

    async def back_up(
        self,
        path: Path,
        tags: Sequence[str] = (),
        time_ms: int = 0,
        on_progress: OnProgress | None = None,
        parent_id: str = "",
        cache_dir: Path | None = None,
    ) -> ResticSnapshot:
        """Save a file or directory as `/<name>` in a new snapshot.

        Without a parent, every file is read, because a write through mmap can leave its timestamps unchanged. Only new
        data is uploaded. With `cache_dir`, restic still lists the index files, but downloads each only once. It then
        notices a deleted index file, but not a damaged one.
        """
        options = (f"--cache-dir={cache_dir.absolute()}",) if cache_dir else ()
        source = (*options, *_build_source(path, parent_id))
        return await self._save(source, tags, time_ms, JsonOutput(on_progress), cwd=path.parent)

    async def back_up_live(
        self, path: Path, tags: Sequence[str], time_ms: int, on_progress: OnProgress, parent_id: str = ""
    ) -> ResticSnapshot:
        """Like `back_up`, but omit the files that vanish. A file that cannot be read still fails the backup."""
        races, output = SourceRaces(), JsonOutput(on_progress)
        return await self._save(
            _build_source(path, parent_id),
            tags,
            time_ms,
            output,
            races.explains,
            cwd=path.parent,
            ignores_error=races.consume,
        )

    async def back_up_output(
        self, command: Sequence[str], name: str, tags: Sequence[str], time_ms: int, is_waiting: Callable[[], bool]
    ) -> ResticSnapshot:
        """Save the output of a command as `/<name>`. restic creates no snapshot if the command fails."""
        source = ("--force", "--stdin-from-command", f"--stdin-filename={name}", "--", *command)
        return await self._save(source, tags, time_ms, JsonOutput(), is_waiting=is_waiting)

    async def _save(
        self,
        source: Sequence[str],
        tags: Sequence[str],
        time_ms: int,
        output: JsonOutput,
        accepts: Callable[[int], bool] = lambda exit_code: False,
        **settings: Any,
    ) -> ResticSnapshot:
        time_ms = time_ms or time.time_ns() // 1_000_000
        timestamp = f"{datetime.fromtimestamp(time_ms / 1000, UTC):%Y-%m-%d %H:%M:%S.%f}"
        options = ["--json", "--no-scan", f"--host={SNAPSHOT_HOST}", f"--time={timestamp}"]
        options += [f"--tag={tag}" for tag in tags]
        outcome = await self._attempt("backup", *options, *source, on_output=output.read, **settings)
        snapshot_id = output.summary.get("snapshot_id")
        if snapshot_id and (outcome.exit_code == 0 or accepts(outcome.exit_code)):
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

    async def read(self, *arguments: str, on_data: Callable[[bytes], Awaitable[None]]) -> None:
        """Run a command that only reads, and pass its output to `on_data`."""
        command = Command(
            arguments=("--no-lock", "--quiet", *arguments),
            stall_timeout_s=self._timeouts.transfer_s,
            work_dir=self._work_dir,
            on_data=on_data,
        )
        if (outcome := await self._run_with_any_password(command)).exit_code:
            raise self._build_error(outcome)

    async def forget(self, snapshot_ids: Iterable[str], prune: bool = False) -> None:
        """Remove snapshots. A snapshot that no longer exists is ignored."""
        ids = sorted(map(_require_id, snapshot_ids))
        for start in range(0, len(ids), _IDS_PER_COMMAND):
            batch = ids[start : start + _IDS_PER_COMMAND]
            await self._remove("forget", *batch, on_error=partial(self._reject_skipped_snapshot, skip_invalid=False))
        if prune:  # `forget --prune` would also delete the data of a snapshot that it failed to remove
            await self.prune()

    async def prune(self, snapshot_count: int = 0) -> None:
        """Delete the data that no snapshot uses. Raises CorruptBackup while a snapshot refers to lost data.

        restic is stopped if it finds fewer than `snapshot_count` snapshots, because it would delete the others' data.
        """

        def read(line: str) -> None:
            match = re.match(r"finding data that is still in use for (\d+) snapshots", line)
            if match and int(match[1]) < snapshot_count:
                detail = f"the listing has only {match[1]} of {snapshot_count} backups"
                raise build_inconclusive_error(self._access.location, detail)

        try:
            await self._remove("prune", on_output=read)
        except TargetFull:  # Repacking writes new packs before it deletes anything.
            await self._remove("prune", "--max-repack-size=0", on_output=read)

    async def check(self, subset: str = "1/1", *, repair: bool) -> CheckResult:
        """Read all metadata and part `n/t` of the data. Raises if the check is inconclusive. See `Checker`."""
        checker = Checker(self._access.location, self._work_dir, self._attempt, self._remove)
        result = await checker.run(subset, repair=repair)
        if not result.damaged_ids:
            return result
        damaged = await self._read_snapshots(*sorted(result.damaged_ids))
        if len(damaged) != len(result.damaged_ids):
            raise build_inconclusive_error(self._access.location, "two listings of the backups differ")
        return replace(result, damaged_ids=frozenset(snapshot.id for snapshot in damaged))

    async def check_structure(self) -> bool:
        """Lock the repository, and return whether its metadata and the sizes of its data files are intact."""
        return await Checker(self._access.location, self._work_dir, self._attempt, self._remove).is_complete()

    def _reopen(self, password: str) -> Repository:
        return Repository(replace(self._access, password=password), work_dir=self._work_dir, timeouts=self._timeouts)

    async def _find_key_id(self) -> str:
        """Return the ID of the key that the password opens, or "" if it opens none."""
        lines: list[str] = []
        try:
            await self._run("key", "list", "--json", "--no-lock", on_output=lines.append)
        except WrongKey:
            return ""
        for key in json.loads(lines[-1]) or ():
            if key["current"]:
                return str(key["id"])
        raise build_inconclusive_error(self._access.location, "the listing omits the key that is in use")

    async def _read_snapshots(self, *snapshot_ids: str, skip_invalid: bool = True) -> list[ResticSnapshot]:
        listing = SnapshotListing()
        guard = partial(self._reject_skipped_snapshot, skip_invalid=skip_invalid)
        arguments = ("snapshots", "--json", "--no-lock", *snapshot_ids)
        outcome = await self._attempt(*arguments, on_data=listing.read, on_error=guard)
        if outcome.exit_code or not listing.is_complete:
            raise self._build_error(outcome)
        return sorted(listing.snapshots, key=lambda snapshot: snapshot.time_ms)

    def _reject_skipped_snapshot(self, message: str, *, skip_invalid: bool) -> None:
        """restic skips a snapshot that it cannot download, and still exits with code 0."""
        is_gone = re.match(rf"Ignoring .*({NOT_FOUND}$|no matching ID)", message)
        is_invalid = skip_invalid and message.endswith("invalid data returned")
        if message.startswith(("Ignoring ", "could not load snapshots")) and not is_gone and not is_invalid:
            raise build_error(self._access.location, 1, [message])

    async def _remove(self, *arguments: str, **settings: Any) -> None:
        """Run a command that deletes files. restic can exit with code 0 even if the target rejects the deletion."""
        outcome = await self._attempt(*arguments, **settings)
        for message in outcome.messages:
            if re.match(r"Remove\(<(?!lock).*\) failed|unable to remove", message):
                raise NOT_REMOVED.build_error(self._access.location, message)
        if outcome.exit_code:
            raise self._build_error(outcome)

    async def _run(self, *arguments: str, on_output: Callable[[str], None] | None = None) -> None:
        outcome = await self._attempt(*arguments, on_output=on_output)
        if outcome.exit_code:
            raise self._build_error(outcome)

    async def _attempt(self, *arguments: str, **settings: Any) -> Outcome:
        """Run a `Command` with these settings. If the repository is locked, remove the stale locks and try again."""
        timeout_s = self._timeouts.query_s if arguments[0] in _QUERIES else self._timeouts.transfer_s
        command = Command(arguments=arguments, stall_timeout_s=timeout_s, work_dir=self._work_dir, **settings)
        outcome = await self._run_with_any_password(command)
        if outcome.exit_code == _LOCKED_EXIT_CODE:
            await self._run("unlock")
            waiting = replace(command, arguments=(f"--retry-lock={self._timeouts.lock_s:g}s", *arguments))
            outcome = await self._run_with_any_password(waiting)
        if outcome.exit_code >= FIRST_SIGNAL_EXIT_CODE and not {"--no-lock", "unlock"} & set(arguments):
            with suppress(BackupError):  # other hosts would have to wait 30 minutes for the killed process's lock
                await self._run("unlock")
        return outcome

    async def _run_with_any_password(self, command: Command) -> Outcome:
        is_query = command.arguments[0] in _QUERIES
        for password in (self._access.password, *self._fallback_passwords):
            async with get_query_slots(self._access.location) if is_query else nullcontext():
                outcome = await run_restic(replace(self._access, password=password), command)
            if outcome.exit_code != _WRONG_PASSWORD_EXIT_CODE:
                break
        return outcome

    def _build_error(self, outcome: Outcome) -> BackupError:
        return build_error(self._access.location, outcome.exit_code, outcome.messages)


def _build_source(path: Path, parent_id: str) -> tuple[str, ...]:
    return f"--parent={_require_id(parent_id)}" if parent_id else "--force", "--", path.name


def _require_id(snapshot_id: str) -> str:
    if not re.fullmatch(r"[0-9a-f]{8,64}", snapshot_id):
        raise NotFound(f"{snapshot_id!r} is not the ID of a backup")
    return snapshot_id
