"""Plan `compose up`.

A deployment has three phases, and each phase has a function: `list_removals`, `plan_apply` and `plan_startup`.
`compose up` calls each function with the state that it observes just before the phase, because a build can take
minutes. `plan_up` calls the same functions with a single observation to predict the whole deployment.

`outdated` always names the workloads whose tasks use an outdated version of one of the project's secrets or configs.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import replace

from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import Manifest, as_stopped, list_dependencies
from cloudless.core.compose.plan.observed_state import ObservedProject, ObservedWorkload
from cloudless.core.compose.plan.project_workloads import is_stopped, list_awaited
from cloudless.core.compose.plan.steps import ApplyMode, ApplyStep, RestartReason, RestartStep, StartupPlan, UpPlan


def plan_up(
    desired: DesiredProject, observed: ObservedProject, *, updated: Collection[str] = (), outdated: Collection[str] = ()
) -> UpPlan:
    """Predict the steps of `compose up`. `updated` lists the services whose template the apply would change."""
    orphans = tuple(orphan.record.name for orphan in list_orphans(desired, observed))
    removals = tuple(orphan.record.name for orphan in list_removals(desired, observed))
    applies = plan_apply(desired, observed, outdated)
    created = desired.conversion.manifests.keys() - observed.services.keys()
    startup = plan_startup(desired, applies, observed, observed, created=created, updated=updated, outdated=outdated)
    return UpPlan(orphans=orphans, removals=removals, applies=applies, startup=startup)


def list_orphans(desired: DesiredProject, observed: ObservedProject) -> list[ObservedWorkload]:
    """Return the project's workloads that are no longer needed (orphans). These are finished one-off tasks, and
    services that are no longer in the Compose files.
    """
    manifests = desired.full_conversion.manifests
    declared = (*manifests, *desired.project.disabled)
    names = {manifest["metadata"]["name"] for manifest in manifests.values()}
    removed = [
        workload
        for service, workload in observed.services.items()
        if service not in declared and workload.record.name not in names
    ]
    return removed + [workload for workload in observed.one_offs if workload.is_finished]


def list_removals(desired: DesiredProject, observed: ObservedProject) -> list[ObservedWorkload]:
    """Return the orphans that are removed before the apply."""
    return list_orphans(desired, observed) if desired.remove_orphans else []


def plan_apply(desired: DesiredProject, observed: ObservedProject, outdated: Collection[str]) -> tuple[ApplyStep, ...]:
    """Decide for each service whether it is applied as running or as stopped.

    An exited service is deferred if another service depends on it or if its values are outdated. Otherwise, new tasks
    of dependent services would mistake the previous run for the run that they are waiting for, or the service would
    first run with outdated values.
    """
    manifests = desired.conversion.manifests
    must_wait = {name for workload in observed.services.values() for name in list_awaited(workload)}
    must_wait.update(outdated, *map(list_dependencies, manifests.values()))

    def choose_mode(workload: ObservedWorkload | None) -> ApplyMode:
        if workload is None:
            return ApplyMode.RUNNING
        if is_stopped(workload):
            return ApplyMode.STOPPED
        is_deferred = workload.has_exited and not workload.active and workload.record.name in must_wait
        return ApplyMode.DEFERRED if is_deferred else ApplyMode.RUNNING

    return tuple(ApplyStep(service, choose_mode(observed.services.get(service))) for service in manifests)


def build_manifests(desired: DesiredProject, applies: Sequence[ApplyStep]) -> dict[str, Manifest]:
    """Return the manifests that the apply steps send to the cluster, keyed by service."""
    manifests = desired.conversion.manifests
    return {
        step.service: manifests[step.service] if step.mode is ApplyMode.RUNNING else as_stopped(manifests[step.service])
        for step in applies
    }


def list_deferred(applies: Sequence[ApplyStep]) -> list[str]:
    return [step.service for step in applies if step.mode is ApplyMode.DEFERRED]


def list_updated(before: ObservedProject, current: ObservedProject) -> set[str]:
    """Return the services whose template has changed between two observations."""
    return {
        service
        for service, workload in current.services.items()
        if service in before.services
        and before.services[service].record.rollout_generation != workload.record.rollout_generation
    }


def plan_startup(
    desired: DesiredProject,
    applies: Sequence[ApplyStep],
    before: ObservedProject,
    current: ObservedProject,
    *,
    created: Collection[str],
    updated: Collection[str],
    outdated: Collection[str],
) -> StartupPlan:
    """Plan the restarts and starts that follow the apply.

    `before` and `current` are observed before and after the apply. `created` lists the new services, and `updated`
    lists the services that got a new template.
    """
    applied, deferred = {step.service for step in applies}, list_deferred(applies)
    new, replaced = applied.intersection(created), applied.intersection(updated)
    restarts = []
    for service, workload in current.services.items():
        should_run = service in deferred or not is_stopped(workload)
        follows = should_run and not replaced.isdisjoint(desired.conversion.prerequisites.restarts.get(service, ()))
        recreate = service in desired.recreated
        if service in applied and workload.record.name in outdated:
            reason = RestartReason.NEW_VALUES
        elif service not in new and service not in replaced and (recreate or follows):
            reason = RestartReason.REQUESTED if recreate else RestartReason.DEPENDENCY
        else:
            continue
        restarts.append(RestartStep(service, reason, recreate))
        replaced.add(service)
    renewed = frozenset(new | replaced)
    awaited = {service: workload for service, workload in current.services.items() if service in applied | renewed}
    starts = tuple(service for service, workload in awaited.items() if service in deferred or is_stopped(workload))
    # A service that exited only after the apply has already run, so it is not restarted.
    in_progress = {service for service, workload in before.services.items() if not workload.has_exited}
    restarts += [
        RestartStep(service, RestartReason.EXITED)
        for service, workload in awaited.items()
        if workload.has_exited and service not in starts and service not in renewed | in_progress
    ]
    unfetched = {service for service, workload in before.services.items() if workload.prefetch_failures}
    unfetched -= renewed | {*starts, *(step.service for step in restarts)}
    restarts += [RestartStep(service, RestartReason.IMAGE_UNAVAILABLE) for service in awaited if service in unfetched]
    unprepared = {service for service, workload in before.services.items() if workload.has_failed_pre_deploy}
    unprepared -= renewed | {*starts, *(step.service for step in restarts)}
    restarts += [RestartStep(service, RestartReason.PRE_DEPLOY_FAILED) for service in awaited if service in unprepared]
    not_applied_yet = (step.service for step in applies if step.service not in current.services)
    return StartupPlan(restarts=tuple(restarts), starts=starts, awaited=(*awaited, *not_applied_yet), renewed=renewed)


def merge_into_apply(applies: Sequence[ApplyStep], plan: StartupPlan) -> tuple[tuple[ApplyStep, ...], StartupPlan]:
    """Adapt the steps to a transaction that commits the restarts together with the apply.

    A deferred service then does not have to be stopped, because its dependents never see its previous run.
    """
    deferred, restarted = list_deferred(applies), {step.service for step in plan.restarts}
    reruns = (RestartStep(service, RestartReason.EXITED) for service in deferred if service not in restarted)
    return (
        tuple(ApplyStep(step.service) if step.service in deferred else step for step in applies),
        replace(
            plan,
            restarts=(*plan.restarts, *reruns),
            starts=tuple(service for service in plan.starts if service not in deferred),
        ),
    )
