"""Apply the manifests of `compose up`, and restart the services that need new tasks.

From feature level 0.6, one request carries all changes. Below that level, or if the changes do not fit in one
transaction, the client sends each restart itself.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.manifest_apply import Manifests, apply_project
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.project_resources import Values, list_outdated, store_values
from cloudless.client.compose.releases.uploads import list_uploads, upload_values
from cloudless.client.compose.service_startup import execute_restarts, report_reruns
from cloudless.client.progress import report, warn
from cloudless.core import feature_gates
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
from cloudless.core.secrets.references import list_references
from cloudless.rpc import codec
from cloudless.rpc.compose_startup import build_startup
from cloudless.rpc.v1.common_pb2 import Upload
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
    new_values = upload_values(deployment, values)
    outdated = list_outdated(client, namespace, values) | _list_users(before, new_values)
    applies = plan_apply(desired, before, outdated)
    uploads = [*list_uploads(deployment), *new_values]
    preview = _preview(deployment, conversion, images, uploads)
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
    response = _submit(deployment, conversion, manifests, startup, images, uploads)
    for value in new_values:
        report(f"{value.kind} {value.name} replaced (version {value.version})")
    results = dict(zip(manifests, response.results, strict=True))
    _report_results(results, plan, dry_run, outdated)
    reruns = (step.service for step in plan.restarts if step.reason is RestartReason.EXITED)
    report_reruns(service for service in reruns if service not in plan.renewed)
    _record_release(deployment, response)
    return results, plan


def _list_users(project: ObservedProject, values: Sequence[Upload]) -> set[str]:
    names = {(value.kind, value.name) for value in values}
    return {
        workload.record.name
        for workload in project.services.values()
        if any((use.kind.value, use.name) in names for use in list_references(workload.record.spec))
    }


def _preview(
    deployment: Deployment, conversion: Conversion, images: ResolvedImages | None, uploads: Sequence[Upload]
) -> Sequence[ApplyResult]:
    options = ApplyWorkloadRequest(dry_run=True, images=images, uploads=uploads)
    return apply_project(deployment.client, conversion, conversion.manifests, options).results


def _submit(
    deployment: Deployment,
    conversion: Conversion,
    manifests: Manifests,
    startup: ComposeStartup | None,
    images: ResolvedImages | None,
    uploads: Sequence[Upload],
) -> ApplyWorkloadResponse:
    """Apply the manifests. Raises Conflict if another deployment has interfered, or NotFound if an upload is gone."""
    options = ApplyWorkloadRequest(
        compose=startup,
        images=images,
        source=codec.to_message(deployment.source, ReleaseSource),
        if_newest_release=deployment.reviewed_release,
        upgrade_orders=deployment.data_upgrades.orders,
        uploads=uploads,
    )
    if deployment.reviewed_release is not None and not uploads:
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
    if deployment.supports(feature_gates.PENDING_UPLOADS):  # Large values may not fit in the apply's transaction.
        store_values(client, namespace, values, deployment.inventory)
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
    conversion, deferred, uploads = desired.conversion, list_deferred(applies), list_uploads(deployment)
    dry_run = _preview(deployment, conversion, images, uploads) if deferred else ()
    manifests = build_manifests(desired, applies)
    response = (
        _submit(deployment, conversion, manifests, None, images, uploads) if manifests else ApplyWorkloadResponse()
    )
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
