"""Select the releases and workload revisions that keep their images.

A project can limit this number to save disk space. The other releases stay in its history, because safeguards compare
a deployment with them, and they can be restored while a newer release has the same images.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from cloudless.core.model import ComposeProjectRecord, ReleaseStatus, StateBackupStatus, WorkloadRecord
from cloudless.core.orchestration.revisions import find_rollout, is_rollout_complete
from cloudless.core.state.cluster_view import View, list_records
from cloudless.core.state.releases import find_project, list_projects

KEPT_MIN = 2
RELEASES_MAX = 10

Limits = Mapping[str, int]
"""The number of releases that keep their images, for each namespace that has such a limit."""


def read_limits(view: View) -> dict[str, int]:
    return {project.namespace: project.kept_releases for project in list_projects(view) if project.kept_releases}


def select_kept_releases(view: View, project: ComposeProjectRecord, count: int) -> set[int]:
    """Return the numbers of the newest releases, and of those that a rollback or a recovery would deploy."""
    newest = (release.number for release in project.releases[-count:])
    return {*newest, *_list_rollback_targets(project), *_list_partly_backed_up(view, project)}


def select_kept_revisions(view: View, record: WorkloadRecord, count: int) -> set[int]:
    """Return the generations of the newest revisions, and the one to which an unfinished rollout falls back."""
    kept = set(record.history[1 - max(count, KEPT_MIN) :])
    rollout = find_rollout(view, record)
    if rollout is not None and not is_rollout_complete(view, record):
        kept.add(rollout.record.stable_generation)
    return kept


def find_oldest_kept_ms(view: View, namespace: str, limits: Limits) -> int:
    """Return the time after which a project has created all its kept releases, or 0 if it has fewer releases.

    A version that was pushed before that time is not waiting for its first deployment.
    """
    project, count = find_project(view, namespace), limits.get(namespace, RELEASES_MAX)
    return project.releases[-count].created_at_ms if project is not None and len(project.releases) >= count else 0


def _list_rollback_targets(project: ComposeProjectRecord) -> Iterator[int]:
    *earlier, newest = project.releases
    if newest.auto_rollback is not None and newest.is_monitored:
        yield newest.auto_rollback.target_number
        yield from (protection.number for protection in newest.auto_rollback.protections)
    for release in reversed(earlier):
        if release.status is ReleaseStatus.HEALTHY:
            yield release.number
            return
        yield release.restored_number


def _list_partly_backed_up(view: View, project: ComposeProjectRecord) -> Iterator[int]:
    """Yield the release of each target's newest cluster state, until the target has that state's images."""
    for status in list_records(view, StateBackupStatus):
        if any(key.startswith(f"{project.namespace}/") for key in status.missing_artifacts):
            saved = (release.number for release in project.releases if release.created_at_ms <= status.saved_at_ms)
            yield max(saved, default=0)
