"""Wait for the workloads that restart after their volumes were restored, reverted or moved."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import suppress

from cloudless.client.operations.polling import wait_for, wait_for_network
from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.operations.volumes.database_probe import is_database_starting
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.progress import report, warn
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.core.volumes.database_server_identity import may_start_server
from cloudless.errors import UserError, WaitTimeout
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import Workload

TIMEOUT_S_MAX = 120.0


def wait_for_workloads(client: Client, volumes: Sequence[PersistentVolume], timeout_s: float) -> None:
    """Wait until the workloads that mount the volumes, and those that depend on them, are ready or have failed.

    A workload that is not ready causes only a warning. The data is in place, and an error would suggest a retry.
    """
    if not volumes:
        return
    namespace = volumes[0].namespace
    workloads: list[Workload] = []
    recovering: set[str] = set()
    causes = WaitCauses(timeout_s)

    def describe_start(name: str) -> str:
        with suppress(UserError):  # The workload was deleted in the meantime.
            response = get_rollout(client, namespace, name)
            return causes.check(response, "; ".join(response.hindrances) or "starting")
        return "starting"

    def poll() -> tuple[bool, None, dict[str, str]]:
        listed = list_workloads(client, namespace)
        users = [workload for workload in listed if any(mounts_volume(workload, volume.name) for volume in volumes)]
        workloads[:] = _add_dependents(users, listed)
        names = (workload.record.name for workload in workloads if _is_starting(workload))
        starting = {name: describe_start(name) for name in names}
        recovering.clear()
        recovering.update(_list_recovering(client, [user for user in users if user.summary.ready]))
        starting |= dict.fromkeys(recovering, "the database is starting")
        return not starting, None, starting

    try:
        wait_for(poll, min(timeout_s, TIMEOUT_S_MAX), "ready: the workloads")
        wait_for_network(client, namespace, (workload.record.name for workload in workloads))
    except WaitTimeout as error:
        warn(str(error) if error.needs_user else error.message)
    for workload in workloads:
        name = f"{namespace}/{workload.record.name}"
        if not _is_ready(workload):
            warn(f"workload {name} is not ready; run `cloudless workload explain {name}` to see why")
        elif workload.record.name in recovering:
            warn(f"the database of workload {name} accepts no connections yet; its log shows why")
        elif workload.summary.ready:
            report(f"workload {name} is ready")


def _add_dependents(selected: Sequence[Workload], listed: Sequence[Workload]) -> list[Workload]:
    """They can crash or fail their health checks while a database is stopped."""
    result = list(selected)
    for workload in result:
        for other in listed:
            if other not in result and any(entry.workload == workload.record.name for entry in other.record.spec.after):
                result.append(other)
    return result


def _list_recovering(client: Client, users: Sequence[Workload]) -> Iterator[str]:
    for workload in users:
        record = workload.record
        if not may_start_server(record.spec.command, record.spec.args):
            continue
        paths = [mount.mount_path for mount in record.spec.volumes if mount.persistent and not mount.read_only]
        tasks = list_tasks(client, record.namespace, record.name)
        running = (task for task in tasks if task.state == "RUNNING" and task.observed.ready)
        if any(is_database_starting(client, task.desired.id, paths) for task in running):
            yield record.name


def _is_ready(workload: Workload) -> bool:
    summary = workload.summary
    is_inactive = bool(workload.record.deleted_at_ms) or summary.state == "SCHEDULED"
    return is_inactive or summary.ready + summary.completed >= summary.desired


def _is_starting(workload: Workload) -> bool:
    return not _is_ready(workload) and workload.summary.state != "FAILED"
