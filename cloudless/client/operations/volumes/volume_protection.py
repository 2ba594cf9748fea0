"""Protect and unprotect volumes, promote their standbys, and wait for the results."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any

from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict, FieldViolation, InvalidSpec, NotFound
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1 import volume_protection_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.volume_pb2 import PersistentVolume
from cloudless.rpc.v1.workload_pb2 import GetTaskRequest

_MODES = {None: None, "manual": objects_pb2.FAILOVER_MODE_MANUAL, "auto": objects_pb2.FAILOVER_MODE_AUTO}
_STARTING_STATES = (
    objects_pb2.TASK_STATE_UNSPECIFIED,
    objects_pb2.TASK_STATE_ACCEPTED,
    objects_pb2.TASK_STATE_STARTING,
)
ERROR_TOLERANCE_S = 30.0
"""How long a standby may report an error before a wait fails. The leader retries during this time."""


def protect_volume(
    client: Client, namespace: str, name: str, settings: Mapping[str, Any], *, dry_run: bool = False, **write: Any
) -> pb.ProtectVolumeResponse:
    """Protect a volume's group. A setting that is None keeps its value. `write` contains fields of WriteOptions."""
    if settings.get("failover") not in _MODES:
        raise InvalidSpec([FieldViolation("failover", "must be manual or auto")])
    fields: dict[str, Any] = {**settings, "failover": _MODES[settings.get("failover")], "dry_run": dry_run}
    request = pb.ProtectVolumeRequest(options=WriteOptions(**write), namespace=namespace, name=name, **fields)
    return client.call(rpc.PROTECT_VOLUME, request)


def unprotect_volume(
    client: Client, namespace: str, name: str, *, dry_run: bool = False, **write: Any
) -> list[PersistentVolume]:
    """Remove the protection of a volume's group, and return the volumes that were protected."""
    request = pb.UnprotectVolumeRequest(options=WriteOptions(**write), namespace=namespace, name=name, dry_run=dry_run)
    return list(client.call(rpc.UNPROTECT_VOLUME, request).volumes)


def plan_failover(client: Client, namespace: str, name: str) -> pb.FailOverVolumeResponse:
    return client.call(rpc.FAIL_OVER_VOLUME, pb.FailOverVolumeRequest(namespace=namespace, name=name, dry_run=True))


def start_failover(
    client: Client, namespace: str, name: str, *, host_is_off: bool, **write: Any
) -> pb.FailOverVolumeResponse:
    options = WriteOptions(**write)
    request = pb.FailOverVolumeRequest(options=options, namespace=namespace, name=name, host_is_off=host_is_off)
    return client.call(rpc.FAIL_OVER_VOLUME, request)


def acknowledge_failover(client: Client, namespace: str, name: str, **write: Any) -> list[PersistentVolume]:
    """Acknowledge a volume's failovers, and return the volumes that took part in them."""
    request = pb.AcknowledgeFailoverRequest(options=WriteOptions(**write), namespace=namespace, name=name)
    return list(client.call(rpc.ACKNOWLEDGE_FAILOVER, request).volumes)


def wait_protected(client: Client, namespace: str, name: str, timeout_s: float) -> list[PersistentVolume]:
    """Wait until a volume's standby is ready, and return the volumes of its group. Raises Conflict or WaitTimeout."""
    healthy_at_s = time.monotonic()

    def poll() -> tuple[bool, list[PersistentVolume], str]:
        nonlocal healthy_at_s
        volumes = [volume for volume in list_volumes(client, namespace) if name in volume.standby.group]
        if not volumes:
            raise Conflict(f"the standby of volume {name} was removed, or the volume was released or deleted")
        standby = volumes[0].standby
        if standby.state not in ("BROKEN", "PRIMARY_DOWN"):
            healthy_at_s = time.monotonic()
        elif time.monotonic() - healthy_at_s >= ERROR_TOLERANCE_S:
            raise Conflict(
                f"the standby of volume {name} is not ready: {standby.message}",
                hint=f"the cluster keeps trying until you run `cloudless volume unprotect {namespace}/{name}`",
            )
        if standby.state == "READY" and (task_id := _find_starting_task(client, volumes)):
            return False, volumes, f"waiting for container {task_id} to start"
        return standby.state == "READY", volumes, standby.message

    return wait_for(poll, timeout_s, f"ready: the standby of volume {name}")


def _find_starting_task(client: Client, volumes: Sequence[PersistentVolume]) -> str:
    """Find a task that has restarted for the move into the pool. A failed attempt ends the wait."""
    for task_id in dict.fromkeys(task_id for volume in volumes for task_id in volume.task_ids):
        with suppress(NotFound):
            report = client.call(rpc.GET_TASK, GetTaskRequest(task_id=task_id)).task.observed
            if report.state in _STARTING_STATES and not report.restarts:
                return task_id
    return ""


def wait_failed_over(client: Client, namespace: str, name: str, order: str, timeout_s: float) -> list[PersistentVolume]:
    """Wait until the volumes of a failover use the promoted standby. Raises Conflict or WaitTimeout."""

    def poll() -> tuple[bool, list[PersistentVolume], str]:
        volumes = [volume for volume in list_volumes(client, namespace) if volume.switch.order == order]
        if not volumes:
            raise Conflict(f"the result of the failover is unknown, because a later request has changed volume {name}")
        switch = volumes[0].switch
        if switch.phase == objects_pb2.SWITCH_PHASE_FAILED:
            raise Conflict(f"volume {name} did not fail over and is unchanged: {switch.message}")
        progress = switch.message or f"promoting the standby on node {switch.node_id}"
        return switch.phase == objects_pb2.SWITCH_PHASE_COMPLETED, volumes, progress

    return wait_for(poll, timeout_s, f"failed over: volume {name}")
