"""Plan the next step of a rollback with data. Any leader can continue it from the stored state.

`DataRollbackPhase` describes the steps. Code and data change only in the one transaction that ends STOPPING, so a
failure before it restarts the current version on the current data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from cloudless.core import keys
from cloudless.core.compose.releases.auto_rollback.planner import plan_lossless_rollback
from cloudless.core.compose.releases.restore_points.data_access import list_engines, list_mounting
from cloudless.core.compose.releases.restore_points.rollback_requests import (
    build_options,
    describe_running_command,
    get_point,
    get_release,
    write_project,
)
from cloudless.core.compose.releases.restore_points.write_evidence import find_obstacle
from cloudless.core.compose.releases.rollback import RollbackPlan, plan_rollback
from cloudless.core.compose.releases.services import list_awaited_jobs, list_services
from cloudless.core.model import (
    ComposeProjectRecord,
    DataRollback,
    DataRollbackPhase,
    PointState,
    RestorePoint,
    RolloutPhase,
    RolloutRecord,
    SwitchPhase,
    UndoSnapshot,
    VolumeRecord,
    WorkloadRecord,
)
from cloudless.core.network.service_discovery.endpoints import is_serving
from cloudless.core.orchestration.node_downtime import node_downtime_s
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.runs.status import is_prepared, read_history
from cloudless.core.orchestration.task_inventory import tasks_of
from cloudless.core.plan import Change, Precondition, PutRecord, merge_changes
from cloudless.core.standbys.conversion import find_restart_obstacle
from cloudless.core.standbys.groups import VolumeGroup, list_group_tasks, split_by_disk
from cloudless.core.standbys.snapshot_retention import add_displaced
from cloudless.core.standbys.standby_choice import check_disk, is_disk_gone
from cloudless.core.standbys.switch_records import abort_switch, complete_switch, get_switch, is_cloned, update_switch
from cloudless.core.state.cluster_view import Task, View, record_unchanged
from cloudless.core.text.folder_names import describe_volume_name
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.deletions import schedule_deletion
from cloudless.core.volumes.standby_state import find_switch
from cloudless.errors import UserError

NODE_WAIT_S = 180.0
"""How long a rollback waits for a node that is offline, as after a reboot."""
DATABASE_WAIT_S = 120.0
"""How long the clients wait for the restored databases."""
FAILED_DATA_MS = 7 * 86_400_000
"""How long the data of a release that was reverted automatically is kept."""
_Phase = DataRollbackPhase


@dataclass(frozen=True, slots=True, kw_only=True)
class RollbackFacts:
    """`waited_s` is how long this leader has seen the current phase.

    `changed_volumes` lists the omitted volumes that have changed since the point, or is None until agents have checked.
    """

    now_ms: int
    waited_s: float = 0.0
    changed_volumes: Sequence[str] | None = None


@dataclass(frozen=True, slots=True)
class RollbackStep:
    """The change to commit, together with `plan` if that is set. With `needs_check`, agents must check for changes."""

    change: Change | None = None
    plan: RollbackPlan | None = None
    needs_check: bool = False


def plan_rollback_step(
    view: View, project: ComposeProjectRecord, facts: RollbackFacts, new_uid: Callable[[], str]
) -> RollbackStep:
    request = _get_request(project)
    if request.phase is _Phase.STARTING:
        is_done = facts.waited_s >= DATABASE_WAIT_S or _are_databases_ready(view, project)
        return RollbackStep(_enter_phase(view, project, _Phase.COMPLETED) if is_done else None)
    if reason := _find_cancellation(view, project):
        return RollbackStep(abort_rollback(view, project, reason))
    groups, clients = _list_groups(view, project), _list_client_tasks(view, project)
    if outage := _describe_outage(view, groups, clients if request.phase is not _Phase.PREPARING else ()):
        return RollbackStep(_await_node(view, project, groups, outage, facts))
    if request.phase is _Phase.PREPARING:
        return RollbackStep(_start_draining(view, project, groups))
    if clients:
        return RollbackStep()
    if request.phase is _Phase.DRAINING:
        return _start_stopping(view, project, groups, facts)
    if any(list_group_tasks(view, group) for group in groups):
        return RollbackStep()
    try:
        return _switch(view, project, groups, facts.now_ms, new_uid)
    except UserError as error:
        return RollbackStep(abort_rollback(view, project, error.message))


def abort_rollback(view: View, project: ComposeProjectRecord, error: str) -> Change:
    """End the request and its switches. An automatic rollback holds the failed version until the code is restored."""
    request, releases = _get_request(project), project.releases
    if request.is_automatic:
        point = replace(_get_point(project), obstacle=error)
        releases = tuple(replace(r, restore_point=point) if r.number == request.point_number else r for r in releases)
    failed = replace(project, releases=releases, data_rollback=replace(request, phase=_Phase.FAILED, message=error))
    change = write_project(view, failed, f"the data in namespace {project.namespace} was not restored: {error}")
    active = (volume for group in _list_groups(view, project) for volume in group.volumes if find_switch(volume.record))
    return merge_changes(change, *(abort_switch(view, group, error) for group in split_by_disk(active)))


def _get_request(project: ComposeProjectRecord) -> DataRollback:
    assert project.data_rollback is not None, "expected a rollback with data in the project's record"
    return project.data_rollback


def _get_point(project: ComposeProjectRecord) -> RestorePoint:
    return get_point(get_release(project, _get_request(project).point_number))


def _list_groups(view: View, project: ComposeProjectRecord) -> list[VolumeGroup]:
    order, volumes = _get_request(project).order, list_stored_volumes(view, project.namespace)
    return split_by_disk(volume for volume in volumes if volume.record.switch and volume.record.switch.order == order)


def _list_client_tasks(view: View, project: ComposeProjectRecord) -> list[Task]:
    tasks = (task for name in _get_request(project).workloads for task in tasks_of(view, project.namespace, name))
    return [task for task in tasks if not (task.ended or task.desired.given_up)]


def _find_cancellation(view: View, project: ComposeProjectRecord) -> str:
    request, newest = _get_request(project), project.releases[-1]
    if newest.number != request.replaced_number:
        return f"release {newest.number} was created in the meantime"
    if not list_services(view, project.namespace):
        return "the services were removed"
    point = _get_point(project)
    switches = {record.name: get_switch(record) for group in _list_groups(view, project) for record in group.records}
    for name in point.volumes:
        if name not in switches or switches[name].phase is SwitchPhase.FAILED:
            reason = switches[name].message if name in switches else "it was removed or replaced"
            return f"volume {describe_volume_name(name)} cannot be restored: {reason}"
    return describe_running_command(view, project.namespace, point) or (
        find_obstacle(view, project) if request.is_automatic else ""
    )


def _describe_outage(view: View, groups: Sequence[VolumeGroup], clients: Sequence[Task]) -> str:
    node_ids = sorted({task.desired.node_id for task in clients})
    outages = [check_disk(view, group.node_id, group.agent_id) for group in groups]
    outages += [f"node {id} is offline" for id in node_ids if node_downtime_s(view, id, {}) is not None]
    return next(filter(None, outages), "")


def _await_node(
    view: View, project: ComposeProjectRecord, groups: Sequence[VolumeGroup], outage: str, facts: RollbackFacts
) -> Change | None:
    """A protected volume does not wait, because the revert would block its failover."""
    offline = [group for group in groups if check_disk(view, group.node_id, group.agent_id)]
    cannot_wait = any(group.protection or is_disk_gone(view, group.node_id, group.agent_id) for group in offline)
    if cannot_wait or facts.waited_s >= NODE_WAIT_S:
        return abort_rollback(view, project, outage)
    request = _get_request(project)
    return _enter_phase(view, project, request.phase, outage) if request.message != outage else None


def _enter_phase(view: View, project: ComposeProjectRecord, phase: DataRollbackPhase, message: str = "") -> Change:
    request = replace(_get_request(project), phase=phase, message=message)
    reason = f"the rollback with data in namespace {project.namespace}: {message or phase.value.lower()}"
    return write_project(view, replace(project, data_rollback=request), reason)


def _start_draining(view: View, project: ComposeProjectRecord, groups: Sequence[VolumeGroup]) -> Change | None:
    if not all(is_cloned(view, group) for group in groups):
        return None
    if obstacle := next(filter(None, (find_restart_obstacle(view, group) for group in groups)), ""):
        return abort_rollback(view, project, obstacle)
    return _enter_phase(view, project, _Phase.DRAINING)


def _start_stopping(
    view: View, project: ComposeProjectRecord, groups: Sequence[VolumeGroup], facts: RollbackFacts
) -> RollbackStep:
    if _get_request(project).is_automatic and _get_point(project).omitted:
        if facts.changed_volumes is None:
            return RollbackStep(needs_check=True)
        if facts.changed_volumes:
            name = describe_volume_name(facts.changed_volumes[0])
            return RollbackStep(abort_rollback(view, project, f"volume {name} has changed, and was too large to copy"))
    stops = (update_switch(group, phase=SwitchPhase.STOPPING) for group in groups)
    return RollbackStep(merge_changes(_enter_phase(view, project, _Phase.STOPPING), *stops))


def _switch(
    view: View, project: ComposeProjectRecord, groups: Sequence[VolumeGroup], now_ms: int, new_uid: Callable[[], str]
) -> RollbackStep:
    """Raises NotFound or Conflict if the release or a directory is no longer available."""
    request, point = _get_request(project), _get_point(project)
    if not all(is_cloned(view, group) for group in groups):
        return RollbackStep(abort_rollback(view, project, "a directory of the restore point was deleted"))
    if request.is_automatic:
        plan = plan_lossless_rollback(view, project, now_ms, new_uid)
    else:
        plan = plan_rollback(view, project, build_options(request, point), request.created_by, now_ms, new_uid)
    assert plan.history is not None, "a rollback with data always creates a release"
    *earlier, added = plan.history.project.releases
    displaced = RestorePoint(
        state=PointState.TAKEN,
        workloads=point.workloads,
        volumes=point.volumes,
        snapshot_id=request.order,
        captured_at_ms=now_ms,
        has_started=True,
    )
    switched = replace(
        plan.history.project,
        releases=(*earlier, replace(added, restore_point=displaced)),
        data_rollback=replace(request, phase=_Phase.STARTING, number=added.number, message=""),
    )
    template = UndoSnapshot(
        number=0,
        id=request.order,
        source_id="",
        captured_at_ms=now_ms,
        label=f"the rollback to release {request.target_number}",
        expires_at_ms=now_ms + FAILED_DATA_MS if request.is_automatic else 0,
    )
    switches = [_switch_volumes(view, group, request, template, now_ms) for group in groups]
    change = merge_changes(*switches, *_reset_progress(view, project, plan))
    return RollbackStep(change, replace(plan, history=replace(plan.history, project=switched)))


def _switch_volumes(
    view: View, group: VolumeGroup, request: DataRollback, template: UndoSnapshot, now_ms: int
) -> Change:
    records: list[VolumeRecord] = []
    expired: dict[str, str] = {}
    for record in group.records:
        updated, dropped_ids = add_displaced(record, template)
        records.append(updated)
        expired |= dict.fromkeys(dropped_ids, record.node_id)
    volumes = tuple(replace(volume, record=record) for volume, record in zip(group.volumes, records, strict=True))
    completion = complete_switch(view, VolumeGroup(volumes), now_ms, is_lossless=request.is_automatic)
    return schedule_deletion(view, expired, completion)


def _reset_progress(view: View, project: ComposeProjectRecord, plan: RollbackPlan) -> Iterator[Change]:
    """Forget what other versions have done to the data that is replaced.

    Otherwise, a waiting rollout would fill the empty slots with the newer version, and a retry would skip its steps.
    """
    deployed = list_services(view, project.namespace)
    restored = {**deployed, **{name: update.record for name, update in plan.updates.items()}}
    jobs = list_awaited_jobs(deployed.values())
    for name, record in restored.items():
        stored = find_rollout(view, record)
        if stored is not None and name not in jobs and _may_start_other_version(record, stored.record):
            key = keys.rollout(project.namespace, name)
            yield Change(deletes=(key,), preconditions=(Precondition(key, stored.mod_revision),))
        history = read_history(view, record)
        is_migrated = plan.target.has_succeeded or is_prepared(view, record)
        prepared = (record.task_generation,) if record.spec.pre_deploy and is_migrated else ()
        if history.prepared_generations and history.prepared_generations != prepared:
            key = keys.runs(project.namespace, name)
            put = PutRecord(key, replace(history, prepared_generations=prepared))
            yield Change(puts=(put,), preconditions=(record_unchanged(view, key),))


def _may_start_other_version(record: WorkloadRecord, rollout: RolloutRecord) -> bool:
    return rollout.rollout != record.rollout_generation or rollout.phase is not RolloutPhase.COMPLETED


def _are_databases_ready(view: View, project: ComposeProjectRecord) -> bool:
    point = project.releases[-1].restore_point
    records = list_mounting(view, project.namespace, point.volumes if point is not None else ())
    databases = (r for r in records if r.spec.replicas and not r.deleted_at_ms and list_engines(view, r))
    return all(any(is_serving(task) for task in tasks_of(view, r.namespace, r.name)) for r in databases)
