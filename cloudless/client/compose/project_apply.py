"""Apply the manifests of `compose up`, and restart the services that need new tasks.

From feature level 0.6, one request carries all changes. Below that level, or if the changes do not fit in one
transaction, the client sends each restart itself.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.manifest_apply import Manifests, apply_manifests, apply_project
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.project_resources import Values, list_outdated
from cloudless.client.compose.service_startup import execute_restarts, report_reruns
from cloudless.client.progress import report, warn
from cloudless.core.compose.convert.inputs_and_outputs import Conversion
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.observed_state import ObservedProject
from cloudless.core.compose.plan.steps import ApplyStep, RestartReason, StartupPlan
from cloudless.core.compose.plan.up import (
    build_manifests,
    list_deferred,
    list_removals,
    list_updated,
    merge_into_apply,
    plan_apply,
    plan_startup,
)
from cloudless.core.reason_codes import ReasonCode
from cloudless.rpc import codec
from cloudless.rpc.compose_startup import build_startup
from cloudless.rpc.v1.objects_pb2 import ReleaseSource
from cloudless.rpc.v1.workload_pb2 import (
    ApplyResult,
    ApplyWorkloadRequest,
    ApplyWorkloadResponse,
    ComposeStartup,
    ResolvedImages,
)

_VERSION_FIELDS = ("secrets[].version", "files[].version")


def apply_with_startup(
    deployment: Deployment,
    desired: DesiredProject,
    values: Values,
    dry_run: Mapping[str, ApplyResult],
    images: ResolvedImages | None,
) -> tuple[dict[str, ApplyResult], StartupPlan]:
    """Send the manifests, the restarts and the starts in one request. The cluster then needs no further requests."""
    client, namespace, conversion = deployment.client, deployment.namespace, desired.conversion
    before = read_observed_project(client, namespace)  # A job may have exited while the images were being built.
    outdated = list_outdated(client, namespace, values)
    applies = plan_apply(desired, before, outdated)
    preview = apply_manifests(client, conversion, conversion.manifests, dry_run=True)
    updated = list_updated(deployment.observed, before)
    updated.update(
        service for service, result in zip(conversion.manifests, preview, strict=True) if result.starts_rollout
    )
    created = conversion.manifests.keys() - before.services.keys()
    plan = plan_startup(desired, applies, before, before, created=created, updated=updated, outdated=outdated)
    applies, plan = merge_into_apply(applies, plan)
    manifests = build_manifests(desired, applies)
    startup = build_startup(before, plan)
    startup.removed.extend(orphan.record.name for orphan in list_removals(desired, deployment.observed))
    response = _submit(deployment, conversion, manifests, startup, images)
    results = dict(zip(manifests, response.results, strict=True))
    _report_results(results, plan, dry_run, outdated)
    reruns = (step.service for step in plan.restarts if step.reason is RestartReason.EXITED)
    report_reruns(service for service in reruns if service not in plan.renewed)
    _record_release(deployment, response)
    return results, plan


def _submit(
    deployment: Deployment,
    conversion: Conversion,
    manifests: Manifests,
    startup: ComposeStartup | None,
    images: ResolvedImages | None,
) -> ApplyWorkloadResponse:
    """Apply the manifests. Raises Conflict if another deployment has interfered."""
    options = ApplyWorkloadRequest(
        compose=startup,
        images=images,
        source=codec.to_message(deployment.source, ReleaseSource),
        if_newest_release=deployment.reviewed_release,
        upgrade_orders=deployment.data_upgrades.orders,
    )
    if deployment.reviewed_release is not None:
        options.if_newest_digests.extend(upload.digest for upload in deployment.uploads)
    return apply_project(deployment.client, conversion, manifests, options)


def _record_release(deployment: Deployment, response: ApplyWorkloadResponse) -> None:
    deployment.release = response.release
    if response.release:
        report(f"created release {response.release}")
    if response.release_too_large:
        warn(f"release {response.release} is too large to store, so `compose rollback` cannot restore it later")


def apply_then_restart(
    deployment: Deployment,
    desired: DesiredProject,
    values: Values,
    dry_run: Mapping[str, ApplyResult],
    images: ResolvedImages | None,
) -> tuple[dict[str, ApplyResult], ObservedProject, StartupPlan]:
    """Send the manifests and then each restart. The caller does the starts."""
    client, namespace = deployment.client, deployment.namespace
    before = read_observed_project(client, namespace)  # A job may have exited while the images were being built.
    applies = plan_apply(desired, before, list_outdated(client, namespace, values))
    results = _apply(deployment, desired, applies, images)
    current = read_observed_project(client, namespace)
    outdated = list_outdated(client, namespace, values)
    created = current.services.keys() - deployment.observed.services.keys()
    updated = list_updated(deployment.observed, current)
    plan = plan_startup(desired, applies, before, current, created=created, updated=updated, outdated=outdated)
    execute_restarts(client, current, plan)
    _report_results(results, plan, dry_run, outdated)
    report_reruns(service for service in list_deferred(applies) if service not in plan.renewed)
    report_reruns(step.service for step in plan.restarts if step.reason is RestartReason.EXITED)
    return results, current, plan


def _apply(
    deployment: Deployment, desired: DesiredProject, applies: Sequence[ApplyStep], images: ResolvedImages | None
) -> dict[str, ApplyResult]:
    """Apply all manifests in a single request. Stopping a deferred service is not reported as a change."""
    client, conversion, deferred = deployment.client, desired.conversion, list_deferred(applies)
    dry_run = apply_manifests(client, conversion, conversion.manifests, dry_run=True) if deferred else ()
    manifests = build_manifests(desired, applies)
    response = _submit(deployment, conversion, manifests, None, images) if manifests else ApplyWorkloadResponse()
    _record_release(deployment, response)
    results = dict(zip(manifests, response.results, strict=True))
    for service, planned in zip(conversion.manifests, dry_run, strict=False):
        if service in deferred:
            results[service].action = planned.action
            results[service].changed_fields[:] = planned.changed_fields
    return results


def _report_results(
    results: Mapping[str, ApplyResult], plan: StartupPlan, dry_run: Mapping[str, ApplyResult], outdated: Collection[str]
) -> None:
    warnings = {}
    for service, result in results.items():
        result.action = "changed" if result.action == "unchanged" and service in plan.renewed else result.action
        reported = dry_run[service].warnings if service in dry_run else ()
        warnings[service] = _report_result(service, result, reported, outdated=result.name in outdated)
    warn_about_services(warnings)


def _report_result(service: str, result: ApplyResult, reported: Sequence[str], *, outdated: bool) -> list[str]:
    """Report the action, and return the warnings that remain to be reported."""
    if result.action != "unchanged":
        changed = list(result.changed_fields)
        if outdated:  # The new versions are reported once, whether or not the apply has already selected them.
            changed = [field for field in changed if field not in _VERSION_FIELDS] + ["secrets or configs"]
        fields = ", ".join(changed)
        report(f"{service} {result.action}{f': {fields}' if fields else ''}")
    value_warnings = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
    if outdated:  # `up` has just restarted the tasks, so this warning no longer applies.
        for warning in value_warnings:
            result.warnings.remove(warning)
            result.reason_codes.pop(warning, None)
    return [warning for warning in result.warnings if warning not in reported or warning in value_warnings]
