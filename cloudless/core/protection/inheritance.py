"""Protect the volumes that could not inherit their project's protection when they were created.

Examples are imported volumes, and volumes that were created while no other node was available. They contain data, so
the conversion needs a recent, verified backup. It restarts their tasks, so it also waits for deployments and runs.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from cloudless.core import keys
from cloudless.core.plan import Change
from cloudless.core.protection.recent_backups import list_outdated_volumes, plan_backup_requests
from cloudless.core.protection.services import is_settled
from cloudless.core.protection.standby_plan import PROTECT, list_needed_groups, plan_standby
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.switch_records import write_group
from cloudless.core.state.cluster_view import View, record_unchanged
from cloudless.core.volumes.inherited_protection import find_inherited_protection, map_protected_namespaces


def plan_late_protections(view: View, now_ms: int) -> Iterator[Change]:
    for namespace in map_protected_namespaces(view):
        for group in list_needed_groups(view, namespace):
            settings = None if group.protection else find_inherited_protection(view, namespace, group.names)
            if settings is None or not _is_due(view, group):
                continue
            if outdated := list_outdated_volumes(view, group, now_ms):
                yield from plan_backup_requests(view, namespace, outdated, now_ms)
            else:
                records = (replace(record, protection=settings) for record in group.records)
                change = write_group(group, records, f"protect {group.describe()} like the rest of its project")
                guard = record_unchanged(view, keys.namespace(namespace))
                yield replace(change, preconditions=(*change.preconditions, guard))


def _is_due(view: View, group: VolumeGroup) -> bool:
    return is_settled(view, group.namespace) and plan_standby(view, group).action == PROTECT
