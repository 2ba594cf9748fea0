"""Add, list and delete backup targets, and fetch the recovery key."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from cloudless.client.progress import warn
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.rpc.v1 import volume_backup_pb2 as pb
from cloudless.rpc.v1.common_pb2 import ReadOptions

TARGET_TEST_TIMEOUT_S = 200.0


def set_target(client: Client, name: str, url: str, settings: Mapping[str, Any]) -> pb.SetBackupTargetResponse:
    """Test a target, and add or update it. `settings` contains the other fields of SetBackupTargetRequest."""
    request = pb.SetBackupTargetRequest(name=name, url=url, **settings)
    response = client.call(rpc.SET_BACKUP_TARGET, request, timeout_s=max(client.timeout_s, TARGET_TEST_TIMEOUT_S))
    for warning in response.warnings:
        warn(warning)
    if request.check_parts and not any(info.check_parts for info in list_targets(client) if info.name == name):
        warn("the coordinators are too old for partial checks, so each check reads all data; upgrade the cluster")
    return response


def list_targets(client: Client, *, read: ReadOptions | None = None) -> list[pb.BackupTargetInfo]:
    return list(client.call(rpc.LIST_BACKUP_TARGETS, pb.ListBackupTargetsRequest(read=read)).targets)


def delete_target(client: Client, name: str, *, force: bool = False) -> None:
    client.call(rpc.DELETE_BACKUP_TARGET, pb.DeleteBackupTargetRequest(name=name, force=force))


def fetch_recovery_key(client: Client) -> str:
    """Return the recovery key, or "" if there is no key or its receipt was confirmed. Requires the admin role."""
    return client.call(rpc.REVEAL_RECOVERY_KEY, pb.RevealRecoveryKeyRequest()).recovery_key


def confirm_recovery_key(client: Client, recovery_key: str) -> None:
    """Confirm that the user has received the recovery key. The cluster never returns the key again."""
    client.call(rpc.CONFIRM_RECOVERY_KEY, pb.ConfirmRecoveryKeyRequest(recovery_key=recovery_key))
