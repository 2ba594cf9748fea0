"""Test a saved recovery key, and replace the key."""

from __future__ import annotations

from cloudless.client.operations.backups.volumes.targets import TARGET_TEST_TIMEOUT_S, confirm_recovery_key
from cloudless.client.operations.polling import wait_for
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.rpc_method import Method
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.recovery.key_replacement import ADDING
from cloudless.errors import BackupError, WrongKey
from cloudless.rpc.v1 import volume_backup_pb2 as pb

ADDITION_TIMEOUT_S = 3600.0
_REPLACE_RECOVERY_KEY: Method[pb.ReplaceRecoveryKeyRequest, pb.ReplaceRecoveryKeyResponse] = Method(
    "VolumeBackupService/ReplaceRecoveryKey", "volume_backup", attempt_s=180
)
"""The catalog lists only the RPCs for users."""


def get_replacement(client: Client) -> pb.GetKeyReplacementResponse:
    return client.call(rpc.GET_KEY_REPLACEMENT, pb.GetKeyReplacementRequest())


def check_key(client: Client, key: str) -> pb.CheckRecoveryKeyResponse:
    """Test the key against all targets, and record that an admin has it. Raises WrongKey or BackupError."""
    request = pb.CheckRecoveryKeyRequest(recovery_key=key)
    result = client.call(rpc.CHECK_RECOVERY_KEY, request, timeout_s=max(client.timeout_s, TARGET_TEST_TIMEOUT_S))
    if not result.is_current:
        raise WrongKey(
            "this recovery key has been replaced" if result.is_replaced else "this is not the cluster's recovery key",
            hint="if the current key is lost, run `cloudless backup key --replace --save-key FILE`",
        )
    if errors := [f"target {target.name}: {target.error}" for target in result.targets if target.error]:
        raise BackupError(
            f"the key is correct, but a recovery with it would fail or lose changes: {'; '.join(errors)}",
            hint="run `cloudless backup status`, and try again when the cluster state has been stored",
        )
    confirm_recovery_key(client, key)
    return result


def start_replacement(coordinator: Client, key: str, *, leaked: bool) -> None:
    """The client must have the identity of a coordinator."""
    request = pb.ReplaceRecoveryKeyRequest(recovery_key=key, leaked=leaked)
    coordinator.call(_REPLACE_RECOVERY_KEY, request, timeout_s=TARGET_TEST_TIMEOUT_S)


def wait_until_added(client: Client) -> pb.GetKeyReplacementResponse:
    """Wait until the new key opens the existing backups. The leader retries after an error."""

    def poll() -> tuple[bool, pb.GetKeyReplacementResponse, str]:
        status = get_replacement(client)
        reason = f"retrying after an error: {status.error}" if status.error else next(iter(status.pending), "")
        return status.phase != ADDING, status, reason

    return wait_for(poll, ADDITION_TIMEOUT_S, "added to the backups: the new key")
