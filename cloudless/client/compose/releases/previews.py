"""Prepare the namespace and the data of a preview, so that an ordinary deployment can follow."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.compose.conversion_inputs import collect_file_facts
from cloudless.client.compose.deployed_project import list_volumes
from cloudless.client.compose.identity.target import verify_target
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.operations.backups.volumes.clones import describe_clone
from cloudless.client.operations.backups.volumes.restores import wait_restored
from cloudless.client.operations.cluster.status import get_status
from cloudless.client.operations.previews import has_login, list_previews, prepare_preview
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core import feature_gates
from cloudless.core.compose.plan.conversion import convert, require_accepted, select_services
from cloudless.core.model.preview import LOGIN_SECRET
from cloudless.core.versions import has_reached, level_of
from cloudless.errors import Conflict
from cloudless.rpc.v1.objects_pb2 import RESTORE_PHASE_COMPLETED


def resolve_preview(client: Client, choice: ProjectOptions, *, with_data: bool = False) -> None:
    """Store the preview's host name and secrets in `choice`, without changing the cluster."""
    if choice.preview and choice.preview_record is None:
        local = choice.load()
        verify_target(client, choice, local)
        project = choice.resolve_project_namespace(local)
        choice.preview_record = prepare_preview(client, project, choice.preview, with_data=with_data, dry_run=True)


def open_preview(
    client: Client,
    choice: ProjectOptions,
    services: Sequence[str],
    timeout_s: float,
    *,
    with_data: bool,
    at_ms: int = 0,
) -> None:
    """Create or renew the preview, unless its Compose file is rejected, and wait for its volumes."""
    resolve_preview(client, choice, with_data=with_data)
    if not (choice.preview_record and choice.preview_record.with_data):
        _reject_old_coordinators(client)
    project = choice.load(services)
    require_accepted(select_services(convert(project, collect_file_facts(choice, project)), services))
    namespace = choice.resolve_project_namespace(project)
    preview = prepare_preview(client, namespace, choice.preview, with_data=with_data, dry_run=False, at_ms=at_ms)
    choice.preview_record = preview
    (settings,) = list_previews(client, namespace).settings
    if not settings.allow_from and LOGIN_SECRET not in preview.secrets and has_login(client, preview.namespace):
        warn(
            f"nobody can sign in to this preview, because project {namespace} has no login for previews; an admin must "
            f"run `cloudless preview enable {namespace}`, and then you deploy the preview again"
        )
    if not settings.allow_outbound:
        report(
            f"note: previews have no internet access without `cloudless preview enable {namespace} --allow-outbound`"
        )
    for name, volume in list_volumes(client, preview.namespace).items():
        if order := volume.restore.order:
            if volume.restore.phase != RESTORE_PHASE_COMPLETED:
                wait_restored(client, preview.namespace, name, order, timeout_s, step="clone")
            report(describe_clone(volume))
        elif preview.with_data and name in settings.volumes:
            warn(f"volume {name} is not a copy, because it already existed; delete the preview to get a copy")


def _reject_old_coordinators(client: Client) -> None:
    """Any coordinator may handle the deployment, and one before 0.15 does not isolate a preview without data."""
    status = get_status(client)
    versions = (status.version, *(coordinator.record.version for coordinator in status.coordinators))
    if not all(has_reached(level_of(version), feature_gates.SAFE_DEFAULTS) for version in versions if version):
        raise Conflict(
            "cannot deploy a preview without data, because a coordinator runs a version before 0.15, which would "
            "serve it without a login and give it internet access",
            hint="upgrade all coordinators, for example with `cloudless upgrade`",
        )
