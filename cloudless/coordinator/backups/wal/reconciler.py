"""Run a `StreamKeeper` and an `Archiver` for each repository that has a write-ahead log or needs one."""

from __future__ import annotations

from functools import partial

from cloudless.adapters.restic.pipes import run_together
from cloudless.coordinator.backups.wal.archiver import Archiver
from cloudless.coordinator.backups.wal.context import WalContext, WalDependencies
from cloudless.coordinator.backups.wal.stream_keeper import StreamKeeper
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import Job, JobRunner
from cloudless.core.backups.volumes.catalog import list_repositories
from cloudless.core.backups.wal.sources import needs_leader
from cloudless.core.keys import Kind

POLL_PERIOD_S = 30.0
_RELEVANT_KINDS = frozenset({Kind.NAMESPACE, Kind.BACKUP_REPOSITORY, Kind.CLUSTER, Kind.VOLUME})


class WalReconciler:
    def __init__(self, dependencies: WalDependencies) -> None:
        self._dependencies = dependencies

    async def run(self, term: int, committer: Committer) -> None:
        jobs = JobRunner(self._dependencies.replica, committer, self._dependencies.clock)
        await jobs.run(partial(self._reconcile, jobs, {}), lambda applied: applied.kinds & _RELEVANT_KINDS)

    async def _reconcile(self, jobs: JobRunner, running: dict[tuple[str, str], Job]) -> float | None:
        view = self._dependencies.replica.machine
        wanted = {(record.namespace, record.id) for record in list_repositories(view) if needs_leader(view, record)}
        for key, job in list(running.items()):
            if key not in wanted or job.done():
                running.pop(key).cancel()
        for key in sorted(wanted - running.keys()):
            context = WalContext(self._dependencies, jobs, *key)
            running[key] = jobs.start(f"streaming the log of volume {context.record.volume}", _supervise(context))
        return POLL_PERIOD_S if running else None


async def _supervise(context: WalContext) -> None:
    keeper = StreamKeeper(context)
    try:
        await run_together(keeper.run(), Archiver(context, keeper).run())
    except Exception:
        await context.dependencies.clock.sleep(POLL_PERIOD_S)  # The job is restarted as soon as it ends.
        raise
