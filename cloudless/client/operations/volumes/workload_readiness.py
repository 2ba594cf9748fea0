"""Wait for the workloads that restart after their volumes were restored, reverted or moved."""

from __future__ import annotations

from collections.abc import Sequence

from cloudless.client.operations.polling import wait_for, wait_for_network
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.errors import WaitTimeout
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Workload

TIMEOUT_S_MAX = 120.0


def wait_for_workloads(client: Client, volumes: Sequence[PersistentVolume], timeout_s: float) -> None:
    """Wait until the workloads that mount the volumes are ready, or have failed.

    A workload that is not ready causes only a warning. The data is in place, and an error would suggest a retry.
    """
    if not volumes:
        return
    namespace = volumes[0].namespace
    workloads: list[Workload] = []

    def poll() -> tuple[bool, None, dict[str, str]]:
        workloads[:] = (
            workload
            for workload in list_workloads(client, namespace)
            if any(mounts_volume(workload, volume.name) for volume in volumes)
        )
        starting = {workload.record.name: "starting" for workload in workloads if _is_starting(workload)}
        return not starting, None, starting

    try:
        wait_for(poll, min(timeout_s, TIMEOUT_S_MAX), "ready: the workloads")
        wait_for_network(client, namespace, (workload.record.name for workload in workloads))
    except WaitTimeout as error:
        warn(error.message)
    for workload in workloads:
        name = f"{namespace}/{workload.record.name}"
        if not _is_ready(workload):
            warn(f"workload {name} is not ready; run `cloudless workload explain {name}` to see why")
        elif workload.summary.ready:
            report(f"workload {name} is ready")


def _is_ready(workload: Workload) -> bool:
    summary = workload.summary
    is_inactive = bool(workload.record.deleted_at_ms) or summary.state == "SCHEDULED"
    return is_inactive or summary.ready + summary.completed >= summary.desired


def _is_starting(workload: Workload) -> bool:
    return not _is_ready(workload) and workload.summary.state != "FAILED"
