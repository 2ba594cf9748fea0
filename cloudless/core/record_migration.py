"""Complete the records that were stored without a reason code.

`rpc.codec.decode_record` applies `migrate` in memory. Nothing is written back, and the state digest covers the stored
bytes, so all coordinators agree on it. The patterns describe stored text: they stay when a message is reworded.

The module is outside `core.state`, because the CLI imports the codec and would otherwise load that package.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from cloudless.core.model import BackupOperation, BackupRepository, Record, Run, RunHistory, TaskDesired, TaskObserved
from cloudless.core.reason_codes import ReasonCode

_EXIT = re.compile(r"(?:exited with code|ended by signal) \d")
_DATABASE_IN_USE = re.compile(r"not started: volume (\S+) contains .+? data that slot (\d+) of workload (\S+) uses")
_WAITING_FOR_WRITER = re.compile(r"waiting for task (\S+) to stop because it is")


def migrate(record: Record) -> Record:
    """Return the record with the codes that its messages imply. An existing code is never changed."""
    migration = _MIGRATIONS.get(type(record))
    return migration(record) if migration else record


def migrate_report(report: TaskObserved) -> TaskObserved:
    if report.reason_code or not report.message:
        return report
    code = infer_status_code(report.message)
    return replace(report, reason_code=code) if code else report


def infer_status_code(message: str) -> str:
    """Return the code of a task's status message that was stored without one, or ""."""
    if "ran out of memory" in message:
        return ReasonCode.OUT_OF_MEMORY
    if "the registry does not have the digest" in message:
        return ReasonCode.DIGEST_MISSING
    if _EXIT.match(message):
        return ReasonCode.EXITED
    if match := _DATABASE_IN_USE.match(message):
        return ReasonCode.DATABASE_IN_USE.with_subject(*match.groups())
    if match := _WAITING_FOR_WRITER.search(message):
        return ReasonCode.WAITING_FOR_WRITER.with_subject(match[1])
    return ""


def _migrate_task(task: TaskDesired) -> TaskDesired:
    if task.reason_code:
        return task
    if task.reason == "stopped by a user":
        return replace(task, reason_code=ReasonCode.STOPPED_BY_USER)
    if task.reason.startswith("the old task stops first because"):
        return replace(task, reason_code=ReasonCode.STOPS_FIRST)
    return task


def _migrate_runs(history: RunHistory) -> RunHistory:
    runs = tuple(map(_migrate_run, history.runs))
    return history if runs == history.runs else replace(history, runs=runs)


def _migrate_run(run: Run) -> Run:
    if not run.reason_code and run.message.startswith("replaced by run"):
        return replace(run, reason_code=ReasonCode.RUN_REPLACED)
    return run


def _migrate_repository(repository: BackupRepository) -> BackupRepository:
    stored = (repository.backup, repository.verification, repository.pruning)
    backup, verification, pruning = map(_migrate_operation, stored)
    if (backup, verification, pruning) == stored:
        return repository
    return replace(repository, backup=backup, verification=verification, pruning=pruning)


def _migrate_operation(operation: BackupOperation) -> BackupOperation:
    if operation.reason_code:
        return operation
    if "the repositories of target" in operation.error:
        return replace(operation, reason_code=ReasonCode.TARGET_DATA_MISSING)
    # Other errors suggest this command too. A failure with `failing_since_ms` was stored together with its code.
    if "`cloudless backup enable " in operation.error and not operation.failing_since_ms:
        return replace(operation, reason_code=ReasonCode.BACKUP_LIMIT)
    return operation


_MIGRATIONS: dict[type[Record], Callable[[Any], Record]] = {
    TaskObserved: migrate_report,
    TaskDesired: _migrate_task,
    RunHistory: _migrate_runs,
    BackupRepository: _migrate_repository,
}
