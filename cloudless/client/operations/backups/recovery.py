"""Complete the recovery of a cluster from a backup target, and resume its automation."""

from __future__ import annotations

from dataclasses import asdict

from cloudless.client import progress
from cloudless.client.transport import cancellation
from cloudless.client.transport.rpc_catalog import COMPLETE_RECOVERY, RESUME_AUTOMATION
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.volumes.targets import TargetCredentials
from cloudless.core.model import BackupTargetRecord
from cloudless.core.text.control_characters import escape_controls
from cloudless.errors import CommitUncertain, Unavailable
from cloudless.rpc.v1 import recovery_pb2 as pb
from cloudless.rpc.v1 import volume_backup_pb2

RETRIES_MAX = 5
RETRY_DELAY_S = 2.0


def complete_recovery(
    client: Client, target: BackupTargetRecord, credentials: TargetCredentials, recovery_key: str = "", at_ms: int = 0
) -> pb.RecoveryReport:
    """Restore the missing images, folders and volumes, and wait for the workloads to start."""
    request = pb.CompleteRecoveryRequest(
        url=target.url,
        s3_endpoint=target.s3_endpoint,
        s3_region=target.s3_region,
        ssh_known_hosts=target.ssh_known_hosts,
        ca_pem=target.ca_pem,
        recovery_key=recovery_key,
        at_ms=at_ms,
        credentials=volume_backup_pb2.BackupTargetCredentials(**asdict(credentials)),
    )
    for _ in range(RETRIES_MAX):
        try:
            return _follow_recovery(client, request)
        except (Unavailable, CommitUncertain) as error:
            progress.warn(f"the recovery was interrupted and is retried: {error.message}")
            cancellation.sleep(RETRY_DELAY_S)
    return _follow_recovery(client, request)


def _follow_recovery(client: Client, request: pb.CompleteRecoveryRequest) -> pb.RecoveryReport:
    last_step = ""
    for response in client.stream(COMPLETE_RECOVERY, request):
        if response.HasField("report"):
            return response.report
        if response.progress != last_step:
            last_step = response.progress
            progress.report(escape_controls(last_step))
    raise Unavailable("the coordinator ended the recovery without a result", hint="run the same command again")


def resume_automation(client: Client) -> bool:
    """Resume backups, schedules, heartbeats and DNS updates. Return whether they were paused."""
    return client.call(RESUME_AUTOMATION, pb.ResumeAutomationRequest()).was_paused
