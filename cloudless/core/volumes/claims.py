"""Look up volume claims, the workloads that mount them, and the claims that must be on the same node.

A task runs on the node that has all of its volumes. Two claims that one workload mounts must therefore share a node,
along with the volumes of all other workloads that mount those claims. For example, if `app` mounts A and B, `db` mounts
A, and `worker` mounts B, they form one *claim group*.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from cloudless.core.model import Volume, VolumeRecord, WorkloadRecord
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.volumes.names import is_claim, parse_name
from cloudless.core.volumes.restore_state import is_waiting_for_restore
from cloudless.core.volumes.standby_state import describe_switch_stop
from cloudless.core.volumes.volume_lookup import StoredVolume, find_blocking_move


@dataclass(frozen=True, slots=True)
class ClaimGroup:
    """A set of connected claims and the workloads that mount them, in breadth-first order."""

    claims: tuple[str, ...] = ()
    workloads: tuple[WorkloadRecord, ...] = ()


def list_claims(volumes: Iterable[Volume]) -> tuple[str, ...]:
    """Return the unique names of the volume claims in a list of mounts."""
    return tuple(dict.fromkeys(volume.claim for volume in volumes if volume.claim))


def list_claimants(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the workloads that mount a volume claim, sorted by name. Deleted workloads are excluded."""
    records = (
        workload.record
        for (workload_namespace, _), workload in view.workloads.items()
        if workload_namespace == namespace
    )
    claimants = (record for record in records if not record.deleted_at_ms and list_claims(record.spec.volumes))
    return sorted(claimants, key=lambda record: record.name)


def find_group(view: View, namespace: str, claims: Iterable[str]) -> ClaimGroup:
    """Return all volume claims and workloads that must be on the same node as the given claims. Together, they form a
    claim group.
    """
    group_claims, remaining = list(claims), list_claimants(view, namespace)
    members: list[WorkloadRecord] = []
    for claim in group_claims:  # The list grows during the iteration.
        connected = [record for record in remaining if claim in list_claims(record.spec.volumes)]
        remaining = [record for record in remaining if claim not in list_claims(record.spec.volumes)]
        members += connected
        group_claims += [
            name
            for name in list_claims(volume for record in connected for volume in record.spec.volumes)
            if name not in group_claims
        ]
    return ClaimGroup(tuple(group_claims), tuple(members))


def list_stored_volumes(view: View, namespace: str) -> Iterator[StoredVolume]:
    """Yield the volume records of a namespace, sorted by name."""
    stored = view.entries_of(VolumeRecord)
    for key in sorted(key for key in stored if key[0] == namespace):
        yield StoredVolume(stored[key].record, stored[key].mod_revision)


def list_placed_volumes(view: View, namespace: str, group: ClaimGroup) -> list[StoredVolume]:
    """Return the volumes of `group` that are already assigned to a node. The group consists of volume claims that must
    be on the same node.

    The claims come first, in breadth-first order, followed by the volumes that belong to the group's workloads.
    """
    placed = {stored.record.name: stored for stored in list_stored_volumes(view, namespace) if stored.record.node_id}
    members = {
        record.name: {volume.name for volume in record.spec.volumes if volume.persistent} for record in group.workloads
    }
    workload_volumes = [
        name for name in placed if (parsed := parse_name(name)) and parsed.volume in members.get(parsed.workload, ())
    ]
    return [placed[name] for name in (*group.claims, *workload_volumes) if name in placed]


def list_claimed_nodes(view: View, namespace: str) -> tuple[str, ...]:
    """Return the nodes that store a namespace's volume claims. The node with the most claims comes first."""
    nodes = [stored.record.node_id for stored in list_stored_volumes(view, namespace) if is_claim(stored.record.name)]
    return tuple(sorted(set(nodes) - {""}, key=lambda node_id: (-nodes.count(node_id), node_id)))


def belongs_to_workload(view: View, namespace: str, workload: str, name: str) -> bool:
    """Return whether a workload owns a volume or mounts the volume as a claim."""
    if (parsed := parse_name(name)) is not None:
        return parsed.workload == workload
    stored = view.workloads.get((namespace, workload))
    return stored is not None and name in list_claims(stored.record.spec.volumes)


def has_move(view: View, namespace: str, workload: str) -> bool:
    """Return whether any of a workload's volumes is being moved or restored, so that its tasks cannot run."""
    moving = (
        stored.record.name
        for stored in list_stored_volumes(view, namespace)
        if find_blocking_move(stored.record) is not None
        or is_waiting_for_restore(view, stored.record)
        or describe_switch_stop(stored.record)
    )
    return any(belongs_to_workload(view, namespace, workload, name) for name in moving)


def find_leftover_task(view: View, node_id: str, volume_ids: Iterable[str]) -> Task | None:
    """Find a task of a deleted workload that could still be writing to the given volumes.

    The workload may have been recreated under a different name.
    """
    ids = set(volume_ids)
    for task in (view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id))):
        desired = task.desired
        if task.ended or not any(
            volume.exclusive and desired.volume_ids.get(volume.name) in ids for volume in desired.spec.volumes
        ):
            continue
        workload = view.workloads.get((desired.namespace, desired.workload))
        if workload is None or workload.record.deleted_at_ms:
            return task
    return None
