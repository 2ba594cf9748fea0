"""Implement `compose plan`, which is a dry run of `compose up`. It does not write, build or push anything."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from cloudless.client.compose.conversion_notes import report_conversion_notes
from cloudless.client.compose.deployment import Deployment, build_placeholders
from cloudless.client.compose.hand_back.stored_record import was_handed_back
from cloudless.client.compose.pending_uploads import list_differences
from cloudless.client.compose.project_resources import list_outdated, read_values
from cloudless.client.compose.safeguards.common_ports import plan_with_free_ports
from cloudless.client.compose.safeguards.deployment_confirmation import DeploymentReview
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.compose.takeover.hook import NO_TAKEOVER, TakeoverHook
from cloudless.client.progress import report, warn
from cloudless.core.compose.plan.inventory import list_missing_external_values, strip_missing_references
from cloudless.core.compose.plan.steps import RestartReason, UpPlan
from cloudless.core.compose.plan.up import list_deferred, list_orphans, plan_up
from cloudless.core.compose.safeguards.table import Violation
from cloudless.errors import Conflict
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

MAY_CHANGE = "may change"
"""The action shown for a workload whose only possible change is content that cannot be compared."""


def dry_run_deployment(
    deployment: Deployment, takeover_hook: TakeoverHook = NO_TAKEOVER, *, remove_orphans: bool = False
) -> tuple[list[str], Sequence[PlannedWorkload], Conflict | None]:
    """Compute the changes that `compose up` would make. Return descriptions of the uploads and restarts, the plan for
    each workload, and the error with which `compose up` fails unless an admin frees the common ports.

    The changed fields in the plans do not include content that has not been uploaded yet.
    """
    conversion, inventory = deployment.conversion, deployment.inventory
    report_conversion_notes(conversion, is_handed_back=was_handed_back(deployment))
    desired = replace(deployment.desired, remove_orphans=remove_orphans)
    review = DeploymentReview(deployment, desired, list(conversion.manifests))
    _report_violations(review.violations)
    values, secrets = check_values(deployment, read_values(conversion.prerequisites))
    orphans = list_orphans(deployment.desired, deployment.observed) if remove_orphans else []
    placeholders = build_placeholders(orphans)
    with review.explain_conflicts():
        port_steps, planned, port_conflict = plan_with_free_ports(
            deployment, strip_missing_references(conversion, inventory) | placeholders
        )
    planned = [workload for workload in planned if workload.name not in placeholders]
    for line in takeover_hook.describe(deployment):
        report(line)
    _report_notes(deployment)
    planned_actions = {workload.name: workload.action for workload in planned}
    actions = {
        service: planned_actions.get(manifest["metadata"]["name"], "")
        for service, manifest in conversion.manifests.items()
    }
    risks = review.find_risks(actions, secrets)
    review.report_effects()
    deployment.review.show(risks)
    differences = list_differences(deployment, values)
    outdated = list_outdated(deployment.client, deployment.namespace, values)
    updated = {service for difference in differences if difference.is_certain for service in difference.services}
    replaced = {workload.name for workload in planned if workload.changes_template}
    updated.update(
        service for service, manifest in conversion.manifests.items() if manifest["metadata"]["name"] in replaced
    )
    plan = plan_up(deployment.desired, deployment.observed, updated=updated, outdated=outdated)
    _set_action(deployment, planned, plan, "changed")
    updated.update(service for difference in differences for service in difference.services)
    _set_action(deployment, planned, plan_up(deployment.desired, deployment.observed, updated=updated), MAY_CHANGE)
    return (
        [
            *port_steps,
            *(f"{orphan.record.name} would be removed" for orphan in orphans),
            *(difference.description for difference in differences),
            *_describe_restarts(deployment, plan),
        ],
        planned,
        port_conflict,
    )


def _report_violations(violations: Sequence[Violation]) -> None:
    for error, stops_plan in violations:
        if stops_plan:
            raise error
        warn(f"{error.message}, so `up` would stop; {error.hint}")


def _report_notes(deployment: Deployment) -> None:
    for problem in list_missing_external_values(deployment.conversion, deployment.inventory):
        warn(str(problem))
    for orphan in list_orphans(deployment.desired, deployment.observed):
        report(f"note: {orphan.record.name} is no longer in the project")


def _set_action(deployment: Deployment, planned: Sequence[PlannedWorkload], plan: UpPlan, action: str) -> None:
    """Show `action` instead of "unchanged" for the services that get new tasks in `plan`, and mark interruptions."""
    manifests = deployment.conversion.manifests
    services = {manifest["metadata"]["name"]: service for service, manifest in manifests.items()}
    restarted = {step.service for step in plan.startup.restarts if step.reason is RestartReason.DEPENDENCY}
    for workload in planned:
        if (service := services.get(workload.name, "")) not in plan.startup.renewed:
            continue
        if workload.action == "unchanged":
            workload.action = action
        if service in restarted and manifests[service]["spec"].get("replicas", 1) == 1:
            workload.interruption_reason = workload.interruption_reason or "it is being restarted"
        workload.interrupted = bool(workload.interruption_reason)


def _describe_restarts(deployment: Deployment, plan: UpPlan) -> Iterator[str]:
    """Describe the restarts that the plans of the workloads do not explain.

    A selected service that is restarted together with its dependency is already shown as changed.
    """
    selected = deployment.conversion.manifests
    restarted = {
        step.service
        for step in plan.startup.restarts
        if step.reason is not RestartReason.DEPENDENCY or step.service not in selected
    }
    restarted.update(list_deferred(plan.applies))
    for service, workload in deployment.observed.services.items():
        if service in restarted or (service in plan.startup.renewed and workload.has_exited):
            yield f"{service} would be restarted"
