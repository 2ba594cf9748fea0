"""Report the effects of a Compose deployment and request the necessary confirmations."""

from __future__ import annotations

from collections.abc import Mapping

from cloudless.client.compose.conversion_notes import warn_about_services
from cloudless.client.compose.deployment import Deployment
from cloudless.client.compose.hooks import Confirmation
from cloudless.client.compose.identity.source_location import detect_origin
from cloudless.client.compose.placement.mount_choice import confirm_large_copy
from cloudless.client.compose.project_resources import Values
from cloudless.client.compose.safeguards.bind_mount_changes import require_no_hidden_volume, review_bind_mount_change
from cloudless.client.compose.safeguards.folder_deletions import describe_folder_deletions
from cloudless.client.compose.safeguards.secret_replacements import review_values
from cloudless.client.compose.safeguards.stranded_data import collect_volume_inputs, review_volumes
from cloudless.client.progress import report, warn
from cloudless.core.compose.plan.volume_changes import describe_adoptions
from cloudless.core.reason_codes import ReasonCode
from cloudless.rpc.v1.workload_pb2 import ApplyResult


def review_deployment(
    deployment: Deployment, values: Values, dry_run: Mapping[str, ApplyResult], *, assume_yes: bool
) -> Values:
    """Report the warnings for a deployment and request confirmations. Return the secrets and configs to store.

    The warnings come from the dry run and from the deployment's effects on existing data. Raises Conflict.
    """
    require_no_hidden_volume(deployment)
    warn_about_services({service: _list_lasting_warnings(result) for service, result in dry_run.items()})
    report_effects(deployment)
    changed = [service for service, result in dry_run.items() if result.action == "changed"]
    if deployment.origin_warning and changed and not assume_yes:
        question = (
            f"Is your project the same as the deployed project? If you continue, service {', '.join(changed)} "
            "will be updated and will keep its data."
        )
        confirmation = Confirmation(
            namespace=deployment.namespace,
            problem=deployment.origin_warning,
            remedy="if it is the same project, pass `same_project=True`",
            question=question,
        )
        deployment.hooks.confirm(deployment.client, confirmation)
    review_volumes(deployment, assume_yes=assume_yes)
    review_bind_mount_change(deployment, assume_yes=assume_yes)
    if not assume_yes:
        confirm_large_copy(deployment)
    return review_values(deployment, values, assume_yes=assume_yes)


def _list_lasting_warnings(result: ApplyResult) -> list[str]:
    """Omit the warnings about outdated values, which `up` resolves itself."""
    resolved = ReasonCode.OUTDATED_VALUES.select(result.warnings, result.reason_codes)
    return [message for message in result.warnings if message not in resolved]


def report_effects(deployment: Deployment) -> None:
    """Report notes and warnings about the effects of a deployment, for both `compose plan` and `compose up`."""
    if deployment.origin_warning:
        warn(deployment.origin_warning)
    elif deployment.record.origins:
        latest = deployment.record.origins[0]
        if latest != detect_origin(deployment.client, deployment.project.directory):
            report(f"note: project {deployment.project.name} was last deployed by {latest.user} from {latest}")
    for note in describe_adoptions(collect_volume_inputs(deployment)):
        report(f"note: {note}")
    for warning in describe_folder_deletions(deployment):
        warn(warning)
