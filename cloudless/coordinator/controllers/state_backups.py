"""Create scheduled backups and record their results. This controller runs only on the leader.

The controller checks every few seconds whether a backup is due. Before it creates a backup, it reads the previous
backup from its destination and verifies it, so corruption is reported within one backup interval.

`backups.state` creates the backups. `core.backups.state.plan_backup` derives the schedule from the replicated status,
so a new leader continues the schedule of the previous leader.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace
from typing import Protocol

from loguru import logger

from cloudless.coordinator.backups.state.backups import BackupResult
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RollingLease
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.core import keys
from cloudless.core.backups.state import plan_backup, settings_of, status_of
from cloudless.core.model import BackupSettings, BackupStatus, EventRecord, Severity
from cloudless.core.plan import Change, Precondition, PutRecord
from cloudless.errors import CloudlessError, Fenced, LeaseLost
from cloudless.ports import Clock, IdGenerator

POLL_PERIOD_S = 5.0


class BackupWriter(Protocol):
    """Interface for creating and verifying backups."""

    async def check_newest(self, settings: BackupSettings) -> str: ...
    async def store(self, settings: BackupSettings) -> BackupResult: ...


class BackupController:
    """Leader controller that creates scheduled backups and records their results."""

    def __init__(
        self,
        own_id: str,
        writer: BackupWriter,
        replica: Replica,
        events: RollingLease,
        clock: Clock,
        ids: IdGenerator,
        is_last_missing: Callable[[], bool] = bool,
    ) -> None:
        self._is_last_missing = is_last_missing
        self._own_id = own_id
        self._writer = writer
        self._replica = replica
        self._events = events
        self._clock = clock
        self._ids = ids

    async def run(self, term: int, committer: Committer) -> None:
        while True:
            decision = plan_backup(
                self._replica.machine, self._clock.wall_ms(), last_is_missing=self._is_last_missing()
            )
            if decision.due:
                logger.info("creating a backup: {}", decision.reason)
                await self._create_backup(term, committer)
            await self._clock.sleep(POLL_PERIOD_S if decision.wait_s is None else min(decision.wait_s, POLL_PERIOD_S))

    async def _create_backup(self, term: int, committer: Committer) -> None:
        settings = settings_of(self._replica.machine)
        damage = await self._verify_latest(term, committer, settings)
        previous = status_of(self._replica.machine)
        try:
            backup = await self._writer.store(settings)
        except (CloudlessError, OSError) as error:
            reason = str(error) if isinstance(error, CloudlessError) else f"{error.strerror or error}"
            logger.warning("backup failed: {}", reason)
            status = replace(
                previous,
                last_failure_at_ms=self._clock.wall_ms(),
                last_error=reason,
                failures_in_a_row=previous.failures_in_a_row + 1,
            )
            return await self._record(term, committer, status, "BackupFailed", reason, Severity.WARNING)
        message = (
            f"backup {backup.name} ({backup.size_bytes >> 10} KiB, revision {backup.manifest.revision}) was written "
            f"to {backup.location}"
        )
        if backup.copied_to:
            message += f" and copied to {', '.join(backup.copied_to)}"
        logger.info("backup created: {}", message)
        status = replace(
            previous,
            last_success_at_ms=self._clock.wall_ms(),
            last_name=backup.name,
            last_revision=backup.manifest.revision,
            last_size_bytes=backup.size_bytes,
            last_took_ms=backup.took_ms,
            last_target=backup.location,
            last_coordinator_id=self._own_id,
            verified=backup.manifest.proven,
            encrypted=backup.encrypted,
            last_error=damage,
            failures_in_a_row=0,
            copied_to=backup.copied_to,
            copy_error=backup.copy_error,
        )
        await self._record(term, committer, status, "BackupSaved", message, Severity.INFO)

    async def _verify_latest(self, term: int, committer: Committer, settings: BackupSettings) -> str:
        """Verify the latest stored backup and record an event if it is corrupt.

        Return a description of the problem, or an empty string if no problem was found.
        """
        try:
            damage = await self._writer.check_newest(settings)
        except (CloudlessError, OSError) as error:  # the new backup will fail too and report the error
            logger.debug("cannot read the latest backup to verify it: {}", error)
            return ""
        if damage:
            logger.warning("{}", damage)
            status = replace(status_of(self._replica.machine), last_error=damage)
            await self._record(term, committer, status, "BackupDamaged", damage, Severity.WARNING)
        return damage

    async def _record(
        self, term: int, committer: Committer, status: BackupStatus, kind: str, message: str, severity: Severity
    ) -> None:
        """Store the result of a backup in the backup status, and record an event.

        If the write fails, the backup is still due, so the next backup follows soon and writes the status.
        """
        key, at_ms = keys.backup_status(), self._clock.wall_ms()
        event = EventRecord(
            id=f"{at_ms:013d}-{self._ids.new()[:8]}",
            at_ms=at_ms,
            kind=kind,
            subject=f"coordinator/{self._own_id}",
            message=message,
            severity=severity,
            source=self._own_id,
            term=term,
        )
        try:
            lease_id = await self._events.current()
            change = Change(
                puts=(PutRecord(key, status), PutRecord(keys.event(event.id), event, lease_id)),
                preconditions=(Precondition(key, self._replica.machine.mod_revision(key)),),
                reason=f"{kind}: {message}",
            )
            await commit_changes(committer, self._replica, (change,))
        except (Fenced, LeaseLost):
            raise
        except CloudlessError as error:
            logger.warning("cannot record the result of the backup: {}", error)
