"""Report the effects of a Compose deployment and request the necessary confirmations."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.identity.project_name_conflicts import RENAME_REMEDY
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.placement.mount_choice import confirm_large_copy
from cloudless.client.compose.project_resources import Values
from cloudless.client.compose.safeguards.bind_mount_changes import find_abandoned_checkout, require_no_hidden_volume
from cloudless.client.compose.safeguards.checkout_changes import (
    find_older_commit,
    find_private_override,
    review_concurrent_releases,
)
from cloudless.client.compose.safeguards.database_changes import find_database_risks
from cloudless.client.compose.safeguards.folder_deletions import describe_folder_deletions
from cloudless.client.compose.safeguards.secret_replacements import check_values
from cloudless.client.compose.safeguards.stranded_data import collect_volume_inputs
from cloudless.client.progress import report, warn
from cloudless.core.compose.plan.volume_changes import StrandedData, describe_adoptions, find_stranded_data
from cloudless.core.compose.releases.services import get_service_name
from cloudless.core.compose.safeguards.empty_values import find_empty_values
from cloudless.core.compose.safeguards.passwords import find_changed_passwords
from cloudless.core.compose.safeguards.risk import Risk, RiskKind
from cloudless.core.model import WorkloadRecord
from cloudless.core.reason_codes import ReasonCode
from cloudless.rpc import codec
from cloudless.rpc.v1.workload_pb2 import ApplyResult


def review_deployment(
    deployment: Deployment,
    values: Values,
    dry_run: Mapping[str, ApplyResult],
    *,
    assume_yes: bool,
    renewed: Sequence[str] = (),
) -> Values:
    """Report the warnings for a deployment and request confirmations. Return the secrets and configs to store.

    The warnings come from the dry run and from the deployment's effects on existing data. Raises Conflict.
    The `renewed` services get empty anonymous volumes on request.
    """
    require_no_hidden_volume(deployment)
    actions = {service: result.action for service, result in dry_run.items()}
    risks = list(find_risks(deployment, actions, renewed))
    warn_about_services({service: _list_lasting_warnings(deployment, result) for service, result in dry_run.items()})
    report_effects(deployment)
    values, secret_risks = check_values(deployment, values)
    if assume_yes:
        deployment.review.accept(*RiskKind)
    deployment.review.confirm([*risks, *secret_risks])
    if not assume_yes:
        confirm_large_copy(deployment)
    return values


def review_after_build(deployment: Deployment, renewed: Sequence[str] = ()) -> None:
    """Review the risks that could not be known before the images were built."""
    if not deployment.preview:
        deployment.review.confirm(find_database_risks(deployment, is_built=True, renewed=renewed))
    review_concurrent_releases(deployment)


def find_risks(deployment: Deployment, actions: Mapping[str, str], renewed: Sequence[str] = ()) -> Iterator[Risk]:
    """Yield all risks except replaced secrets. `actions` has the dry run's action for each service to be applied."""
    yield from _find_new_directory(deployment, actions)
    database_risks = [] if deployment.preview else find_database_risks(deployment, renewed=renewed)
    for data in filter(None, (*_find_unconverted_data(deployment), find_abandoned_checkout(deployment))):
        yield Risk(RiskKind.DETACHED_DATA, data.problem, data.remedy, data.volumes)
    if deployment.preview:
        return
    yield from _find_variable_risks(deployment, actions.keys())
    yield from database_risks
    changes_manifests = any(action != "unchanged" for action in actions.values())
    is_one_off = actions.keys() != deployment.conversion.manifests.keys()
    if is_one_off and not changes_manifests and not deployment.builds:
        return
    yield from find_private_override(deployment, changes_manifests=changes_manifests)
    yield from find_older_commit(deployment, deployment.history.releases)


def _find_unconverted_data(deployment: Deployment) -> Iterator[StrandedData]:
    """A new major version may need another mount path. The remedy is then the conversion, and not the old path."""
    inputs, upgrades = collect_volume_inputs(deployment), deployment.data_upgrades
    lasting = find_stranded_data(inputs, upgrades.convertible_volumes)
    yield from lasting
    if upgrades.convertible_volumes and not upgrades.is_requested:
        for data in find_stranded_data(inputs):
            if data not in lasting:
                yield replace(data, remedy="`cloudless up --upgrade-data` also moves the data to the new path")


def _find_new_directory(deployment: Deployment, actions: Mapping[str, str]) -> Iterator[Risk]:
    if not deployment.origin_warning:
        return
    if changed := ", ".join(service for service, action in actions.items() if action == "changed"):
        problem = f"{deployment.origin_warning}, but service {changed} would be updated and would keep its data"
        yield Risk(RiskKind.NEW_DIRECTORY, problem, RENAME_REMEDY)
    else:
        warn(f"{deployment.origin_warning}; {RENAME_REMEDY}")


def _find_variable_risks(deployment: Deployment, services: Iterable[str]) -> Iterator[Risk]:
    removed = (codec.from_message(record, WorkloadRecord) for record in deployment.history.removed_services)
    deployed = {get_service_name(record): record.spec for record in removed}
    deployed |= {service: workload.record.spec for service, workload in deployment.observed.services.items()}
    manifests = {service: deployment.conversion.manifests[service] for service in services}
    yield from find_empty_values(deployment.project.inputs, manifests, deployed, deployment.last_source)
    yield from find_changed_passwords(deployment.project.inputs, manifests, deployed)


def _list_lasting_warnings(deployment: Deployment, result: ApplyResult) -> list[str]:
    """Omit the warnings about outdated values and the layout of convertible data, which `up` handles itself."""
    resolved = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
    moved = ReasonCode.MOUNT_MOVED.select(result.warnings, result.reason_codes)
    convertible = deployment.data_upgrades.convertible_volumes
    return [message for message in result.warnings if message not in resolved and moved.get(message) not in convertible]


def report_effects(deployment: Deployment) -> None:
    """Report notes and warnings about the effects of a deployment, for both `compose plan` and `compose up`."""
    if deployment.record.origins and not deployment.origin_warning:
        latest = deployment.record.origins[0]
        if latest != detect_origin(deployment.client, deployment.project.directory):
            report(f"note: project {deployment.project.name} was last deployed by {latest.user} from {latest}")
    for note in describe_adoptions(collect_volume_inputs(deployment)):
        report(f"note: {note}")
    for warning in describe_folder_deletions(deployment):
        warn(warning)
