"""Implement `compose plan`, which is a dry run of `compose up`. It does not write, build or push anything."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

from cloudless.client.compose.conversion_notes import report_conversion_notes
from cloudless.client.compose.deployment.cluster_facts import ClusterFacts
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.deployment.validation import build_placeholders
from cloudless.client.compose.manifest_text import dump_manifests
from cloudless.client.compose.migration.stored_record import was_handed_back
from cloudless.client.compose.migration.takeover.choice import announce_takeover
from cloudless.client.compose.pending_uploads import Difference, list_differences
from cloudless.client.compose.project_resources import list_outdated, read_values
from cloudless.client.compose.releases.restore_points import report_planned_point
from cloudless.client.compose.safeguards.common_ports import plan_with_free_ports
from cloudless.client.compose.safeguards.deployment_confirmation import explain_conflicts, report_effects
from cloudless.client.compose.safeguards.fact_collection import add_risk_facts, collect_facts, prefetch_risk_facts
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.compose.start_first_advice import suggest_start_first
from cloudless.client.progress import report, warn
from cloudless.client.transport.read_cache import prefetch_meanwhile
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.inventory import list_missing_external_values, strip_missing_references
from cloudless.core.compose.plan.manifests import Manifest
from cloudless.core.compose.plan.steps import RestartReason, UpPlan
from cloudless.core.compose.plan.up import list_deferred, list_orphans, plan_up
from cloudless.core.compose.safeguards.table import Violation, list_risks, list_violations
from cloudless.errors import Conflict
from cloudless.rpc.v1.compose_pb2 import PlanRestorePointRequest
from cloudless.rpc.v1.workload_pb2 import PlannedWorkload

MAY_CHANGE = "may change"
"""The action shown for a workload whose only possible change is content that cannot be compared."""


def dry_run_deployment(
    invocation: Invocation, prepared: PreparedProject, *, remove_orphans: bool = False
) -> tuple[list[str], Sequence[PlannedWorkload], Conflict | None]:
    """Compute the changes that `compose up` would make. Return descriptions of the uploads and restarts, the plan for
    each workload, and the error with which `compose up` fails unless an admin frees the common ports.

    The changed fields in the plans do not include content that has not been uploaded yet.
    """
    conversion, inventory = prepared.conversion, prepared.cluster.inventory
    report_conversion_notes(conversion, is_handed_back=was_handed_back(prepared.cluster))
    desired = replace(prepared.desired, remove_orphans=remove_orphans)
    facts = collect_facts(invocation.client, prepared, desired, list(conversion.manifests))
    _report_violations(list_violations(facts))
    values = read_values(conversion.prerequisites)
    orphans = list_orphans(prepared.desired, prepared.cluster.observed) if remove_orphans else []
    placeholders = build_placeholders(orphans)
    with (
        prefetch_risk_facts(invocation.client, prepared, values),
        explain_conflicts(invocation.client, prepared, facts),
    ):
        port_steps, planned, port_conflict = plan_with_free_ports(
            invocation.client, prepared.conversion, strip_missing_references(conversion, inventory) | placeholders
        )
    values, secrets = check_values(invocation.client, prepared, values)
    planned = [workload for workload in planned if workload.name not in placeholders]
    if invocation.hooks.offers_takeover:
        announce_takeover(invocation.client, prepared)
    _report_notes(prepared)
    planned_actions = {workload.name: workload.action for workload in planned}
    actions = {
        service: planned_actions.get(manifest["metadata"]["name"], "")
        for service, manifest in conversion.manifests.items()
    }
    facts = add_risk_facts(invocation.client, prepared, facts, actions, secrets)
    risks = list_risks(facts)
    report_effects(invocation.client, prepared, facts)
    invocation.review.show(risks)
    differences = list_differences(invocation.client, prepared, values)
    outdated = list_outdated(invocation.client, invocation.namespace, values)
    updated = {service for difference in differences if difference.is_certain for service in difference.services}
    replaced = {workload.name for workload in planned if workload.changes_template}
    updated.update(
        service for service, manifest in conversion.manifests.items() if manifest["metadata"]["name"] in replaced
    )
    plan = plan_up(prepared.desired, prepared.cluster.observed, updated=updated, outdated=outdated)
    _set_action(prepared.conversion, planned, plan, "changed")
    updated.update(service for difference in differences for service in difference.services)
    _set_action(
        prepared.conversion, planned, plan_up(prepared.desired, prepared.cluster.observed, updated=updated), MAY_CHANGE
    )
    reports = []
    if not port_conflict and any(workload.action != "unchanged" for workload in planned):
        request = _build_point_request(prepared, placeholders, differences)
        reports.append(partial(report_planned_point, invocation.client, request))
    with prefetch_meanwhile(*reports):
        suggest_start_first(invocation.client, invocation.namespace, planned)
    for show_report in reports:
        show_report()
    return (
        [
            *port_steps,
            *(f"{orphan.record.name} would be removed" for orphan in orphans),
            *(difference.description for difference in differences),
            *_describe_restarts(prepared.cluster, prepared.conversion, plan),
        ],
        planned,
        port_conflict,
    )


def _build_point_request(
    prepared: PreparedProject, placeholders: Mapping[str, Manifest], differences: Sequence[Difference]
) -> PlanRestorePointRequest:
    manifests = {**strip_missing_references(prepared.conversion, prepared.cluster.inventory), **placeholders}

    def list_workloads(image_source: str) -> list[str]:
        selected = (difference for difference in differences if difference.image_source == image_source)
        return [manifests[service]["metadata"]["name"] for difference in selected for service in difference.services]

    return PlanRestorePointRequest(
        manifest=dump_manifests(manifests.values()),
        built_workloads=list_workloads("local"),
        pulled_workloads=list_workloads("registry"),
    )


def _report_violations(violations: Sequence[Violation]) -> None:
    for error, stops_plan in violations:
        if stops_plan:
            raise error
        warn(f"{error.message}, so `up` would stop; {error.hint}")


def _report_notes(prepared: PreparedProject) -> None:
    for problem in list_missing_external_values(prepared.conversion, prepared.cluster.inventory):
        warn(str(problem))
    for orphan in list_orphans(prepared.desired, prepared.cluster.observed):
        report(f"note: {orphan.record.name} is no longer in the project")


def _set_action(conversion: Conversion, planned: Sequence[PlannedWorkload], plan: UpPlan, action: str) -> None:
    """Show `action` instead of "unchanged" for the services that get new tasks in `plan`, and mark interruptions."""
    manifests = conversion.manifests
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


def _describe_restarts(cluster: ClusterFacts, conversion: Conversion, plan: UpPlan) -> Iterator[str]:
    """Describe the restarts that the plans of the workloads do not explain.

    A selected service that is restarted together with its dependency is already shown as changed.
    """
    selected = conversion.manifests
    restarted = {
        step.service
        for step in plan.startup.restarts
        if step.reason is not RestartReason.DEPENDENCY or step.service not in selected
    }
    restarted.update(list_deferred(plan.applies))
    for service, workload in cluster.observed.services.items():
        if service in restarted or (service in plan.startup.renewed and workload.has_exited):
            yield f"{service} would be restarted"
