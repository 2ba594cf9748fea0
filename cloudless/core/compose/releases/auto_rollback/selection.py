"""Select the version of each service that an automatic rollback restores."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping
from dataclasses import replace

from cloudless.core.compose.releases.auto_rollback.data_safety import may_be_running_job
from cloudless.core.compose.releases.auto_rollback.mounted_files import strip_added_files
from cloudless.core.compose.releases.rollback_target import select_target
from cloudless.core.compose.releases.service_state import ServiceState
from cloudless.core.compose.releases.services import Services, as_started, get_service_name, list_services, map_released
from cloudless.core.compose.releases.volume_changes import describe_volume_changes, list_data_sources
from cloudless.core.identity.privileges import find_privileges
from cloudless.core.model import AutoRollback, ComposeProjectRecord, ReleaseSummary, WorkloadRecord
from cloudless.core.state.cluster_view import View

Exceptions = Mapping[str, tuple[WorkloadRecord | None, str]]
"""The services that do not return to the target release, each with the record that it gets instead, and a note."""


def select_exceptions(
    view: View,
    project: ComposeProjectRecord,
    rollback: AutoRollback,
    states: Mapping[str, ServiceState],
    paused: Collection[str],
) -> Exceptions:
    """`paused` lists the failed services whose failure action forbids a rollback. Raises NotFound or Conflict."""
    namespace, target = project.namespace, select_target(view, project, rollback.target_number)[0]
    deployed, released = list_services(view, namespace), map_released(view, namespace, target.number)
    untouched = dict(_select_untouched(project, rollback, deployed, released))
    exceptions = {**dict(_select_protected(view, namespace, rollback, deployed)), **untouched}
    for name in paused:
        exceptions[name] = _keep(deployed[name], "its `failure_action` is not `rollback`")
    for name, record in released.items():
        restored = exceptions[name][0] if name in exceptions else record
        if restored and (changes := _describe_data_changes(view, deployed.get(name), restored, target)):
            reason = f"a rollback needs your confirmation: {changes[0]}"
            exceptions[name] = _keep(deployed[name], reason) if name in deployed else _omit(record, reason)
    kept = [record for record, note in exceptions.values() if record is not None and note]
    for name, state in states.items():
        if name not in released and name not in exceptions and (reason := _explain_need(state, kept)):
            exceptions[name] = _keep(state.record, reason)
    kept = [record for record, note in exceptions.values() if record is not None and note]
    for name, record in released.items():
        if name not in deployed and name not in exceptions and (reason := _explain_omission(record, kept)):
            exceptions[name] = _omit(record, reason)
    return exceptions


def select_folders(view: View, namespace: str, rollback: AutoRollback, exceptions: Exceptions) -> set[str]:
    """Return the folders to restore. A service that stays on a newer version keeps the files that belong to it."""
    released = map_released(view, namespace, rollback.target_number).values()
    kept = [record for record, note in exceptions.values() if record is not None and note]
    return _list_folders(released) - _list_folders(kept)


def _list_folders(records: Iterable[WorkloadRecord]) -> set[str]:
    return {volume.folder for record in records for volume in record.spec.volumes if volume.folder}


def _describe_data_changes(
    view: View, current: WorkloadRecord | None, restored: WorkloadRecord, target: ReleaseSummary
) -> list[str]:
    """A file that the failed release has mounted holds no data yet, or else the service would be protected."""
    deployed = {}
    if current is not None:
        deployed[current.name] = replace(current, spec=strip_added_files(current.spec, restored.spec))
    return describe_volume_changes(view, deployed, {restored.name: restored}, target)


def _select_untouched(
    project: ComposeProjectRecord, rollback: AutoRollback, deployed: Services, released: Services
) -> Iterator[tuple[str, tuple[WorkloadRecord | None, str]]]:
    """Preserve what users have done outside of the failed releases, such as scaling or removing a service."""
    failed = [release for release in project.releases if release.number > rollback.target_number]
    changed = {change.service for release in failed for change in release.changes}
    is_complete = failed[0].number == rollback.target_number + 1
    for name, record in {**released, **deployed}.items():
        if name not in deployed and name not in rollback.removed:
            yield name, (None, "")
        elif name in deployed and is_complete and get_service_name(record) not in changed:
            yield name, (as_started(record), "")


def _explain_need(added: ServiceState, kept: Collection[WorkloadRecord]) -> str:
    """Return why a service that the release has added is not removed, or ""."""
    for record in kept:
        if any(dependency.workload == added.record.name for dependency in record.spec.after):
            return f"{get_service_name(record)} depends on it"
    if may_be_running_job(added):
        return "it may be a job that is still running"
    service = added.record.spec.service
    is_internal = not service.routes and not any(port.published for port in service.ports)
    is_working = bool(added.new_occupants) and not added.find_failure()
    return "other services on the new version may need it" if kept and is_internal and is_working else ""


def _select_protected(
    view: View, namespace: str, rollback: AutoRollback, deployed: Services
) -> Iterator[tuple[str, tuple[WorkloadRecord | None, str]]]:
    for protection in rollback.protections:
        name, current = protection.workload, deployed.get(protection.workload)
        oldest = map_released(view, namespace, protection.number).get(name)
        if current is None:
            yield name, (None, f"{name} is not created again, because a newer version may have changed its data")
        elif oldest is None or oldest.task_generation == current.task_generation:
            yield name, _keep(current, protection.reason)
        else:
            note = f"{get_service_name(current)} returns only to release {protection.number}"
            yield name, (oldest, f"{note}, in which {protection.reason}")


def _explain_omission(removed: WorkloadRecord, kept: Collection[WorkloadRecord]) -> str:
    for other in kept:
        if not list_data_sources(removed).isdisjoint(list_data_sources(other)):
            return f"the new version of {get_service_name(other)} uses its volume"
    # Otherwise, a deliberately failing release could start a service that its author is not allowed to deploy.
    return "it needs privileges" if find_privileges(removed.spec) else ""


def _keep(record: WorkloadRecord, reason: str) -> tuple[WorkloadRecord | None, str]:
    return as_started(record), f"{get_service_name(record)} stays on the new version, because {reason}"


def _omit(record: WorkloadRecord, reason: str) -> tuple[WorkloadRecord | None, str]:
    return None, f"{get_service_name(record)} is not created again, because {reason}"
