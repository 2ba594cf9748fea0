"""Look up the protection that `cloudless protect` has set for the volumes of a namespace."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION
from cloudless.core.model import NamespaceRecord, VolumeProtection, WorkloadMode, WorkloadRecord
from cloudless.core.state.cluster_view import Node, View, list_records
from cloudless.core.tasks.node_features import PROTECT_VOLUMES
from cloudless.core.volumes.names import parse_name

COORDINATORS_MIN = 3
"""With fewer coordinators, the loss of one host can break the quorum, and the fence would then stop healthy tasks."""


def map_protected_namespaces(view: View) -> dict[str, NamespaceRecord]:
    return {record.name: record for record in list_records(view, NamespaceRecord) if record.protected_at_ms}


def find_inherited_protection(view: View, namespace: str, names: Collection[str]) -> VolumeProtection | None:
    """Return the settings that a group of volumes inherits, unless one of the volumes is excluded."""
    record = map_protected_namespaces(view).get(namespace)
    if record is None or any(name in record.excluded_volumes for name in names):
        return None
    return record.volume_protection if len(view.coordinators) >= COORDINATORS_MIN else None


def find_initial_protection(view: View, namespace: str, names: Collection[str], node: Node) -> VolumeProtection | None:
    """Return the settings for a group of new volumes, if nothing could delay their tasks or prevent a standby.

    Otherwise the volumes start unprotected, and `core.protection.inheritance` examines them later.
    """
    settings = find_inherited_protection(view, namespace, names)
    if settings is None or not _has_healthy_pool(node):
        return None
    others = (other for other in view.nodes.values() if other.id != node.id and _has_healthy_pool(other))
    users = list(list_volume_users(view, namespace, names))
    return (
        settings if users and any(all(_may_follow(user, node, other) for user in users) for other in others) else None
    )


def list_project_workloads(view: View, namespace: str) -> list[WorkloadRecord]:
    """Return the workloads of a namespace, without one-off commands and deleted workloads."""
    records = (view.workloads[ref].record for ref in sorted(ref for ref in view.workloads if ref[0] == namespace))
    return [record for record in records if not record.deleted_at_ms and ONE_OFF_ANNOTATION not in record.annotations]


def list_volume_users(view: View, namespace: str, names: Collection[str]) -> Iterator[WorkloadRecord]:
    owners = {parsed.workload for name in names if (parsed := parse_name(name)) is not None}
    for record in list_project_workloads(view, namespace):
        if record.name in owners or any(mount.claim in names for mount in record.spec.volumes):
            yield record


def _has_healthy_pool(node: Node) -> bool:
    has_pool = node.info is not None and PROTECT_VOLUMES in node.info.capabilities
    return has_pool and node.reachable and node.schedulable and not node.conditions


def _may_follow(record: WorkloadRecord, primary: Node, node: Node) -> bool:
    """Return whether a workload is certain to be allowed on the standby node. A weight marks a preference."""
    rules = record.spec.placement
    if rules.group or not all(term.weight for term in (*rules.workload_affinity, *rules.workload_anti_affinity)):
        return False
    return (
        record.spec.mode is WorkloadMode.REPLICATED
        and node.info is not None
        and record.spec.executor.value in node.info.executors
        and (not rules.regions or node.info.region in rules.regions)
        and (not rules.zones or node.info.zone in rules.zones)
        and rules.node_selector.items() <= node.labels.items()
        and all(
            term.weight or node.labels.get(term.key) == primary.labels.get(term.key) for term in rules.node_affinity
        )
        and not node.spec.taints
    )
