"""Empty a node, and remove a node or a coordinator from the cluster. Every function is idempotent."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import replace

from cloudless.client.connection import ConnectionSettings
from cloudless.client.operations.cluster.members import leave_cluster, list_members, plan_leave, remove_member
from cloudless.client.operations.cluster.status import get_status, transfer_leadership
from cloudless.client.operations.host_maintenance.evacuation import move_volumes_away
from cloudless.client.operations.host_maintenance.health import (
    Baseline,
    list_defects,
    list_standby_defects,
    name_standby,
    select_new,
)
from cloudless.client.operations.host_maintenance.node_contents import list_sole_artifacts
from cloudless.client.operations.nodes import list_nodes, remove_node
from cloudless.client.operations.polling import wait_for
from cloudless.client.operations.volumes.volume_lookup import list_volumes, list_volumes_on_node
from cloudless.client.transport.rpc_catalog import RELOCATE_REPOSITORY
from cloudless.client.transport.sync_client import Client
from cloudless.core.backups.volumes.storage_nodes import LOCATION_PREFIX
from cloudless.errors import CloudlessError, Conflict, NotFound
from cloudless.rpc.v1.node_pb2 import Node
from cloudless.rpc.v1.node_storage_pb2 import RelocateRepositoryRequest
from cloudless.rpc.v1.objects_pb2 import BackupRepository


def rank_destinations(client: Client, source: str, avoid: Collection[str] = ()) -> list[Node]:
    """Return the other schedulable nodes, best first. The nodes in `avoid` are the last resort."""

    def rank(node: Node) -> tuple[bool, bool, bool, int, str]:
        return node.id in avoid, bool(node.spec.taints), bool(node.info.conditions), node.tasks_live, node.id

    return sorted((node for node in list_nodes(client) if node.phase == "READY" and node.id != source), key=rank)


def move_unprotected_volumes(client: Client, node_id: str, timeout_s: float) -> None:
    """Move the volumes that a drain would leave behind, preferably not to the node that stores their backups."""
    for volume in list_volumes_on_node(client, node_id):
        if not volume.HasField("protection"):
            nodes = rank_destinations(client, node_id, [volume.backup_target.removeprefix(LOCATION_PREFIX)])
            # Concurrent copies would share the bandwidth, and keep every task stopped for longer.
            candidates = {(volume.namespace, volume.name): [node.id for node in nodes]}
            move_volumes_away(client, node_id, candidates, timeout_s)


def relocate_repository(client: Client, copied: BackupRepository, node: Node) -> None:
    """Switch a repository to the node that has a copy of it. Raises Conflict if it has changed since `copied`."""
    request = RelocateRepositoryRequest(
        repository=copied.SerializeToString(), node_id=node.id, agent_id=node.info.agent_id
    )
    client.call(RELOCATE_REPOSITORY, request)


def wait_redundant(client: Client, node_id: str, baseline: Baseline, timeout_s: float) -> None:
    """Wait until the cluster is healthy without the standbys, images and folders of a drained node."""

    def poll() -> tuple[bool, None, Mapping[str, str]]:
        pending = select_new(list_defects(client), baseline)
        pending |= dict.fromkeys(list_sole_artifacts(client, node_id), "it has no copy on another node yet")
        pending |= _list_standbys_to_replace(client, node_id)
        return not pending, None, pending

    wait_for(poll, timeout_s, f"no longer needed: node {node_id}")


def wait_standbys_replaced(client: Client, node_id: str, standbys: Collection[str], timeout_s: float) -> None:
    """Wait until the standbys that were on a removed node are complete on other nodes.

    `standbys` lists them by `name_standby`, because a standby has no node until the leader selects a new one.
    """

    def poll() -> tuple[bool, None, Mapping[str, str]]:
        pending = _list_standbys_to_replace(client, node_id)
        awaited = standbys if len(rank_destinations(client, node_id)) > 1 else ()
        defects = (
            defect for defect in list_standby_defects(client) if defect.is_transient or defect.subject in awaited
        )
        pending |= select_new(defects, {})
        return not pending, None, pending

    wait_for(poll, timeout_s, f"replaced: the standbys of the removed node {node_id}")


def _list_standbys_to_replace(client: Client, node_id: str) -> dict[str, str]:
    others = {node.id for node in rank_destinations(client, node_id)}
    return {
        name_standby(volume): volume.standby.message or f"it is still on node {node_id}"
        for volume in list_volumes(client)
        if volume.standby.node_id == node_id and others - {volume.node_id}
    }


def probe_coordinators(settings: ConnectionSettings, client: Client) -> dict[str, str]:
    """Return the address at which this machine reaches each coordinator. The advertised address may be private."""
    credentials = settings.credentials()

    def identify(address: str) -> str:
        with suppress(CloudlessError), Client((address,), settings.timeout_s, credentials) as direct:
            return get_status(direct).header.coordinator_id
        return ""

    with ThreadPoolExecutor(len(client.addresses)) as pool:
        names = pool.map(identify, client.addresses)
        return {name: address for name, address in zip(names, client.addresses, strict=True) if name}


def remove_coordinator(settings: ConnectionSettings, name: str) -> None:
    """Remove a coordinator's member. A running voter first transfers its leadership."""
    with settings.client() as client, suppress(NotFound):
        if all(member.name != name for member in list_members(client).members):
            return
        try:
            plan = plan_leave(client, name)
        except NotFound:  # The coordinator is dead or is a spare.
            return remove_member(client, name)
        addresses = probe_coordinators(settings, client)
        if address := addresses.pop(name, ""):
            others = (*addresses.values(), *plan.other_addresses)
            return leave_cluster(settings, replace(plan, address=address, other_addresses=others))
        if get_status(client).header.leader_id == name:
            transfer_leadership(client)
        remove_member(client, name)


def remove_stopped_node(client: Client, node_id: str, timeout_s: float) -> None:
    def poll() -> tuple[bool, None, str]:
        try:
            with suppress(NotFound):
                remove_node(client, node_id)
        except Conflict:
            return False, None, f"the cluster needs up to a minute to detect that the agent of {node_id} has stopped"
        return True, None, ""

    wait_for(poll, timeout_s, f"removed: node {node_id}")
