"""Configure, prepare, list and delete previews."""

from __future__ import annotations

import secrets

from cloudless.client.operations.polling import wait_for
from cloudless.client.progress import warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.core.model.preview import LOGIN_SECRET, PreviewRecord
from cloudless.rpc.codec import from_message
from cloudless.rpc.v1 import preview_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions
from cloudless.rpc.v1.objects_pb2 import PreviewSettings
from cloudless.rpc.v1.secret_pb2 import ListSecretsRequest, SetSecretRequest


def configure_previews(client: Client, settings: PreviewSettings, *, dry_run: bool = False) -> PreviewSettings:
    request = pb.SetPreviewSettingsRequest(settings=settings, dry_run=dry_run)
    return client.call(rpc.SET_PREVIEW_SETTINGS, request).settings


def has_login(client: Client, namespace: str) -> bool:
    stored = client.call(rpc.LIST_SECRETS, ListSecretsRequest(namespace=namespace)).secrets
    return any(secret.name == LOGIN_SECRET for secret in stored)


def create_login(client: Client, project: str) -> str:
    """Return the new `user:password` for a project's previews, or "" if the project already has a login."""
    if has_login(client, project):
        return ""
    login = f"preview:{secrets.token_hex(12)}"
    client.call(
        rpc.SET_SECRET, SetSecretRequest(namespace=project, name=LOGIN_SECRET, value=login.encode(), if_absent=True)
    )
    return login


def prepare_preview(
    client: Client, project: str, name: str, *, with_data: bool, dry_run: bool, at_ms: int = 0
) -> PreviewRecord:
    request = pb.PreparePreviewRequest(project=project, name=name, with_data=with_data, dry_run=dry_run, at_ms=at_ms)
    return from_message(client.call(rpc.PREPARE_PREVIEW, request).preview, PreviewRecord)


def list_previews(client: Client, project: str = "", read: ReadOptions | None = None) -> pb.ListPreviewsResponse:
    return client.call(rpc.LIST_PREVIEWS, pb.ListPreviewsRequest(read=read, project=project))


def find_preview(client: Client, project: str, name: str) -> pb.PreviewStatus | None:
    return next((status for status in list_previews(client, project).previews if status.record.name == name), None)


def delete_preview(client: Client, project: str, name: str, timeout_s: float) -> bool:
    """Delete a preview and wait for the online nodes. Return False if it did not exist. Raises WaitTimeout."""

    def poll() -> tuple[bool, str, str]:
        status = find_preview(client, project, name) or pb.PreviewStatus()
        offline = ", ".join(status.awaited_node_ids)
        return bool(offline) or not status.record.deleting, offline, "stopping its tasks and deleting its data"

    found = client.call(rpc.DELETE_PREVIEW, pb.DeletePreviewRequest(project=project, name=name)).found
    if offline := wait_for(poll, timeout_s, f"deleted: preview {name}"):
        warn(f"these offline nodes delete their part of preview {name} when they return: {offline}")
    return found
