"""Report a write-ahead log that is not being archived, or that has a gap."""

from __future__ import annotations

from collections.abc import Iterator

from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.wal import sources
from cloudless.core.model import BackupRepository
from cloudless.core.monitoring.cluster_problem import ClusterProblem
from cloudless.core.monitoring.problems.catalog import build_problem
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified

FAILURE_GRACE_MS = 300_000
GAP_LISTED_MS = 86_400_000


def find_wal_problems(view: View, repository: BackupRepository, now_ms: int) -> Iterator[ClusterProblem]:
    archive = repository.wal
    if archive is None or (volume := catalog.find_source_volume(view, repository)) is None:
        return
    subject, name = f"{repository.namespace}/{repository.volume}", qualified(repository.namespace, repository.volume)
    log = f"the write-ahead log of volume {name}"
    error = ""
    if archive.failing_since_ms and now_ms - archive.failing_since_ms >= FAILURE_GRACE_MS:
        error = archive.upload_error or archive.receive_error
    if archive.streams and sources.get_window_s(view, volume.namespace, volume.name):
        error = sources.find_obstacle(view, volume, repository.target) or archive.obstacle or error
    if error:
        message = f"{log} is not being archived: {error}"
        fix = "Fix the reported error. Streaming continues automatically, and the database is not affected."
        yield build_problem("wal-stream-failed", subject, message, fix, volumes=[subject])
    if archive.gap and now_ms - archive.gap_at_ms < GAP_LISTED_MS:
        fix = f"Run `cloudless backup status {name}` to see the times that you can restore."
        yield build_problem("wal-gap", subject, f"{log} has a gap: {archive.gap}", fix, volumes=[subject])
    if archive.pruning_error:
        message = f"{log} cannot be checked or pruned: {archive.pruning_error}"
        fix = "Fix the reported error. The next attempt follows automatically."
        yield build_problem("volume-backup-pruning-failed", subject, message, fix, volumes=[subject])
