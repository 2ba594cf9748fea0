"""Protect the volumes that could not inherit their project's protection when they were created.

Examples are imported volumes, and volumes that were created while no other node was available. They contain data, so
the conversion waits for a verified backup. It restarts their tasks, so it also waits for deployments and runs.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.model import VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.project_protection.services import is_settled
from cloudless.core.project_protection.standby_plan import PROTECT, list_needed_groups, plan_standby
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.switch_records import write_group
from cloudless.core.state.cluster_view import View
from cloudless.core.volume_backups import catalog
from cloudless.core.volumes.inherited_protection import find_inherited_protection, map_protected_namespaces


def plan_late_protections(view: View) -> Iterator[Change]:
    for namespace in map_protected_namespaces(view):
        for group in list_needed_groups(view, namespace):
            settings = None if group.protection else find_inherited_protection(view, namespace, group.names)
            if settings is not None and _is_due(view, group):
                records = (replace(record, protection=settings) for record in group.records)
                change = write_group(group, records, f"protect {group.describe()} like the rest of its project")
                guard = catalog.record_unchanged(view, keys.namespace(namespace))
                yield replace(change, preconditions=(*change.preconditions, guard))


def _is_due(view: View, group: VolumeGroup) -> bool:
    is_backed_up = all(_has_verified_backup(view, record) for record in group.records)
    return is_backed_up and is_settled(view, group.namespace) and plan_standby(view, group).action == PROTECT


def _has_verified_backup(view: View, volume: VolumeRecord) -> bool:
    return any(
        snapshot.verified_at_ms and not snapshot.check_failed
        for repository in catalog.list_repositories(view, volume.namespace, volume.name)
        if repository.volume_id == volume.id
        for snapshot in catalog.list_restorable(view, repository)
    )
