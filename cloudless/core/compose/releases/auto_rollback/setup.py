"""Choose, when a release is created, which services the leader monitors and which release it restores."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import replace

from cloudless.core.compose.releases.auto_rollback.data_safety import is_downgrade, update_protections
from cloudless.core.compose.releases.auto_rollback.mounted_files import differs_only_in_single_files, measure_startup_ms
from cloudless.core.compose.releases.rollback_target import exclude_reverted
from cloudless.core.compose.releases.service_state import ServiceState, observe_services
from cloudless.core.compose.releases.services import Services, is_stopped, list_services, map_released, stays_stopped
from cloudless.core.model import AutoRollback, ProtectedService, ReleaseSummary, WorkloadRecord
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks.task_template import same_task_template


def build_auto_rollback(
    view: View,
    namespace: str,
    services: Services,
    earlier: Sequence[ReleaseSummary],
    now_ms: int,
    removed: Collection[str],
) -> AutoRollback | None:
    """Return None if the project has no safe releases, is not running, or has no release that is known to work.

    `removed` lists the orphans that the command has removed before its apply.
    """
    deployed = list_services(view, namespace)
    if not (deployed and earlier and any(record.spec.rollout.rollback_release for record in services.values())):
        return None
    previous = earlier[-1]
    states = observe_services(view, namespace, previous.number, now_ms)
    inherited = previous.auto_rollback or AutoRollback()
    unfinished = inherited.workloads if previous.is_monitored else ()
    workloads = tuple(
        name
        for name, record in sorted(services.items())
        if not stays_stopped(record) and (name in unfinished or _is_changed(deployed.get(name), record))
    )
    if not workloads:
        return None
    orphans = (name for name in map_released(view, namespace, previous.number) if name in removed)
    gone = tuple(sorted({*deployed, *orphans} - services.keys()))
    if previous.has_succeeded or _are_working(states, workloads):
        startup_ms = 0 if gone else _predict_startup_ms(states, {name: services[name] for name in workloads})
        return AutoRollback(target_number=previous.number, workloads=workloads, removed=gone, startup_ms=startup_ms)
    succeeded = (release.number for release in exclude_reverted(earlier) if release.has_succeeded)
    if not (number := inherited.target_number or next(succeeded, 0)):
        return None
    target = map_released(view, namespace, number)
    protections = update_protections(inherited.protections, states.values(), target, previous.number)
    return AutoRollback(
        target_number=number,
        workloads=workloads,
        removed=tuple(sorted({*gone, *inherited.removed})),
        protections=tuple(
            entry for entry in protections if not _is_overruled(view, namespace, entry, target, services)
        ),
    )


def _predict_startup_ms(states: Mapping[str, ServiceState], changed: Services) -> int:
    """Return the services' last startup time if a release changes only their configuration files, and otherwise 0."""
    if changed.keys() - states.keys():
        return 0
    specs = [(record.spec, states[name].record.spec) for name, record in changed.items()]
    if all(same_task_template(*pair) for pair in specs) or not all(
        differs_only_in_single_files(*pair) for pair in specs
    ):
        return 0
    return measure_startup_ms(states[name] for name in changed)


def _is_overruled(
    view: View, namespace: str, protection: ProtectedService, target: Services, services: Services
) -> bool:
    versions, name = (map_released(view, namespace, protection.number), target, services), protection.workload
    return all(name in version for version in versions) and is_downgrade(*(version[name].spec for version in versions))


def _is_changed(before: WorkloadRecord | None, after: WorkloadRecord) -> bool:
    """Restarts count, but metadata and rollout settings cannot break a service."""
    if before is None or is_stopped(before) or before.task_generation != after.task_generation:
        return True
    return replace(before.spec, rollout=after.spec.rollout) != after.spec


def _are_working(states: Mapping[str, ServiceState], workloads: Sequence[str]) -> bool:
    """Return whether a release that has failed elsewhere is a good target for the given services."""
    changed = [states[name] for name in workloads if name in states]
    if not changed or any(state.is_undone for state in states.values()):
        return False
    return all(not is_stopped(state.record) and not state.find_failure() and state.is_ready() for state in changed)
