"""Implement `compose up`, which deploys a project and waits until its services are running.

::

    review    validate, and request the confirmations; the project does not change
    upload    build, and push the images and read-only folders; the running services are not affected
    apply     remove orphans, take over from Docker, push the writable folders, and create the release
    wait      follow the services until they are running, or until the release has been rolled back

Each phase prefetches its reads, so that it takes few round trips (`transport.read_cache`).

Each phase returns a new value for the next, and changes none of its inputs. The planner (`core.compose.plan.up`) bases
each step on the current cluster state, so `up` is idempotent and can be repeated after any interruption.
"""

from __future__ import annotations

import copy
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial

from cloudless.client.compose.conversion_notes import report_conversion_notes, warn_about_services
from cloudless.client.compose.deployed_project import (
    list_image_volume_copies,
    list_tasks,
    list_volumes,
    list_workloads,
    read_deployed_project,
)
from cloudless.client.compose.deployment.invocation import Invocation
from cloudless.client.compose.deployment.prepared_project import PreparedProject
from cloudless.client.compose.identity.deployment_record import save_record, save_switch_to_copies
from cloudless.client.compose.migration.stored_record import was_handed_back
from cloudless.client.compose.migration.takeover.choice import decide_takeover
from cloudless.client.compose.migration.takeover.hostnames import restore_hostnames
from cloudless.client.compose.migration.takeover.operation import take_over
from cloudless.client.compose.migration.takeover.plan import TakeoverPlan
from cloudless.client.compose.placement.bound_directories import create_bound_directories
from cloudless.client.compose.placement.large_copies import confirm_large_copy
from cloudless.client.compose.placement.service_nodes import predict_image_nodes
from cloudless.client.compose.project_apply import (
    NOTHING_DEPLOYED,
    AppliedProject,
    Submission,
    apply_submission,
    report_interruption,
    wait_for_services,
)
from cloudless.client.compose.project_resources import Values, read_values
from cloudless.client.compose.releases.data_upgrades import upgrade_data
from cloudless.client.compose.releases.history import list_releases
from cloudless.client.compose.releases.images import select_images
from cloudless.client.compose.releases.memory_kills import warn_about_kills
from cloudless.client.compose.releases.production_links import warn_about_production_links
from cloudless.client.compose.releases.rollback import roll_back_failure
from cloudless.client.compose.releases.uploads import (
    build_project,
    refresh_reads,
    store_new_values,
    upload_folders,
    upload_images,
)
from cloudless.client.compose.safeguards.anonymous_volumes import confirm_renewal, renew_volumes
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.compose.safeguards.common_ports import check_deployment
from cloudless.client.compose.safeguards.deployment_confirmation import (
    confirm_built_databases,
    confirm_risks,
    explain_conflicts,
    require_no_violation,
)
from cloudless.client.compose.safeguards.docker_writers import require_no_docker_writer
from cloudless.client.compose.safeguards.fact_collection import add_risk_facts, collect_facts, prefetch_risk_facts
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.compose.service_lifecycle import remove_workloads
from cloudless.client.compose.writable_folders.kept_files import report_kept_files
from cloudless.client.operations.polling import PROXY_WAIT_S, wait_exposed
from cloudless.client.progress import report, warn
from cloudless.client.transport.read_cache import bypass_cache, forget_reads, prefetch, reuse_reads
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.convert.inputs_and_outputs import Conversion, Folder
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.core.compose.plan.up import list_orphans, list_removals
from cloudless.core.compose.safeguards.facts import SafeguardFacts
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.errors import RolloutFailed, WaitTimeout
from cloudless.rpc.v1.workload_pb2 import ApplyResult

_CONCURRENCY_RISKS = (RiskKind.CONCURRENT_RELEASE, RiskKind.OLDER_COMMIT)


@dataclass(frozen=True, slots=True, kw_only=True)
class UpOptions:
    """The options of `up`.

    `renew_volumes` recreates the selected services with empty anonymous volumes. `assume_yes` accepts no risk.
    `rollback_on_failure` rolls back the release that the deployment creates if a service fails. `take_over` is True to
    use the data in the local Docker, False to leave it there, or None to ask. The caller's `later_reads` are
    prefetched together with the last reads of the deployment.
    """

    timeout_s: float
    remove_orphans: bool = False
    recreate: bool = False
    renew_volumes: bool = False
    assume_yes: bool = False
    rollback_on_failure: bool = False
    upgrade_data: bool = False
    take_over: bool | None = None
    later_reads: Sequence[Callable[[], object]] = ()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Review:
    """What the user has confirmed. The `renewed` services get empty anonymous volumes, and `orphans` are removed."""

    prepared: PreparedProject
    facts: SafeguardFacts
    values: Values
    dry_run: Mapping[str, ApplyResult]
    orphans: Sequence[ObservedWorkload]
    renewed: Sequence[str]
    takeover: TakeoverPlan | None

    @property
    def copies_local_data(self) -> bool:
        return self.takeover is not None and self.takeover.is_accepted


def deploy_project(invocation: Invocation, prepared: PreparedProject, options: UpOptions) -> dict[str, ApplyResult]:
    """Deploy the project and wait until all services are running.

    Return the apply result of each service, including the addresses at which the service is reachable.
    """
    with reuse_reads():
        review = _review(invocation, prepared, options)
        with report_interruption(NOTHING_DEPLOYED):
            submission = _upload(invocation, review, options)
        applied = _release(invocation, review, submission, options)
        return _finish(invocation.client, submission.prepared, applied, options)


def _review(invocation: Invocation, prepared: PreparedProject, options: UpOptions) -> _Review:
    """Run the checks and ask the questions. `core.compose.safeguards.table` orders the requirements and the risks.

    If the project publishes a port of the coordinators, `check_deployment` offers to move them to another one.
    """
    client = invocation.client
    report_conversion_notes(prepared.conversion, is_handed_back=was_handed_back(prepared.cluster))
    prepared = restore_hostnames(client, prepared)
    values = read_values(prepared.conversion.prerequisites)
    renewed = _list_services_to_renew(prepared, options)
    desired = _build_desired(prepared, options, recreated=renewed)
    orphans = list_removals(desired, prepared.cluster.observed)

    facts = collect_facts(client, prepared, desired, list(desired.conversion.manifests))
    require_no_violation(facts)
    with prefetch_risk_facts(client, prepared, values), explain_conflicts(client, prepared, facts):
        dry_run = check_deployment(invocation, prepared, orphans, may_ask=not options.assume_yes)
    values, secrets = check_values(client, prepared, values)

    actions = {service: result.action for service, result in dry_run.items()}
    facts = add_risk_facts(
        client, prepared, facts, actions, secrets, renewed=renewed, converts_data=options.upgrade_data
    )
    confirm_risks(invocation, prepared, facts, dry_run)
    if not options.assume_yes:
        confirm_large_copy(invocation, prepared.conversion)
        confirm_renewal(invocation, prepared.conversion, renewed)

    takeover = decide_takeover(invocation, prepared, options.take_over)
    if takeover is None or not takeover.is_accepted:
        require_no_docker_writer(prepared)
    if takeover is not None:
        prepared = prepared.with_hostnames(takeover.hostnames)
    return _Review(
        prepared=prepared,
        facts=facts,
        values=values,
        dry_run=dry_run,
        orphans=orphans,
        renewed=renewed,
        takeover=takeover,
    )


def _upload(invocation: Invocation, review: _Review, options: UpOptions) -> Submission:
    """Pull, build and push. The images and folders stay pending, so they have no effect without the apply."""
    client, prepared = invocation.client, review.prepared
    images = select_images(invocation, prepared, options.timeout_s)
    store_new_values(client, prepared.cluster, review.values)  # A rejected value is reported before the build.
    with build_project(invocation, prepared, partial(predict_image_nodes, client, prepared)) as built:
        prepared = built.prepared
        refresh_reads(client, built)
        confirm_built_databases(invocation, prepared, review.facts, review.renewed)
        reviewed_release = review_concurrent_releases(invocation, prepared, prepared.newest_release)
        uploads = upload_images(invocation, built, pending=True)
    folders = _select_folders(prepared.conversion, writable=False)
    uploads += upload_folders(invocation, prepared.cluster, folders, pending=True)
    create_bound_directories(prepared.conversion)
    return Submission(
        prepared=prepared,
        desired=_build_desired(prepared, options, recreated=[*review.renewed, *images.outdated_services]),
        values=review.values,
        dry_run=review.dry_run,
        images=images.resolved,
        uploads=uploads,
        reviewed_release=reviewed_release,
        is_undone_on_exit=review.copies_local_data,
    )


def _release(invocation: Invocation, review: _Review, submission: Submission, options: UpOptions) -> AppliedProject:
    """Apply and wait. A migration of data sends every read, because it takes slow local steps between its checks."""
    moves_data = review.takeover is not None or options.upgrade_data or review.renewed
    release = 0
    try:
        with (
            bypass_cache() if moves_data else nullcontext(),
            _apply(invocation, review, submission, options) as applied,
        ):
            release = applied.release
            _wait(invocation, review, applied, options)
    except RolloutFailed as failure:
        if options.rollback_on_failure:
            roll_back_failure(invocation.client, invocation.namespace, release, failure, options.timeout_s)
        warn_about_kills(invocation.client, invocation.namespace, release)
        raise
    except WaitTimeout:
        warn_about_kills(invocation.client, invocation.namespace, release)
        raise
    return applied


@contextmanager
def _apply(
    invocation: Invocation, review: _Review, submission: Submission, options: UpOptions
) -> Iterator[AppliedProject]:
    """Change the project. If this or the `with` block fails, a takeover and a data upgrade are undone."""
    prepared = submission.prepared
    if review.orphans or review.renewed:
        # Once services are removed or stopped, a refusal would leave the project incomplete.
        forget_reads()
        reviewed_release = review_concurrent_releases(invocation, prepared, submission.reviewed_release)
        submission = replace(submission, reviewed_release=reviewed_release, accepted=_CONCURRENCY_RISKS)
    if review.orphans:
        remove_workloads(invocation.client, review.orphans, options.timeout_s)
        report(f"removed {_join_names(review.orphans)}")
    with ExitStack() as stack:
        if review.takeover is not None:
            stack.enter_context(take_over(invocation, prepared, review.takeover, submission.uploads, options.timeout_s))
        if not (review.copies_local_data and was_handed_back(prepared.cluster)):  # Those volumes get every local file.
            stack.enter_context(report_kept_files(invocation.client, prepared))
        save_record(invocation.client, prepared)

        # The writable folders are read only now, because a takeover has just stopped the containers that write to them.
        folders = _select_folders(prepared.conversion, writable=True)
        uploads = upload_folders(invocation, prepared.cluster, folders, pending=True)
        submission = replace(submission, uploads=[*submission.uploads, *uploads])
        if options.upgrade_data:
            upgrade = upgrade_data(invocation, prepared, submission.uploads, assume_yes=options.assume_yes)
            submission = replace(submission, upgrade_orders=stack.enter_context(upgrade))

        stack.enter_context(invocation.stopwatch.measure("rollout"))
        renewal = renew_volumes(invocation, prepared.cluster, prepared.conversion, review.renewed, options.timeout_s)
        stack.enter_context(renewal)
        yield apply_submission(invocation, submission)


def _wait(invocation: Invocation, review: _Review, applied: AppliedProject, options: UpOptions) -> None:
    """Follow the services. Ctrl-C ends only the wait, unless the client still has to start a service or take over."""
    is_left_to_cluster = not applied.plan.starts and not review.copies_local_data
    with report_interruption() if is_left_to_cluster else nullcontext():
        wait_for_services(invocation.client, applied, options.timeout_s)


def _finish(
    client: Client, prepared: PreparedProject, applied: AppliedProject, options: UpOptions
) -> dict[str, ApplyResult]:
    """Wait for the addresses of the running services, and report what the deployment has left behind."""
    save_switch_to_copies(client, prepared)
    results = copy.deepcopy(dict(applied.results))
    exposed = [result for result in results.values() if result.HasField("exposure")]
    reads = (list_workloads, list_tasks, list_volumes, list_releases)
    with report_interruption():
        prefetch(
            *(partial(read, client, prepared.namespace) for read in reads),
            *(partial(wait_exposed, client, result, timeout_s=0, with_network=True) for result in exposed),
            *options.later_reads,
        )
        deadline_s = time.monotonic() + min(options.timeout_s, PROXY_WAIT_S)
        for result in exposed:
            remaining_s = max(0.0, deadline_s - time.monotonic())
            result.exposure.CopyFrom(wait_exposed(client, result, remaining_s, with_network=True))
    warn_about_services({service: result.exposure.faults for service, result in results.items()})
    _report_leftovers(client, prepared)
    warn_about_kills(client, prepared.namespace, applied.release)
    if prepared.preview:
        warn_about_production_links(client, prepared, prepared.preview)
    return results


def _build_desired(prepared: PreparedProject, options: UpOptions, recreated: Sequence[str]) -> DesiredProject:
    services = list(prepared.conversion.manifests) if options.recreate else recreated
    return replace(prepared.desired, recreated=services, remove_orphans=options.remove_orphans)


def _list_services_to_renew(prepared: PreparedProject, options: UpOptions) -> list[str]:
    """Return the services whose anonymous volumes must be recreated for `--renew-anon-volumes`.

    These are the services given on the command line, without their dependencies, or all services if none are given.
    """
    return list(prepared.selection.services or prepared.conversion.manifests) if options.renew_volumes else []


def _select_folders(conversion: Conversion, *, writable: bool) -> list[Folder]:
    """A writable folder fills the volume that has its name."""
    claims = list_values(conversion.manifests.values(), "volumes", "claim")
    return [folder for name, folder in conversion.prerequisites.folders.items() if (name in claims) is writable]


def _report_leftovers(client: Client, prepared: PreparedProject) -> None:
    namespace = prepared.namespace
    workloads = read_deployed_project(client, namespace).workloads
    existing_uids = {workload.record.uid for workload in workloads}
    orphans = list_orphans(prepared.desired, prepared.cluster.observed)
    if orphans := [workload for workload in orphans if workload.record.uid in existing_uids]:
        warn(
            f"these services are no longer in the project: {_join_names(orphans)}; use --remove-orphans to remove them"
        )
    claims = list_values(prepared.full_conversion.manifests.values(), "volumes", "claim")
    kept = [name for name in list_volumes(client, namespace) if name not in claims]
    if unused := [name for name in kept if not any(mounts_volume(workload, name) for workload in workloads)]:
        names = ", ".join(map(describe_volume_name, unused))
        hint = "before you delete such a volume, save it with `cloudless volume export`"
        report(f"note: data that is not mounted by any service remains in {names}; {hint}")
    for leftover in list_image_volume_copies(client, namespace):
        remedy = "if the service lacks data, run `cloudless volume adopt` to use that copy"
        warn(f"node {leftover.node_id} still stores a leftover copy of volume {leftover.name}; {remedy}")


def _join_names(workloads: Sequence[ObservedWorkload]) -> str:
    return ", ".join(workload.record.name for workload in workloads)
