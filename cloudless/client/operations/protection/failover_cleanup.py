"""Delete the copies that failovers have left on former primaries, and acknowledge those failovers.

A copy is deleted only while its node is online and the volume has a ready standby, so two other copies remain. The
services must be ready too, because otherwise the old copy may be the only usable one. The failover records identify the
copies, so they are acknowledged last, and an interrupted cleanup can be repeated.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from cloudless.client.operations.nodes import list_nodes
from cloudless.client.operations.protection.planning import check_protection
from cloudless.client.operations.volumes.volume_lifecycle import delete_volume, describe_deletion
from cloudless.client.operations.volumes.volume_lookup import list_volumes
from cloudless.client.operations.volumes.volume_protection import acknowledge_failover
from cloudless.client.progress import report
from cloudless.client.transport.sync_client import Client
from cloudless.errors import Conflict
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@dataclass(slots=True)
class CleanupPlan:
    """The `volumes` whose failovers are acknowledged, the `copies` to delete, and why other volumes are `postponed`."""

    namespace: str
    keep_copies: bool
    volumes: list[PersistentVolume] = field(default_factory=list)
    copies: list[PersistentVolume] = field(default_factory=list)
    postponed: dict[str, str] = field(default_factory=dict)


def plan_cleanup(client: Client, namespace: str, *, keep_copies: bool = False) -> CleanupPlan:
    listed, plan = list_volumes(client, namespace), CleanupPlan(namespace, keep_copies)
    offline = {node.id for node in list_nodes(client) if node.phase == "OFFLINE"}
    copies = [volume for volume in listed if volume.state == "COPY" and not keep_copies]
    failed_over = [volume for volume in listed if volume.failovers]
    unready = check_protection(client, namespace, skip_hosts=True).unready_workloads if copies and failed_over else ()
    for volume in failed_over:
        # An acknowledgment also applies to the volumes that failed over together with this one.
        group = (other for other in failed_over if _list_failovers(other) & _list_failovers(volume))
        obstacles = (_find_obstacle(other, _select_displaced(other, copies), offline, unready) for other in group)
        if obstacle := next(filter(None, obstacles), ""):
            plan.postponed[volume.name] = obstacle
        else:
            plan.volumes.append(volume)
            plan.copies += _select_displaced(volume, copies)
    return plan


def clean_up(client: Client, plan: CleanupPlan) -> None:
    """Raises Conflict if the plan is outdated, for example because another host failed during the confirmation."""
    if not _identify(plan) <= _identify(plan_cleanup(client, plan.namespace, keep_copies=plan.keep_copies)):
        raise Conflict(
            f"nothing was cleaned up, because the volumes of project {plan.namespace} have changed in the meantime",
            hint="run the command again",
        )
    for copy in plan.copies:
        report(f"volume {copy.name}: {describe_deletion(copy, delete_volume(client, copy))}")
    for volume in plan.volumes:
        acknowledge_failover(client, plan.namespace, volume.name)


def _identify(plan: CleanupPlan) -> set[tuple[str, str, bool]]:
    return {(volume.id, volume.node_id, volume.state == "COPY") for volume in (*plan.volumes, *plan.copies)}


def _list_failovers(volume: PersistentVolume) -> set[tuple[int, int]]:
    return {(failover.captured_at_ms, failover.completed_at_ms) for failover in volume.failovers}


def _select_displaced(volume: PersistentVolume, copies: Sequence[PersistentVolume]) -> list[PersistentVolume]:
    displaced = {(failover.displaced_id, failover.from_node_id) for failover in volume.failovers}
    return [copy for copy in copies if (copy.id, copy.node_id) in displaced]


def _find_obstacle(
    volume: PersistentVolume, copies: Sequence[PersistentVolume], offline: Collection[str], unready: Sequence[str]
) -> str:
    for copy in copies:
        if copy.node_id in offline:
            return f"node {copy.node_id}, which has the old copy, is offline"
    if copies and unready:
        return f"the old copy may still be needed, because these services are not ready: {', '.join(unready)}"
    return f"volume {volume.name} has no ready standby" if copies and volume.standby.state != "READY" else ""
