"""Determine which services of a Compose project should share a node, and which should not.

Services that `depends_on` connects are *related*. Many files omit `depends_on`, so a service with a volume that has no
such connection is related to all services. Services with the same image and separate volumes at the same paths are
*peers*, such as a database and its replica, and should be on different nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import NamedTuple

from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PROJECT_LABEL
from cloudless.core.model import VolumeRecord, WorkloadMode, WorkloadRecord
from cloudless.core.state.cluster_view import View


class NodePreference(NamedTuple):
    """The nodes of a service's related services, and those of its peers."""

    near: frozenset[str] = frozenset()
    apart: frozenset[str] = frozenset()


def is_project_service(record: WorkloadRecord) -> bool:
    """Return whether a workload is a Compose service whose nodes the scheduler chooses."""
    if record.deleted_at_ms or record.spec.mode is not WorkloadMode.REPLICATED:
        return False
    return PROJECT_LABEL in record.labels and ONE_OFF_ANNOTATION not in record.annotations


class ProjectServices:
    """The Compose services of one namespace."""

    def __init__(self, view: View, namespace: str) -> None:
        records = (workload.record for ref, workload in view.workloads.items() if ref[0] == namespace)
        self._services = {record.name: record for record in records if is_project_service(record)}
        volumes = [entry.record for key, entry in view.entries_of(VolumeRecord).items() if key[0] == namespace]
        self._volume_nodes = {name: _list_volume_nodes(record, volumes) for name, record in self._services.items()}
        self._stateful = {
            name for name, record in self._services.items() if self._volume_nodes[name] or _list_data_paths(record)
        }
        self._related = self._group_related()

    def list_related(self, name: str) -> frozenset[str]:
        """Return the services that are related to a workload, including the workload itself."""
        return self._related.get(name, frozenset({name}))

    def choose_nodes(self, name: str, list_task_nodes: Callable[[str], Iterable[str]]) -> NodePreference:
        """Prefer the data that a service depends on, then the data of related services, and then their tasks."""

        def locate(names: Iterable[str]) -> frozenset[str]:
            located = (self._volume_nodes[other] or list_task_nodes(other) for other in sorted(names))
            return frozenset(node_id for node_ids in located for node_id in node_ids)

        record = self._services[name]
        peers = {other for other in sorted(self._stateful - {name}) if _are_peers(record, self._services[other])}
        related = self._related[name] - peers - {name}
        stateful = related & self._stateful
        near = locate(stateful & self._list_dependencies(name)) or locate(stateful) or locate(related)
        return NodePreference(near, locate(peers))

    def _list_dependencies(self, name: str) -> set[str]:
        return {dependency.workload for dependency in self._services[name].spec.after} & self._services.keys()

    def _group_related(self) -> dict[str, frozenset[str]]:
        groups = {name: frozenset({name}) for name in self._services}
        for name in self._services:
            merged = groups[name].union(*(groups[other] for other in sorted(self._list_dependencies(name))))
            groups.update(dict.fromkeys(sorted(merged), merged))
        if any(len(groups[name]) == 1 for name in sorted(self._stateful)):
            return dict.fromkeys(groups, frozenset(groups))
        return groups


def _list_volume_nodes(record: WorkloadRecord, volumes: Iterable[VolumeRecord]) -> set[str]:
    claims = _list_claims(record)
    used = (volume for volume in volumes if volume.name in claims or volume.name.startswith(f"{record.name}."))
    return {volume.node_id for volume in used if volume.node_id}


def _list_claims(record: WorkloadRecord) -> set[str]:
    return {mount.claim for mount in record.spec.volumes if mount.claim}


def _list_data_paths(record: WorkloadRecord) -> set[str]:
    return {mount.mount_path for mount in record.spec.volumes if mount.persistent}


def _are_peers(first: WorkloadRecord, second: WorkloadRecord) -> bool:
    if first.spec.image != second.spec.image or _list_claims(first) & _list_claims(second):
        return False
    return bool(_list_data_paths(first) & _list_data_paths(second))
