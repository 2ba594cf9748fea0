"""Who mounts which claim, and which volumes have to be on one node for that.

A task runs where all its volumes are. So two claims that one workload mounts belong on one node, and with them all that
their other workloads mount: `app` with A and B, `db` with A and `worker` with B are one *group*.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import dataclass

from cloudless.core.keys import Kind
from cloudless.core.model import Volume, VolumeRecord, WorkloadRecord
from cloudless.core.state.view import Task, View
from cloudless.core.volumes.copies import Known, find_move
from cloudless.core.volumes.names import is_claim, parse_name


@dataclass(frozen=True, slots=True)
class Group:
    """Claims and the workloads that mount them, the nearest first."""

    claims: tuple[str, ...] = ()
    workloads: tuple[WorkloadRecord, ...] = ()


def list_claims(volumes: Iterable[Volume]) -> tuple[str, ...]:
    """Return the claims among volumes, each once."""
    return tuple(dict.fromkeys(volume.claim for volume in volumes if volume.claim))


def list_claimants(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the living workloads of a namespace that mount a claim, by name."""
    records = (workload.record for (where, _), workload in view.workloads.items() if where == namespace)
    found = (record for record in records if not record.deleted_at_ms and list_claims(record.spec.volumes))
    return sorted(found, key=lambda record: record.name)


def find_group(view: View, namespace: str, claims: Iterable[str]) -> Group:
    """Return `claims` with all that has to be on their node."""
    found, others = list(claims), list_claimants(view, namespace)
    members: list[WorkloadRecord] = []
    for claim in found:  # grows meanwhile
        near = [record for record in others if claim in list_claims(record.spec.volumes)]
        others = [record for record in others if claim not in list_claims(record.spec.volumes)]
        members += near
        found += [one for one in list_claims(v for record in near for v in record.spec.volumes) if one not in found]
    return Group(tuple(found), tuple(members))


def list_known(view: View, namespace: str) -> Iterator[Known]:
    """Yield the records of a namespace's volumes, by name."""
    held = view.held(Kind.VOLUME)
    for key in sorted(key for key in held if key[0] == namespace):
        if isinstance(record := held[key].record, VolumeRecord):
            yield Known(record, held[key].mod_revision)


def list_placed(view: View, namespace: str, group: Group) -> list[Known]:
    """Return the volumes of a group that are on a node: its claims, the nearest first, then its workloads' own."""
    placed = {known.record.name: known for known in list_known(view, namespace) if known.record.node_id}
    members = {record.name: {v.name for v in record.spec.volumes if v.persistent} for record in group.workloads}
    own = [name for name in placed if (one := parse_name(name)) and one.volume in members.get(one.workload, ())]
    return [placed[name] for name in (*group.claims, *own) if name in placed]


def list_claimed_nodes(view: View, namespace: str) -> tuple[str, ...]:
    """Return the nodes that have claims of a namespace, those with most first."""
    nodes = [known.record.node_id for known in list_known(view, namespace) if is_claim(known.record.name)]
    return tuple(sorted(set(nodes) - {""}, key=lambda node_id: (-nodes.count(node_id), node_id)))


def is_of_workload(view: View, namespace: str, workload: str, name: str) -> bool:
    """Return whether the volume `name` is a workload's own, or a claim that it mounts."""
    if (parsed := parse_name(name)) is not None:
        return parsed.workload == workload
    held = view.workloads.get((namespace, workload))
    return held is not None and name in list_claims(held.record.spec.volumes)


def has_move(view: View, namespace: str, workload: str) -> bool:
    """Return whether a volume of a workload is to be moved, so that its task cannot run."""
    moving = (known.record.name for known in list_known(view, namespace) if find_move(known.record) is not None)
    return any(is_of_workload(view, namespace, workload, name) for name in moving)


def find_leftover(view: View, node_id: str, volume_ids: Iterable[str]) -> Task | None:
    """Return a task of a deleted workload that may still write to one of the directories: it may have a new name."""
    wanted = set(volume_ids)
    for task in (view.tasks[task_id] for task_id in sorted(view.tasks_on(node_id))):
        desired = task.desired
        if task.ended or not any(
            v.exclusive and desired.volume_ids.get(v.name) in wanted for v in desired.spec.volumes
        ):
            continue
        workload = view.workloads.get((desired.namespace, desired.workload))
        if workload is None or workload.record.deleted_at_ms:
            return task
    return None
