"""Describe the data that a failed release may have changed, and how to restore it."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from cloudless.core.model import AutoRollbackState, ComposeProjectRecord, ReleaseStatus, ReleaseSummary
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.state.cluster_view import View
from cloudless.core.state.releases import find_reverted
from cloudless.core.state.restore_points import find_active_rollback, find_point_release, is_recorded, list_unrepaired
from cloudless.core.text.backup_labels import format_backup_time
from cloudless.core.text.restore_points import describe_volumes


class DataWarning(NamedTuple):
    """`action` restores release `target_number` with its data. Without a restore point, it lists the backups."""

    number: int
    target_number: int
    message: str
    fix: str
    action: ProblemAction


def find_data_warning(view: View, project: ComposeProjectRecord) -> DataWarning | None:
    """Return a warning if the latest deployment has failed after it may have migrated data that is still in use."""
    namespace, failed = project.namespace, _find_failed(project)
    if failed is None or find_active_rollback(project):
        return None
    target_number = failed.auto_rollback.target_number if failed.auto_rollback else failed.number - 1
    # A retry with the same image has no point, but the release that it has replaced may have migrated the data.
    changed = next((release for release in reversed(list_unrepaired(project)) if release.number > target_number), None)
    if changed is None or (point := changed.restore_point) is None:
        return None
    names = describe_volumes((*point.volumes, *point.omitted))
    message = f"release {changed.number} may have changed the data in {names}"
    release = find_point_release(project, target_number)
    if release is None or release.restore_point is None or not is_recorded(view, namespace, release.restore_point):
        action = build_action("backup list", namespace, arguments=f"-n {namespace}")
        fix = f"If the data is damaged, restore one of the backups that {action} shows."
        return DataWarning(failed.number, 0, f"{message}, and there is no restore point", fix, action)
    if point.obstacle:
        message += f", which was not restored automatically, because {point.obstacle}"
    arguments = f"-p {namespace} --with-data --to {target_number}"
    action = build_action("rollback", namespace, arguments=arguments, kind="compose-rollback-with-data")
    captured = format_backup_time(release.restore_point.captured_at_ms)
    fix = f"If the data is damaged, run {action}, which returns to {captured} and keeps later writes in a copy."
    return DataWarning(failed.number, target_number, message, fix, action)


def suggest_data_rollback(view: View, project: ComposeProjectRecord, target_number: int) -> Iterator[str]:
    """Describe the data that a rollback of only the code leaves in place. `project` includes that rollback."""
    release = find_point_release(project, target_number)
    point = release.restore_point if release is not None else None
    if release is not None and point is not None and is_recorded(view, project.namespace, point):
        yield f"the data stays as release {release.number} has left it, unless you restore it too (`--with-data`)"


def _find_failed(project: ComposeProjectRecord) -> ReleaseSummary | None:
    newest = project.releases[-1]
    if newest.restored_number:
        return None if newest.restored_point_number else find_reverted(project)
    state = newest.auto_rollback.state if newest.auto_rollback is not None else None
    is_waiting = state in (AutoRollbackState.MONITORING, AutoRollbackState.WAITING)
    return newest if newest.status is ReleaseStatus.FAILED and not is_waiting else None
