"""Select the version of each service that an automatic rollback restores."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from cloudless.core.compose.releases.services import Services, as_started, get_service_name, list_services, map_released
from cloudless.core.compose.releases.volume_changes import describe_volume_changes, list_data_sources
from cloudless.core.identity.privileges import find_privileges
from cloudless.core.model import AutoRollback, ReleaseSummary, WorkloadRecord
from cloudless.core.state.cluster_view import View

Exceptions = Mapping[str, tuple[WorkloadRecord | None, str]]
"""The services that do not return to the target release, each with the record that it gets instead, and a note."""


def select_exceptions(
    view: View, namespace: str, rollback: AutoRollback, target: ReleaseSummary, paused: Collection[str]
) -> Exceptions:
    """`paused` lists the failed services whose failure action forbids a rollback."""
    deployed, released = list_services(view, namespace), map_released(view, namespace, target.number)
    exceptions = dict(_select_protected(view, namespace, rollback, deployed))
    for name in paused:
        exceptions[name] = _keep(deployed[name], "its `failure_action` is not `rollback`")
    for name, record in released.items():
        restored = exceptions[name][0] if name in exceptions else record
        if restored and (changes := describe_volume_changes(view, deployed, {name: restored}, target)):
            reason = f"a rollback needs your confirmation: {changes[0]}"
            exceptions[name] = _keep(deployed[name], reason) if name in deployed else _omit(record, reason)
    kept = [record for record, _ in exceptions.values() if record is not None]
    for record in kept:
        for name in (dependency.workload for dependency in record.spec.after):
            if name in deployed and name not in released and name not in exceptions:
                exceptions[name] = _keep(deployed[name], f"{get_service_name(record)} depends on it")
                kept.append(deployed[name])
    for name, record in released.items():
        if name not in deployed and (reason := _explain_omission(record, kept)):
            exceptions[name] = _omit(record, reason)
    return exceptions


def _select_protected(
    view: View, namespace: str, rollback: AutoRollback, deployed: Services
) -> Iterator[tuple[str, tuple[WorkloadRecord | None, str]]]:
    for protection in rollback.protections:
        name, current = protection.workload, deployed.get(protection.workload)
        oldest = map_released(view, namespace, protection.number).get(name)
        if current is None:
            yield name, (None, f"{name} is not created again, because {protection.reason} since")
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
