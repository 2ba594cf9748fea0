"""Implement `compose up`, which deploys a project and waits until its services are running.

::

    validate    build and push images,    stop old containers,    push writable    apply    restart as    wait
                folders and values        copy volumes            folders                   needed
                                          `------------ rolled back on failure, see `PlannedTakeover` -------'

The planner (`core.compose.plan.up`) bases each step on the current cluster state, so `up` is idempotent and can be
repeated after any interruption.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass, replace
from functools import partial

from cloudless.client.compose.conversion_notes import report_conversion_notes, warn_about_services
from cloudless.client.compose.deployed_project import (
    list_image_volume_copies,
    list_volumes,
    read_deployed_project,
)
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hand_back.stored_record import was_handed_back
from cloudless.client.compose.observation import read_observed_project
from cloudless.client.compose.placement.service_nodes import predict_image_nodes
from cloudless.client.compose.project_apply import apply_then_restart, apply_with_startup
from cloudless.client.compose.project_resources import Values, read_values
from cloudless.client.compose.releases.data_upgrades import upgrade_data
from cloudless.client.compose.releases.history import list_releases, suggest_rollback
from cloudless.client.compose.releases.images import select_images
from cloudless.client.compose.releases.production_links import warn_about_production_links
from cloudless.client.compose.releases.release_wait import ReleaseWait
from cloudless.client.compose.releases.uploads import submit_with_retries, upload_folders, upload_resources
from cloudless.client.compose.safeguards.anonymous_volumes import confirm_renewal, renew_volumes
from cloudless.client.compose.safeguards.checkout_changes import review_concurrent_releases
from cloudless.client.compose.safeguards.common_ports import check_deployment
from cloudless.client.compose.safeguards.deployment_confirmation import DeploymentReview
from cloudless.client.compose.safeguards.docker_writers import require_no_docker_writer
from cloudless.client.compose.service_lifecycle import remove_workloads
from cloudless.client.compose.service_startup import run_services
from cloudless.client.compose.takeover.hook import NO_TAKEOVER, TakeoverHook
from cloudless.client.compose.takeover.hostnames import restore_hostnames
from cloudless.client.compose.writable_folders.kept_files import report_kept_files
from cloudless.client.operations.polling import wait_exposed, wait_for_network
from cloudless.client.progress import report, warn
from cloudless.core import feature_gates
from cloudless.core.compose.plan.desired_state import DesiredProject
from cloudless.core.compose.plan.manifests import list_values
from cloudless.core.compose.plan.observed_state import ObservedWorkload
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.core.compose.plan.up import (
    list_orphans,
    list_removals,
)
from cloudless.core.compose.safeguards.risk import RiskKind
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.errors import TooLarge
from cloudless.rpc.v1.workload_pb2 import ApplyResult, ResolvedImages


@dataclass(frozen=True, slots=True, kw_only=True)
class UpOptions:
    """The options of `up`.

    `renew_volumes` recreates the selected services with empty anonymous volumes. `assume_yes` accepts no risk.
    `rollback_on_failure` rolls back the release that the deployment creates if a service fails. `outdated_services`
    are recreated because their image has changed.
    """

    timeout_s: float
    remove_orphans: bool = False
    recreate: bool = False
    outdated_services: Sequence[str] = ()
    renew_volumes: bool = False
    assume_yes: bool = False
    rollback_on_failure: bool = False
    upgrade_data: bool = False


def deploy_project(
    deployment: Deployment, options: UpOptions, takeover_hook: TakeoverHook = NO_TAKEOVER
) -> dict[str, ApplyResult]:
    """Deploy the project and wait until all services are running.

    Return the apply result of each service, including the addresses at which the service is reachable.
    """
    if not options.rollback_on_failure:
        return _deploy(deployment, options, takeover_hook)
    from cloudless.client.compose.releases.rollback import roll_back_on_failure

    list_releases(deployment.client, deployment.namespace)  # Fail before any change below feature level 0.6.
    with roll_back_on_failure(deployment, options.timeout_s):
        return _deploy(deployment, options, takeover_hook)


def _deploy(deployment: Deployment, options: UpOptions, takeover_hook: TakeoverHook) -> dict[str, ApplyResult]:
    client, namespace = deployment.client, deployment.namespace
    deployment.data_upgrades.is_requested = options.upgrade_data
    report_conversion_notes(deployment.conversion, is_handed_back=was_handed_back(deployment))
    restore_hostnames(deployment)
    if deployment.safe_releases_note:
        report(f"note: {deployment.safe_releases_note}")
    values = read_values(deployment.conversion.prerequisites)
    desired = _build_desired(deployment, options)
    renewed = _list_services_to_renew(deployment, options)
    review = DeploymentReview(deployment, desired, list(desired.conversion.manifests), renewed)
    review.require_no_violation()
    orphans = list_removals(desired, deployment.observed)
    with review.explain_conflicts():
        dry_run = check_deployment(deployment, orphans, may_ask=not options.assume_yes)
    values = review.confirm(values, dry_run, assume_yes=options.assume_yes)
    if not options.assume_yes:
        confirm_renewal(deployment, renewed)
    takeover = takeover_hook.decide(deployment)
    if takeover is None or not takeover.is_accepted:
        require_no_docker_writer(deployment)
    images = select_images(deployment, options.timeout_s)
    options = replace(options, outdated_services=images.outdated_services)
    claims = list_values(deployment.conversion.manifests.values(), "volumes", "claim")
    predict_nodes = partial(predict_image_nodes, deployment)
    upload_resources(deployment, values, claims, predict_nodes, review.confirm_after_build, is_release=True)
    if orphans or renewed:  # Once services are removed or stopped, a refusal would leave the project incomplete.
        review_concurrent_releases(deployment)
        deployment.review.accept(RiskKind.CONCURRENT_RELEASE, RiskKind.OLDER_COMMIT)
    if orphans:
        remove_workloads(client, orphans, options.timeout_s)
        report(f"removed {_join_names(orphans)}")
    folders = deployment.conversion.prerequisites.folders
    is_migration = takeover is not None and takeover.is_accepted  # An interrupted migration is rolled back.
    replaces_folders = is_migration and was_handed_back(deployment)  # The volumes get every local file.
    with (
        nullcontext() if is_migration else _report_interruption(deployment),
        takeover.perform(options.timeout_s) if takeover is not None else nullcontext(),
        nullcontext() if replaces_folders else report_kept_files(deployment),
    ):
        deployment.save_record()
        upload_folders(deployment, [folder for name, folder in folders.items() if name in claims])
        with (
            upgrade_data(deployment, assume_yes=options.assume_yes) if options.upgrade_data else nullcontext(),
            deployment.stopwatch.measure("rollout"),
            renew_volumes(deployment, renewed, options.timeout_s),
        ):
            results = apply_and_start(
                deployment, _build_desired(deployment, options), values, options.timeout_s, dry_run, images.resolved
            )
    deployment.save_switch_to_copies()
    with _report_interruption(deployment):
        exposed = [result for result in results.values() if result.HasField("exposure")]
        wait_for_network(client, namespace, (result.name for result in exposed))
        for result in exposed:
            result.exposure.CopyFrom(wait_exposed(client, result, options.timeout_s))
    warn_about_services({service: result.exposure.faults for service, result in results.items()})
    _report_leftovers(deployment)
    if deployment.preview:
        warn_about_production_links(deployment, deployment.preview)
    return results


def apply_and_start(
    deployment: Deployment,
    desired: DesiredProject,
    values: Values,
    timeout_s: float,
    dry_run: Mapping[str, ApplyResult],
    images: ResolvedImages | None = None,
) -> dict[str, ApplyResult]:
    """Apply the manifests of the desired services and wait until the services are running.

    The images, folders, secrets and configs must already be uploaded. Warnings that appeared in a service's `dry_run`
    are not reported again.
    """
    client, namespace = deployment.client, deployment.namespace
    inputs = (deployment, desired, values, dry_run, images)
    if not any(result.HasField("starts_rollout") for result in dry_run.values()):  # The feature level is below 0.6.
        results, current, plan = submit_with_retries(deployment, partial(apply_then_restart, *inputs))
        deployment.is_submitted = not plan.starts
        run_services(client, current, plan, timeout_s)
        return results
    try:
        results, plan = submit_with_retries(deployment, partial(apply_with_startup, *inputs))
    except TooLarge:
        warn("the deployment does not fit in one transaction, so stay connected while the restarts are sent separately")
        results, current, plan = submit_with_retries(deployment, partial(apply_then_restart, *inputs))
    else:
        current, plan = read_observed_project(client, namespace), replace(plan, starts=())
    deployment.is_submitted = not plan.starts
    wait = ReleaseWait(client, namespace, deployment.release, timeout_s)
    if deployment.supports(feature_gates.SAFE_RELEASES) and wait.is_monitored():
        wait.run(current, plan)
        return results
    with suggest_rollback(client, namespace):
        run_services(client, current, plan, timeout_s)
    return results


def _build_desired(deployment: Deployment, options: UpOptions) -> DesiredProject:
    all_services = list(deployment.conversion.manifests)
    recreated = (
        all_services
        if options.recreate
        else [*_list_services_to_renew(deployment, options), *options.outdated_services]
    )
    return replace(deployment.desired, recreated=recreated, remove_orphans=options.remove_orphans)


def _list_services_to_renew(deployment: Deployment, options: UpOptions) -> list[str]:
    """Return the services whose anonymous volumes must be recreated for `--renew-anon-volumes`.

    These are the services given on the command line, without their dependencies, or all services if none are given.
    """
    return list(deployment.selection.services or deployment.conversion.manifests) if options.renew_volumes else []


@contextmanager
def _report_interruption(deployment: Deployment) -> Iterator[None]:
    """Report that the cluster completes the deployment if Ctrl-C only interrupts the wait for the services."""
    try:
        yield
    except KeyboardInterrupt:
        if deployment.is_submitted:
            report("the deployment continues in the cluster; run `cloudless compose ps` to check its progress")
        raise


def _report_leftovers(deployment: Deployment) -> None:
    client, namespace = deployment.client, deployment.namespace
    workloads = read_deployed_project(client, namespace).workloads
    existing_uids = {workload.record.uid for workload in workloads}
    orphans = list_orphans(deployment.desired, deployment.observed)
    if orphans := [workload for workload in orphans if workload.record.uid in existing_uids]:
        warn(
            f"these services are no longer in the project: {_join_names(orphans)}; use --remove-orphans to remove them"
        )
    claims = list_values(deployment.full_conversion.manifests.values(), "volumes", "claim")
    kept = [name for name in list_volumes(client, namespace) if name not in claims]
    if unused := [name for name in kept if not any(mounts_volume(workload, name) for workload in workloads)]:
        names = ", ".join(map(describe_volume_name, unused))
        hint = "before you delete such a volume, save it with `cloudless volume export`"
        report(f"note: data that is not mounted by any service remains in {names}; {hint}")
    for copy in list_image_volume_copies(client, namespace):
        remedy = "if the service lacks data, run `cloudless volume adopt` to use that copy"
        warn(f"node {copy.node_id} still stores a leftover copy of volume {copy.name}; {remedy}")


def _join_names(workloads: Sequence[ObservedWorkload]) -> str:
    return ", ".join(workload.record.name for workload in workloads)
