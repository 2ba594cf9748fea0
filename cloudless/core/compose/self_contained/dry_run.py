"""Summarize the steps of `plan_up` as one action per service."""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import Enum

from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.project_workloads import get_service_name
from cloudless.core.compose.plan.steps import RestartReason, UpPlan
from cloudless.core.compose.plan.up import list_deferred, list_orphans, plan_up
from cloudless.core.compose.self_contained.inputs_and_outputs import Requirement


class Action(Enum):
    CREATE = "create"
    CHANGE = "change"
    RESTART = "restart"
    UNCHANGED = "unchanged"
    ORPHAN = "orphan"


@dataclass(frozen=True, slots=True)
class WorkloadChange:
    """The effect of applying the manifest of a service. `replaces_tasks` is true if the template changes."""

    is_changed: bool = False
    replaces_tasks: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class ServiceOutcome:
    """`may_change` is true if an unchanged service gets new tasks in case an uncertain requirement has changed."""

    service: str
    workload: str
    action: Action
    restart_reason: RestartReason | None = None
    may_change: bool = False


def predict_services(
    desired: DesiredProject,
    observed: ObservedProject,
    changes: Mapping[str, WorkloadChange],
    requirements: Sequence[Requirement],
    outdated: Collection[str],
) -> list[ServiceOutcome]:
    """Return the services in start order, followed by the orphans. See `plan_up` for `outdated`."""
    certain = [requirement for requirement in requirements if requirement.is_certain]
    plan, updated = _plan_with(certain, desired, observed, changes, outdated)
    possible = _plan_with(requirements, desired, observed, changes, outdated)[0].startup.renewed
    reasons = dict.fromkeys(list_deferred(plan.applies), RestartReason.EXITED)
    reasons |= {restart.service: restart.reason for restart in plan.startup.restarts}

    def choose_action(service: str) -> Action:
        if service not in observed.services:
            return Action.CREATE
        if changes[service].is_changed or service in updated:
            return Action.CHANGE
        return Action.RESTART if service in reasons else Action.UNCHANGED

    services = [
        ServiceOutcome(
            service=service,
            workload=manifest["metadata"]["name"],
            action=choose_action(service),
            restart_reason=reasons.get(service),
            may_change=choose_action(service) is Action.UNCHANGED and service in possible,
        )
        for service, manifest in desired.conversion.manifests.items()
    ]
    return services + [
        ServiceOutcome(service=get_service_name(orphan), workload=orphan.record.name, action=Action.ORPHAN)
        for orphan in list_orphans(desired, observed)
    ]


def _plan_with(
    uploads: Sequence[Requirement],
    desired: DesiredProject,
    observed: ObservedProject,
    changes: Mapping[str, WorkloadChange],
    outdated: Collection[str],
) -> tuple[UpPlan, set[str]]:
    """Plan as if `uploads` had new content. Return the plan and the deployed services that get a new template.

    A new image, folder or reference changes the template. A new version of a secret or config requires a restart.
    """
    updated = {service for service, change in changes.items() if change.replaces_tasks}
    outdated = set(outdated)
    for upload in uploads:
        for service in (service for service in upload.services if service in observed.services):
            if upload.kind in ("secret", "config") and upload.exists:
                outdated.add(observed.services[service].record.name)
            else:
                updated.add(service)
    return plan_up(desired, observed, updated=updated, outdated=outdated), updated
