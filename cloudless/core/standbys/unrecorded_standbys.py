"""Recover standbys that the cluster state does not list, because the state was restored from an earlier backup.

The label of a cycle's snapshot names its volume and the standby's node. If no node has the original directory, the
standby is recorded as retired, and then becomes a copy of the volume (`kept_standbys`).
"""

from __future__ import annotations

from dataclasses import replace

from cloudless.core.model import RetiredStandby, VolumeRecord, VolumeStandby
from cloudless.core.name_patterns import NAME_PATTERN
from cloudless.core.plan import Change
from cloudless.core.standbys.standby_records import is_only_data, list_standbys, write_standbys
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.names import is_valid_name


def build_standby_label(record: VolumeRecord, node_id: str) -> str:
    return f"{node_id}/{record.namespace}/{record.name}"


def parse_standby_node(label: str) -> str:
    return label.partition("/")[0]


def plan_standby_recovery(view: View, found: RetiredStandby, label: str) -> Change | None:
    """Record a snapshot that would otherwise be deleted. Return None if the snapshot is not the only remaining data."""
    node_id, _, full_name = label.partition("/")
    namespace, _, name = full_name.partition("/")
    is_valid = NAME_PATTERN.fullmatch(namespace) and is_valid_name(name)
    if node_id != found.node_id or not is_valid or not is_only_data(view, found.source_id):
        return None
    existing = (standby for standby in list_standbys(view) if (standby.namespace, standby.name) == (namespace, name))
    standby = next(existing, VolumeStandby(namespace=namespace, name=name))
    recorded_ids = {standby.source_id, *(former.source_id for former in standby.retired if former.node_id == node_id)}
    if found.source_id in recorded_ids:
        return None
    recovered = replace(standby, retired=(*standby.retired, replace(found, keep=True)))
    return write_standbys(view, [recovered], f"node {node_id} has an unrecorded standby of volume {name}")
