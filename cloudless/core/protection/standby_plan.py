"""Decide which volumes of a project get a standby, and why the others do not."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace

from cloudless.core.backups.volumes.catalog import resolve_policy
from cloudless.core.model import FailoverMode, VolumeProtection, WorkloadMode
from cloudless.core.orchestration.start_order.cycles import walk_dependencies
from cloudless.core.standbys.groups import VolumeGroup, list_namespace_groups
from cloudless.core.standbys.protection_requests import plan_protection
from cloudless.core.state.cluster_view import View
from cloudless.core.text.field_reader import quote
from cloudless.core.volumes.inherited_protection import COORDINATORS_MIN, list_project_workloads, list_volume_users
from cloudless.core.volumes.protection_declarations import list_declarations
from cloudless.errors import Conflict, NotFound

PROTECT, KEEP, SKIP = "protect", "keep", "skip"
INHERITED_SETTINGS = VolumeProtection(failover=FailoverMode.AUTO)


@dataclass(frozen=True, slots=True, kw_only=True)
class PlannedStandby:
    """`project_protection.proto` describes the fields."""

    volumes: tuple[str, ...]
    action: str = SKIP
    node_id: str = ""
    restarted_workloads: tuple[str, ...] = ()
    reason: str = ""
    stage: int = 0


def require_project(view: View, namespace: str) -> None:
    if not list_project_workloads(view, namespace) and not list_namespace_groups(view, namespace):
        raise NotFound(
            f"project {quote(namespace)} has no services or volumes",
            hint="deploy it with `cloudless up`, or run `cloudless compose ls` to see the deployed projects",
        )


def check_cluster_size(voter_count: int) -> str:
    """Return why the cluster is too small for automatic failover, or ""."""
    if voter_count >= COORDINATORS_MIN:
        return ""
    return (
        f"failover needs three servers that run a coordinator, and the cluster has {voter_count}; add servers with "
        "`cloudless node add --prepare HOST…`, and run `cloudless protect` again"
    )


def list_needed_groups(view: View, namespace: str) -> list[VolumeGroup]:
    return [g for g in list_namespace_groups(view, namespace) if any(list_volume_users(view, namespace, g.names))]


def merge_exclusions(view: View, namespace: str, existing: Sequence[str], added: Sequence[str]) -> tuple[str, ...]:
    """Raises NotFound for an unknown volume, and Conflict if only a part of a group would be excluded."""
    groups = {name: group for group in list_namespace_groups(view, namespace) for name in group.names}
    excluded = {*existing, *added}
    for name in added:
        if name not in groups:
            hint = f"its volumes are: {', '.join(sorted(groups)) or 'none'}"
            raise NotFound(f"project {namespace} has no volume {quote(name)}", hint=hint)
        if others := [other for other in groups[name].names if other not in excluded]:
            raise Conflict(
                f"volume {name} cannot be excluded alone, because it must be on the same node as {', '.join(others)}",
                hint="exclude all of these volumes or none of them",
            )
    return tuple(sorted(excluded))


def plan_standbys(view: View, namespace: str, excluded: Collection[str]) -> Iterator[PlannedStandby]:
    standbys = [plan_standby(view, group, excluded) for group in list_needed_groups(view, namespace)]
    for standby in standbys:
        needed = {
            name for user in standby.restarted_workloads for _, name in walk_dependencies(view, {}, (namespace, user))
        }
        earlier = [
            other for other in standbys if other is not standby and needed.intersection(other.restarted_workloads)
        ]
        yield replace(standby, stage=len(earlier))


def plan_standby(view: View, group: VolumeGroup, excluded: Collection[str] = ()) -> PlannedStandby:
    is_automatic = group.protection is not None and group.protection.failover is FailoverMode.AUTO
    if not is_automatic and (reason := _find_skip_reason(view, group, excluded)):
        return PlannedStandby(volumes=group.names, reason=reason)
    try:
        plan = plan_protection(view, group.namespace, group.names[0], {"failover": FailoverMode.AUTO})
    except Conflict as error:
        return PlannedStandby(volumes=group.names, reason=error.message)
    return PlannedStandby(
        volumes=group.names,
        action=KEEP if plan.change is None else PROTECT,
        node_id=plan.standby_node_id,
        restarted_workloads=tuple(sorted({view.tasks[id].desired.workload for id in plan.restarted_task_ids})),
    )


def has_disabled_backups(view: View, namespace: str, name: str) -> bool:
    """Return whether a user has disabled the backups of this particular volume."""
    policy = resolve_policy(view, namespace, name)
    return bool(policy.volume) and not policy.inherits and not policy.enabled


def _find_skip_reason(view: View, group: VolumeGroup, excluded: Collection[str]) -> str:
    namespace = group.namespace
    for name in group.names:
        if name in excluded:
            return f"it is excluded until you run `cloudless volume protect {namespace}/{name} --failover auto`"
        if has_disabled_backups(view, namespace, name):
            return f"a verified backup is required first; run `cloudless backup enable {namespace}/{name}`"
    for workload, settings in list_declarations(view, namespace, group.names):
        if settings.failover is FailoverMode.MANUAL:
            return f"service {workload} declares manual failover"
    for record in list_volume_users(view, namespace, group.names):
        if record.spec.mode is WorkloadMode.PER_NODE:
            return f"service {record.name} runs one container per node"
    return ""
