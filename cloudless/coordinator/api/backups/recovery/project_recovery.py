"""Reconcile the projects of a recovered cluster with their restored data, which can be older than their releases."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial

from cloudless.coordinator.api.state_access import StateAccess, WriteDecision
from cloudless.coordinator.identity.caller import current_actor
from cloudless.coordinator.state.release_transactions import build_rollback
from cloudless.core.backups.volumes.catalog import list_volumes_with_data
from cloudless.core.compose.releases import later_changes
from cloudless.core.compose.releases.data_rollbacks import list_unreadable_volumes, select_matching_release
from cloudless.core.compose.releases.rollback import plan_rollback
from cloudless.core.state import View
from cloudless.core.state.releases import find_project, list_projects
from cloudless.errors import UserError
from cloudless.rpc.v1.common_pb2 import WriteOptions


async def match_releases_to_data(access: StateAccess) -> list[str]:
    """Roll back each project whose database has returned to its previous version, and return warnings."""
    warnings = []
    for project in list_projects(access.view):
        if not (volumes := list_unreadable_volumes(access.view, project.namespace)):
            continue
        names = ", ".join(volume.name for volume in volumes)
        cause = f"volume {names} of project {project.namespace} has its data from before `up --upgrade-data`"
        try:
            written = await access.write(WriteOptions(), b"", partial(_decide, access, project.namespace), None)
        except UserError as error:
            warnings.append(f"{cause}, but the rollback failed: {error.message}; deploy the previous database image")
        else:
            release = written.answer.get("number")
            warnings.append(f"{cause}, so the project was rolled back to release {release}; repeat the upgrade")
    return warnings


def _decide(access: StateAccess, namespace: str, view: View) -> WriteDecision:
    project = find_project(view, namespace)
    if project is None or not list_unreadable_volumes(view, namespace):
        return WriteDecision(None, {"number": project.releases[-1].restored_number if project else 0})
    options = select_matching_release(view, project)
    plan = plan_rollback(view, project, options, current_actor(), access.clock.wall_ms(), access.ids.new)
    change = build_rollback(access.event, view, namespace, plan, lambda other: other == namespace)
    return WriteDecision(change, {"number": options.number})


def list_later_changes(view: View) -> Iterator[str]:
    """Warn about passwords and jobs. `outcomes.list_pre_deploy_warnings` also covers workloads outside of projects."""
    for volume in list_volumes_with_data(view):
        at_ms = volume.restore.source.captured_at_ms if volume.restore is not None else 0
        if at_ms and (data := later_changes.find_earlier_data(view, volume.namespace, volume.name, at_ms)):
            messages = (*later_changes.describe_passwords(view, data), *later_changes.describe_jobs(data))
            yield from (f"in project {volume.namespace}, {message}" for message in messages)
