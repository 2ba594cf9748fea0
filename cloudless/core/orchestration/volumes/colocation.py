"""Find the volumes that must be on the same node, and the workloads that depend on them."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from cloudless.core.model import WorkloadRecord
from cloudless.core.orchestration.groups.members import list_group_members
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.claims import ClaimGroup, find_group, list_claims
from cloudless.core.volumes.names import is_claim, parse_name


def select_colocated_names(view: View, namespace: str, name: str, candidates: Sequence[str]) -> set[str]:
    """Return the volume names among `candidates` that must be on the same node as the volume `name`."""
    parsed = parse_name(name)
    group = _find_group(view, namespace, name)
    owners = {record.name for record in group.workloads} | ({parsed.workload} if parsed else set())
    members = list_placement_group_members(view, namespace, owners)
    if members:
        mounted = list_claims(volume for member in members for volume in member.spec.volumes)
        group = find_group(view, namespace, dict.fromkeys((*group.claims, *mounted)))
        owners.update(record.name for record in (*members, *group.workloads))
    owned = [(parts, other) for other in candidates if (parts := parse_name(other)) and parts.workload in owners]
    is_per_slot = not (members or group.claims) and all(parts.slot is not None for parts, _ in owned)
    if parsed is not None and is_per_slot:
        return {other for parts, other in owned if parts.slot == parsed.slot}
    return {*group.claims, *(other for _, other in owned)}.intersection(candidates)


def partition_colocated_names(view: View, namespace: str, candidates: Sequence[str]) -> list[set[str]]:
    """Split volume names into disjoint groups. Colocation is not transitive, so overlapping sets are merged."""
    groups: list[set[str]] = []
    for name in candidates:
        names = {name} | select_colocated_names(view, namespace, name, candidates)
        merged = names.union(*(group for group in groups if group & names))
        groups = [*(group for group in groups if not group & names), merged]
    return groups


def list_placement_group_members(view: View, namespace: str, names: Iterable[str]) -> list[WorkloadRecord]:
    """Return the workloads that share a placement group with any of the named workloads."""
    workloads = filter(None, (view.workloads.get((namespace, name)) for name in sorted(names)))
    members = (member for workload in workloads for member in list_group_members(view, workload.record))
    return list({member.name: member for member in members}.values())


def _find_group(view: View, namespace: str, name: str) -> ClaimGroup:
    """Return the group of volume claims that a volume belongs to. For a volume that is not a claim, this is the claim
    group of the workload that owns the volume.
    """
    parsed = parse_name(name)
    if parsed is None:
        return find_group(view, namespace, [name])
    owner = view.workloads.get((namespace, parsed.workload))
    return find_group(view, namespace, list_claims(owner.record.spec.volumes) if owner is not None else ())


def find_dependent_workloads(
    view: View, namespace: str, names: Sequence[str]
) -> list[tuple[WorkloadRecord, Sequence[int]]]:
    """Return the workloads and replica slots that use the given volumes."""
    claimants = find_group(view, namespace, filter(is_claim, names)).workloads
    dependents: dict[str, tuple[WorkloadRecord, Sequence[int]]] = {
        record.name: (record, range(record.spec.replicas)) for record in claimants
    }
    parsed = [parsed_name for name in names if (parsed_name := parse_name(name)) is not None]
    for owner in dict.fromkeys(parsed_name.workload for parsed_name in parsed):
        workload = view.workloads.get((namespace, owner))
        if workload is not None and not workload.record.deleted_at_ms:
            slots = {parsed_name.slot for parsed_name in parsed if parsed_name.workload == owner}
            affected = [slot for slot in range(workload.record.spec.replicas) if slots & {slot, None}]
            dependents.setdefault(owner, (workload.record, affected))
    return list(dependents.values())
