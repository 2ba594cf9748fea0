"""Check a repository, and discard the files that are proven to be damaged.

Damage counts only if two separate restic processes report the same evidence. restic's repair commands treat a file that
they cannot read as lost, so they are stopped at the first failed read. Snapshots are never removed or rewritten.
"""

from __future__ import annotations

import shutil
import tempfile
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from loguru import logger

from cloudless.adapters.restic.evidence import SHORT_ID_LENGTH, Evidence, find_unavailable_pack, is_failed_read
from cloudless.adapters.restic.failures import build_error, build_inconclusive_error
from cloudless.adapters.restic.output import JsonOutput, RepairDryRun
from cloudless.adapters.restic.process import Outcome
from cloudless.errors import CorruptBackup

ROUNDS_MAX = 3
"""A damaged index hides damaged packs, and the last round verifies the repair of both."""
_READ_ALL = "--read-data-subset=1/1"


@dataclass(frozen=True, slots=True, kw_only=True)
class CheckResult:
    """`damaged_ids` are the snapshots that have lost data. They are unknown if the damage `is_unrepaired`.

    `invalid_files` are the abbreviated IDs of the snapshots whose own file is corrupted.
    """

    damaged_ids: frozenset[str] = frozenset()
    invalid_files: frozenset[str] = frozenset()
    is_unrepaired: bool = False


@dataclass(frozen=True, slots=True)
class Checker:
    """`attempt` runs a restic command. `remove` runs a command that deletes files, and raises if it fails."""

    location: str
    work_dir: Path | None
    attempt: Callable[..., Awaitable[Outcome]]
    remove: Callable[..., Awaitable[None]]

    async def run(self, subset: str, *, repair: bool) -> CheckResult:
        """Return the result with abbreviated IDs. Raises a BackupError other than CorruptBackup if there is none."""
        try:
            return await self._run_rounds(f"--read-data-subset={subset}", repair=repair)
        except CorruptBackup as error:
            raise build_inconclusive_error(self.location, error.message) from error

    async def is_complete(self) -> bool:
        """Return whether all files that the snapshots need exist with the right size. This reads no file contents."""
        return await self._collect() == Evidence()

    async def _run_rounds(self, read_option: str, *, repair: bool) -> CheckResult:
        for _ in range(ROUNDS_MAX):
            evidence = await self._collect_confirmed(read_option)
            invalid_files = frozenset(evidence.invalid_snapshots)
            if not (repair and evidence.needs_repair):
                return CheckResult(invalid_files=invalid_files, is_unrepaired=evidence.needs_repair)
            await self._repair(evidence)
            if not evidence.invalid_indexes and (damaged_ids := await self._list_damaged()):
                self._require_agreement(damaged_ids == await self._list_damaged())
                return CheckResult(damaged_ids=damaged_ids, invalid_files=invalid_files)
        raise build_inconclusive_error(self.location, "the check still reports errors after a repair")

    async def _collect_confirmed(self, read_option: str) -> Evidence:
        evidence = await self._collect(read_option)
        if evidence.damaged_packs or evidence.unreadable_packs:
            evidence = evidence if read_option == _READ_ALL else await self._collect(_READ_ALL)
            self._require_agreement(evidence.is_consistent() and evidence == await self._collect(_READ_ALL))
        elif evidence != Evidence():
            self._require_agreement(evidence == await self._collect())
        return evidence

    async def _collect(self, *options: str) -> Evidence:
        evidence, output, unknown = Evidence(), JsonOutput(), ""

        def read(message: str) -> None:
            nonlocal unknown
            if not evidence.add(message):
                unknown = unknown or message
                self._reject_failed_read(message)

        outcome = await self.attempt("check", "--json", *options, on_output=output.read, on_error=read)
        if not outcome.exit_code:
            return Evidence()
        if outcome.exit_code != 1 or not output.summary.get("num_errors") or evidence == Evidence():
            raise build_error(self.location, outcome.exit_code, outcome.messages)
        if unknown:
            raise build_inconclusive_error(self.location, unknown)
        return evidence

    async def _repair(self, evidence: Evidence) -> None:
        """Without a repair, later backups would refer to the damaged data instead of uploading it again."""
        for pack in sorted({*evidence.wrong_hashes, *(pack for pack, size in evidence.wrong_sizes.items() if size)}):
            await self._salvage(pack, is_truncated=pack in evidence.wrong_sizes)

        def read(message: str) -> None:
            self._reject_failed_read(message)
            if message.startswith("removing not found pack file "):
                self._require_agreement(message.split()[-1] in evidence.missing_packs)

        # This also indexes any intact pack that an earlier repair could not read.
        await self.remove("repair", "index", on_error=read)

    async def _salvage(self, pack: str, *, is_truncated: bool) -> None:
        """Replace a pack with its intact blobs. Keep restic's local copy if a failed repair reached the deletion."""
        directory, is_at_risk = Path(tempfile.mkdtemp(prefix="cloudless-pack-", dir=self.work_dir)), False

        def read(line: str) -> None:
            nonlocal is_at_risk
            is_at_risk |= line.startswith("removing salvaged pack")

        guard = partial(self._reject_failed_read, truncated=[pack[:SHORT_ID_LENGTH]] * is_truncated)
        try:
            await self.remove("repair", "packs", pack, cwd=directory, on_output=read, on_error=guard)
            is_at_risk = False
        finally:
            if is_at_risk:
                logger.warning("the repair of a pack in {} failed; a copy is in {}", self.location, directory)
            else:
                shutil.rmtree(directory, ignore_errors=True)

    async def _list_damaged(self) -> frozenset[str]:
        dry_run, arguments = RepairDryRun(), ("repair", "snapshots", "--dry-run", "--no-lock")
        outcome = await self.attempt(*arguments, on_output=dry_run.read, on_error=self._reject_failed_read)
        if outcome.exit_code:
            raise build_error(self.location, outcome.exit_code, outcome.messages)
        return frozenset(dry_run.damaged_ids)

    def _reject_failed_read(self, message: str, truncated: Collection[str] = ()) -> None:
        if is_failed_read(message) and find_unavailable_pack(message) not in truncated:
            raise build_inconclusive_error(self.location, message)

    def _require_agreement(self, agrees: bool) -> None:
        if not agrees:
            raise build_inconclusive_error(self.location, "the target gave contradictory responses")
