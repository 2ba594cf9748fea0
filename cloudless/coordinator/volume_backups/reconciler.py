"""Start the jobs that `core.volume_backups.planner` plans, and store their progress and results.

A job that is canceled stores no result. It therefore stays due, and this leader or the next leader repeats it.
"""

from __future__ import annotations

import asyncio
from contextlib import AsyncExitStack, suppress

from loguru import logger

from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.transaction_commit import commit_changes
from cloudless.coordinator.volume_backups.backup_job import back_up
from cloudless.coordinator.volume_backups.job_context import BackupDependencies, JobContext
from cloudless.coordinator.volume_backups.pruning_job import prune
from cloudless.coordinator.volume_backups.verification_job import verify
from cloudless.core.keys import VOLUME_BACKUP_KINDS, Kind
from cloudless.core.model import BackupRepository
from cloudless.core.state import Applied
from cloudless.core.volume_backups.catalog import repository_key
from cloudless.core.volume_backups.planner import Job, is_obsolete, plan_jobs, plan_records
from cloudless.core.volume_backups.stale_locks import describe_lock, mark_locked
from cloudless.core.volume_backups.transitions import Operation, finish_attempt, get_status, mark_corrupted
from cloudless.errors import CloudlessError, CorruptBackup, Fenced, LeaseLost, NotFound, RepositoryLocked

POLL_PERIOD_S = 5.0
POLL_INTERVAL_MIN_S = 0.1
PROGRESS_PERIOD_MIN_S = 1.0
PROGRESS_PERIOD_MAX_S = 15.0
PROGRESS_PERIOD_GROWTH = 1.05
"""Long jobs store their progress less often, because every update rewrites the whole record."""

_RELEVANT_KINDS = frozenset({*VOLUME_BACKUP_KINDS, Kind.CLUSTER, Kind.VOLUME, Kind.NODE_STATUS})
_JOB_FUNCTIONS = {Operation.BACKUP: back_up, Operation.VERIFICATION: verify, Operation.PRUNING: prune}


class VolumeBackupReconciler:
    """Leader controller that backs up volumes, verifies the backups and applies their retention."""

    def __init__(self, dependencies: BackupDependencies) -> None:
        self._dependencies = dependencies
        self._running: dict[asyncio.Task[None], Job] = {}
        self._wake = asyncio.Event()

    async def run(self, term: int, committer: Committer) -> None:
        stop_listening = self._dependencies.replica.listen(self._on_applied)
        try:
            while True:
                self._wake.clear()
                await self._reconcile(committer)
                await self._dependencies.clock.sleep(POLL_INTERVAL_MIN_S)
                with suppress(TimeoutError):
                    async with asyncio.timeout(POLL_PERIOD_S):
                        await self._wake.wait()
        finally:
            stop_listening()
            tasks, self._running = list(self._running), {}
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    def _on_applied(self, applied: Applied) -> None:
        if applied.kinds & _RELEVANT_KINDS:
            self._wake.set()

    async def _reconcile(self, committer: Committer) -> None:
        replica, clock = self._dependencies.replica, self._dependencies.clock
        self._collect_jobs()
        running = list(self._running.values())
        await commit_changes(committer, replica, list(plan_records(replica.machine, running, clock.wall_ms())))
        for job in plan_jobs(replica.machine, running, clock.wall_ms()):
            context = JobContext(self._dependencies, committer, job)
            task = asyncio.create_task(_run_job(context), name=f"volume-{job.operation.value}")
            task.add_done_callback(lambda _: self._wake.set())
            self._running[task] = job

    def _collect_jobs(self) -> None:
        """Cancel obsolete jobs and remove finished jobs. Raises the error of a job that could not store its result."""
        for task, job in list(self._running.items()):
            if task.done():
                del self._running[task]
                if not task.cancelled():
                    task.result()
            elif not task.cancelling() and is_obsolete(self._dependencies.replica.machine, job):
                task.cancel()


async def _run_job(context: JobContext) -> None:
    operation, records = context.job.operation, context.job.repositories
    async with AsyncExitStack() as locks:
        for record in sorted(records, key=repository_key):
            await locks.enter_async_context(context.dependencies.repositories.lock(record))
        names = ", ".join(f"{record.namespace}/{record.volume}" for record in records)
        logger.info("starting the {} of volume {}", operation.value, names)
        error = await _attempt(context)
        for record in records:
            # The message is not logged, because it can quote the output of a user's command.
            level, outcome = ("WARNING", f"failed ({error.code})") if error else ("INFO", "succeeded")
            logger.log(level, "the {} of volume {}/{} {}", operation.value, record.namespace, record.volume, outcome)
            with suppress(NotFound):
                await _record_result(context, record, error)


async def _record_result(context: JobContext, record: BackupRepository, error: CloudlessError | None) -> None:
    operation, now_ms = context.job.operation, context.now_ms()
    if isinstance(error, CorruptBackup):
        await context.update(record, mark_corrupted, error.message, now_ms)
    elif error is not None and _is_caused_by_lock(error):
        locked = await context.update(record, mark_locked, now_ms)
        error = RepositoryLocked(error.message, hint=describe_lock(context.view, locked, operation, now_ms))
    await context.update(record, finish_attempt, operation, get_status(record, operation), str(error or ""), now_ms)


def _is_caused_by_lock(error: CloudlessError) -> bool:
    """A lock on the repository of the cluster state is reported as the cause of a general error."""
    return isinstance(error, RepositoryLocked) or isinstance(error.__cause__, RepositoryLocked)


async def _attempt(context: JobContext) -> CloudlessError | None:
    reporter = asyncio.create_task(_report_progress(context), name="volume-backup-progress")
    try:
        await _JOB_FUNCTIONS[context.job.operation](context)
    except (Fenced, LeaseLost):
        raise
    except CloudlessError as error:
        return error
    except Exception as error:  # a bug must be reported and retried with backoff, like any other failure
        logger.opt(exception=error).error("a volume {} failed unexpectedly", context.job.operation.value)
        return CloudlessError(f"internal error: {error!r}")
    finally:
        reporter.cancel()
        await asyncio.gather(reporter, return_exceptions=True)
    return None


async def _report_progress(context: JobContext) -> None:
    period_s = PROGRESS_PERIOD_MIN_S
    while True:
        await context.dependencies.clock.sleep(period_s)
        await context.store_progress()
        period_s = min(period_s * PROGRESS_PERIOD_GROWTH, PROGRESS_PERIOD_MAX_S)
