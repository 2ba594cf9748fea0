"""Wait for the workloads that restart after their volumes were restored, reverted or moved."""

from __future__ import annotations

import time
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress

from cloudless.client.operations.polling import wait_for, wait_for_network
from cloudless.client.operations.tasks.queries import list_tasks
from cloudless.client.operations.volumes.database_probe import is_database_starting
from cloudless.client.operations.workloads.crash_watch import CrashWatch
from cloudless.client.operations.workloads.queries import list_workloads
from cloudless.client.operations.workloads.rollouts import get_rollout
from cloudless.client.operations.workloads.wait_causes import WaitCauses
from cloudless.client.progress import report
from cloudless.client.transport.sync_client import Client
from cloudless.core.compose.compose_terms import to_compose_terms
from cloudless.core.compose.plan.project_workloads import mounts_volume
from cloudless.core.compose_labels import SERVICE_ANNOTATION
from cloudless.core.volumes.database_server_identity import may_start_server
from cloudless.errors import RolloutFailed, UserError, WaitTimeout
from cloudless.rpc.v1.objects_pb2 import PROBE_KIND_EXEC
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import GetRolloutResponse, Workload

TIMEOUT_S_MAX = 600.0
"""The timeout of the whole command is much longer, because it includes the transfer of the data."""
SETTLE_S = 3.0
"""How long a workload without a health check must stay ready, because it is briefly ready before each crash too."""
_DATA_IN_PLACE = "the data is in place, so do not repeat the command"


def wait_for_workloads(client: Client, volumes: Sequence[PersistentVolume], timeout_s: float) -> None:
    """Wait until the workloads that mount the volumes, and those that depend on them, are ready.

    Raises RolloutFailed if a workload has failed or keeps crashing, and WaitTimeout if it is still not ready.
    """
    if not volumes:
        return
    namespace, startup = volumes[0].namespace, _Startup(client, volumes, timeout_s)
    try:
        workloads = wait_for(startup.poll, min(timeout_s, TIMEOUT_S_MAX), "ready: the services")
    except WaitTimeout as error:
        if not error.needs_user:
            error.hint = f"{_DATA_IN_PLACE}; run `cloudless workload list -n {namespace}`, and check the logs"
        raise
    wait_for_network(client, namespace, (workload.record.name for workload in workloads))
    for workload in workloads:
        if workload.summary.ready:
            report(f"{namespace}/{workload.record.name} is ready")


class _Startup:
    """The state of one wait. A workload may crash for as long as another one, such as its database, is starting."""

    def __init__(self, client: Client, volumes: Sequence[PersistentVolume], timeout_s: float) -> None:
        self._client = client
        self._volumes = volumes
        self._namespace = volumes[0].namespace
        self._causes = WaitCauses(timeout_s)
        self._crash_watch = CrashWatch()
        self._settle_s = min(SETTLE_S, timeout_s / 2)
        self._ready_since_s: dict[str, float] = {}
        self._started: set[str] = set()

    def poll(self) -> tuple[bool, list[Workload], dict[str, str]]:
        listed = list_workloads(self._client, self._namespace)
        users = [other for other in listed if any(mounts_volume(other, volume.name) for volume in self._volumes)]
        workloads = _add_dependents(users, listed)
        recovering = set(_list_recovering(self._client, [user for user in users if user.summary.ready]))
        pending = self._read_pending(workloads)
        self._raise_if_failed(pending, is_recovering=bool(recovering - pending.keys()))
        reasons = {name: self._describe(response) for name, response in pending.items()}
        reasons |= dict.fromkeys(recovering, "the database accepts no connections yet")
        return not reasons, workloads, reasons

    def _read_pending(self, workloads: Sequence[Workload]) -> dict[str, GetRolloutResponse]:
        pending = {}
        for workload in workloads:
            name = workload.record.name
            if not self._has_settled(workload):
                pending[name] = self._read_rollout(workload)
            elif name not in self._started:
                self._started.add(name)
                self._crash_watch.record_started(workload, time.monotonic())
        return pending

    def _has_settled(self, workload: Workload) -> bool:
        name, now_s = workload.record.name, time.monotonic()
        if not _is_ready(workload):
            self._ready_since_s.pop(name, None)
            return False
        ready_s = now_s - self._ready_since_s.setdefault(name, now_s)
        is_unchecked = workload.summary.ready and not workload.record.spec.HasField("readiness_probe")
        return not is_unchecked or ready_s >= self._settle_s

    def _read_rollout(self, workload: Workload) -> GetRolloutResponse:
        response = GetRolloutResponse()
        with suppress(UserError):  # The workload was deleted in the meantime.
            response = get_rollout(self._client, self._namespace, workload.record.name)
        response.workload.CopyFrom(workload)
        return response

    def _raise_if_failed(self, pending: dict[str, GetRolloutResponse], *, is_recovering: bool) -> None:
        starting = {name for name, response in pending.items() if _is_starting(response, pending)}
        for name, response in pending.items():
            others = is_recovering or bool(starting - {name})
            is_crashing = self._crash_watch.has_failed(
                response.workload, response.crashes, time.monotonic(), others_are_starting=others
            )
            if response.workload.summary.state == "FAILED" or (is_crashing and response.crashing):
                full_name = f"{self._namespace}/{name}"
                raise RolloutFailed(
                    f"{full_name} does not start: {response.crashing or response.last_crash or 'it failed'}",
                    hint=f"{_DATA_IN_PLACE}; run `cloudless workload explain {full_name}` to see why",
                )

    def _describe(self, response: GetRolloutResponse) -> str:
        reason = self._causes.check(response, "; ".join(response.hindrances) or "starting")
        return to_compose_terms(reason) if SERVICE_ANNOTATION in response.workload.record.annotations else reason


def _add_dependents(selected: Sequence[Workload], listed: Sequence[Workload]) -> list[Workload]:
    """They can crash or fail their health checks while a database is stopped."""
    result = list(selected)
    for workload in result:
        for other in listed:
            if other not in result and any(entry.workload == workload.record.name for entry in other.record.spec.after):
                result.append(other)
    return result


def _list_recovering(client: Client, users: Sequence[Workload]) -> Iterator[str]:
    """A database's own health check takes precedence, because the probe cannot detect every custom configuration."""
    for workload in users:
        record = workload.record
        has_health_check = record.spec.readiness_probe.kind == PROBE_KIND_EXEC
        if has_health_check or not may_start_server(record.spec.command, record.spec.args):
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


def _is_starting(response: GetRolloutResponse, pending: Collection[str]) -> bool:
    is_waiting = any(entry.workload in pending for entry in response.workload.record.spec.after)
    return not response.crashes and not is_waiting
