"""Apply the manifests of a deployment, and restart the services that need new tasks.

One request carries all changes. If they do not fit in one transaction, the client sends each restart itself.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployed_project import list_workloads
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.manifest_apply import Manifests, apply_project
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.project_resources import Values, list_outdated, list_stored, store_values
from cloudless.client.compose.releases.history import list_releases, suggest_rollback
from cloudless.client.compose.releases.release_wait import ReleaseWait
from cloudless.client.compose.releases.uploads import to_messages, upload_again, upload_values
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.compose.service_startup import execute_restarts, report_reruns, run_services
from cloudless.client.operations.artifacts.artifact_push import PushedArtifact
from cloudless.client.progress import report, warn
from cloudless.client.transport.read_cache import bypass_cache, prefetch_meanwhile
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import name_changes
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
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.secrets.references import list_references
from cloudless.errors import Conflict, NotFound, RolloutFailed, TooLarge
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

NOTHING_DEPLOYED = "interrupted before the deployment started, so no service was changed"
_DEPLOYMENT_CONTINUES = "the deployment continues in the cluster; run `cloudless compose ps` to check its progress"
_RETRIES_MAX = 3
_VERSION_FIELDS = ("secrets[].version", "files[].version")


@dataclass(frozen=True, slots=True, kw_only=True)
class Submission:
    """Everything that the apply of a reviewed and uploaded project sends.

    `desired` has the services to apply. The warnings in their `dry_run` have already been reported. A release after
    `reviewed_release` needs a confirmation, unless that is None or the kinds of its risks are `accepted`.
    `upgrade_orders` has the conversion of each volume, to whose result the apply switches.
    `is_undone_on_exit` means that the client undoes the deployment if it is interrupted, as during a takeover.
    """

    prepared: PreparedProject
    desired: DesiredProject
    values: Values
    dry_run: Mapping[str, ApplyResult]
    images: ResolvedImages
    uploads: Sequence[PushedArtifact]
    reviewed_release: int | None
    accepted: Collection[RiskKind] = ()
    upgrade_orders: Mapping[str, str] = field(default_factory=dict)
    is_undone_on_exit: bool = False


@dataclass(frozen=True, slots=True, kw_only=True)
class AppliedProject:
    """The result of an apply. `release` is the number of the release that it has created, or 0.

    `plan` has the services to wait for. Unless it has `starts`, the cluster completes the deployment by itself.
    """

    results: Mapping[str, ApplyResult]
    release: int
    observed: ObservedProject
    plan: StartupPlan


def apply_submission(invocation: Invocation, submission: Submission) -> AppliedProject:
    """Apply again if another deployment was first and the user accepts that, or if an upload has expired."""
    prepared = submission.prepared
    if not submission.desired.conversion.manifests:
        return AppliedProject(results={}, release=0, observed=prepared.cluster.observed, plan=StartupPlan())
    for _ in range(_RETRIES_MAX):
        try:
            return _apply(invocation, submission)
        except NotFound:  # A pending upload can expire during a long migration or an unanswered question.
            submission = replace(submission, uploads=upload_again(invocation, prepared, submission.uploads))
        except Conflict:
            reviewed = review_concurrent_releases(
                invocation, prepared, submission.reviewed_release, submission.accepted
            )
            if reviewed == submission.reviewed_release:
                raise
            submission = replace(submission, reviewed_release=reviewed)
    return _apply(invocation, submission)


def wait_for_services(client: Client, applied: AppliedProject, timeout_s: float) -> None:
    """Wait until the services are running. Raises WaitTimeout, or RolloutFailed after any automatic rollback."""
    wait = ReleaseWait(client, applied.observed.namespace, applied.release, timeout_s)
    is_monitored = wait.is_monitored()
    with bypass_cache():
        if is_monitored:
            wait.run(applied.observed, applied.plan)
        else:
            _wait_unmonitored(client, applied, wait, timeout_s)


def _wait_unmonitored(client: Client, applied: AppliedProject, wait: ReleaseWait, timeout_s: float) -> None:
    try:
        with suggest_rollback(client, applied.observed.namespace):
            run_services(client, applied.observed, applied.plan, timeout_s, wait.lacks_point)
    except RolloutFailed:
        if not wait.lacks_point():
            raise
    wait.require_point()


@contextmanager
def report_interruption(state: str = _DEPLOYMENT_CONTINUES) -> Iterator[None]:
    try:
        yield
    except KeyboardInterrupt:
        report(state)
        raise


def _apply(invocation: Invocation, submission: Submission) -> AppliedProject:
    try:
        return _apply_with_startup(invocation.client, submission)
    except TooLarge:
        warn("the deployment does not fit in one transaction, so stay connected while the restarts are sent separately")
        return _apply_then_restart(invocation.client, submission)


def _apply_with_startup(client: Client, submission: Submission) -> AppliedProject:
    """Send the manifests, the restarts and the starts in one request. The cluster then needs no further requests."""
    desired, cluster = submission.desired, submission.prepared.cluster
    namespace, services = cluster.namespace, desired.conversion.manifests
    new_values = upload_values(client, namespace, submission.values)
    uploads = [*to_messages(submission.uploads), *new_values]
    kinds = {kind for kind, _ in submission.values}
    stored_reads = (partial(list_stored, client, namespace, kind) for kind in kinds)
    with prefetch_meanwhile(partial(list_workloads, client, namespace), *stored_reads):
        preview = _preview(client, submission, uploads)
    before = read_observed_project(client, namespace)  # A job may have exited while the images were being built.
    outdated = list_outdated(client, namespace, submission.values) | _list_users(before, new_values)
    applies = plan_apply(desired, before, outdated)
    updated = list_updated(cluster.observed, before)
    updated.update(service for service, result in zip(services, preview, strict=True) if result.starts_rollout)
    created = services.keys() - before.services.keys()
    plan = plan_startup(desired, applies, before, before, created=created, updated=updated, outdated=outdated)
    applies, plan = merge_into_apply(applies, plan)
    manifests = build_manifests(desired, applies)
    startup = build_startup(before, plan)
    startup.removed.extend(orphan.record.name for orphan in list_removals(desired, cluster.observed))
    response = _submit(client, submission, manifests, startup, uploads)
    with nullcontext() if submission.is_undone_on_exit else report_interruption():
        for value in new_values:
            report(f"{value.kind} {value.name} replaced (version {value.version})")
        results = dict(zip(manifests, response.results, strict=True))
        _report_results(results, plan, submission.dry_run, outdated)
        reruns = (step.service for step in plan.restarts if step.reason is RestartReason.EXITED)
        report_reruns(service for service in reruns if service not in plan.renewed)
        _report_release(response)
        with prefetch_meanwhile(partial(list_releases, client, namespace)):
            current = read_observed_project(client, namespace)
    return AppliedProject(results=results, release=response.release, observed=current, plan=replace(plan, starts=()))


def _apply_then_restart(client: Client, submission: Submission) -> AppliedProject:
    """Send the values, the manifests and then each restart. The wait for the services does the starts."""
    desired, values, cluster = submission.desired, submission.values, submission.prepared.cluster
    namespace = cluster.namespace
    before = read_observed_project(client, namespace)
    store_values(client, namespace, values, cluster.inventory)
    applies = plan_apply(desired, before, list_outdated(client, namespace, values))
    results, release = _apply_manifests(client, submission, applies)
    current = read_observed_project(client, namespace)
    outdated = list_outdated(client, namespace, values)
    created = current.services.keys() - cluster.observed.services.keys()
    updated = list_updated(cluster.observed, current)
    plan = plan_startup(desired, applies, before, current, created=created, updated=updated, outdated=outdated)
    execute_restarts(client, current, plan)
    _report_results(results, plan, submission.dry_run, outdated)
    report_reruns(service for service in list_deferred(applies) if service not in plan.renewed)
    report_reruns(step.service for step in plan.restarts if step.reason is RestartReason.EXITED)
    return AppliedProject(results=results, release=release, observed=current, plan=plan)


def _apply_manifests(
    client: Client, submission: Submission, applies: Sequence[ApplyStep]
) -> tuple[dict[str, ApplyResult], int]:
    """Return the results and the new release. Stopping a deferred service is not reported as a change."""
    deferred, uploads = list_deferred(applies), to_messages(submission.uploads)
    preview = _preview(client, submission, uploads) if deferred else ()
    manifests = build_manifests(submission.desired, applies)
    response = _submit(client, submission, manifests, None, uploads)
    _report_release(response)
    results = dict(zip(manifests, response.results, strict=True))
    for service, planned in zip(submission.desired.conversion.manifests, preview, strict=False):
        if service in deferred:
            results[service].action = planned.action
            results[service].changed_fields[:] = planned.changed_fields
    return results, response.release


def _preview(client: Client, submission: Submission, uploads: Sequence[Upload]) -> Sequence[ApplyResult]:
    conversion = submission.desired.conversion
    options = ApplyWorkloadRequest(dry_run=True, images=submission.images, uploads=uploads)
    return apply_project(client, conversion, conversion.manifests, options).results


def _submit(
    client: Client,
    submission: Submission,
    manifests: Manifests,
    startup: ComposeStartup | None,
    uploads: Sequence[Upload],
) -> ApplyWorkloadResponse:
    """Apply the manifests. Raises Conflict if another deployment has interfered, or NotFound if an upload is gone."""
    options = ApplyWorkloadRequest(
        compose=startup,
        images=submission.images,
        source=codec.to_message(submission.prepared.source, ReleaseSource),
        if_newest_release=submission.reviewed_release,
        upgrade_orders=submission.upgrade_orders,
        uploads=uploads,
    )
    return apply_project(client, submission.desired.conversion, manifests, options)


def _report_release(response: ApplyWorkloadResponse) -> None:
    if response.release:
        report(f"created release {response.release}")
    if response.release_too_large:
        warn(f"release {response.release} is too large to store, so `compose rollback` cannot restore it later")


def _list_users(project: ObservedProject, values: Sequence[Upload]) -> set[str]:
    names = {(value.kind, value.name) for value in values}
    return {
        workload.record.name
        for workload in project.services.values()
        if any((use.kind.value, use.name) in names for use in list_references(workload.record.spec))
    }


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
        fields = ", ".join(name_changes(changed))
        report(f"{service} {result.action}{f': {fields}' if fields else ''}")
    value_warnings = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
    if outdated:  # `up` has just restarted the tasks, so this warning no longer applies.
        for warning in value_warnings:
            result.warnings.remove(warning)
            result.reason_codes.pop(warning, None)
    return [warning for warning in result.warnings if warning not in reported or warning in value_warnings]
