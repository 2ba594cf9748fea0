"""Decide which services an automatic rollback must not downgrade, and which tasks it must not interrupt.

An old version may be unable to read what a new version has written, and an interrupted migration may leave data that
neither version can read.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.compose.releases.auto_rollback.mounted_files import (
    differs_only_in_files,
    is_safe_to_restore,
)
from cloudless.core.compose.releases.service_state import ServiceState
from cloudless.core.compose.releases.services import Services
from cloudless.core.model import (
    ProtectedService,
    RestartCondition,
    RolloutPhase,
    TaskProgress,
    TaskSpec,
    TaskState,
    WorkloadSpec,
)
from cloudless.core.orchestration.migrations import (
    describe_migration,
    find_data_operation_end_ms,
    find_migration,
    get_progress,
    has_time_left,
)
from cloudless.core.orchestration.node_downtime import node_downtime_s
from cloudless.core.orchestration.runs.status import list_live_run_tasks
from cloudless.core.state.cluster_view import Task
from cloudless.core.tasks.image_volume_paths import is_mounted
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.text.durations import format_duration
from cloudless.core.volumes.database_detection import SERVER_EXECUTABLES
from cloudless.core.volumes.database_server_identity import starts_database_server
from cloudless.core.volumes.image_volumes import find_image_volume_id


def update_protections(
    known: Iterable[ProtectedService], states: Iterable[ServiceState], target: Services, number: int
) -> tuple[ProtectedService, ...]:
    """Add the services whose version in release `number` may have changed their data."""
    protections = {protection.workload: protection for protection in known}
    for state in states:
        name = state.record.name
        existing, restored = protections.get(name), target[name].spec if name in target else None
        if (existing is None or existing.number != number) and (reason := _explain_protection(state, restored)):
            protections[name] = ProtectedService(workload=name, number=number, reason=reason)
    return tuple(protections[name] for name in sorted(protections))


def is_downgrade(protected: WorkloadSpec, target: WorkloadSpec, deployed: WorkloadSpec) -> bool:
    """Return whether a user has deliberately deployed the target version instead of a protected version."""
    has_target_image = _identify_image(deployed) == _identify_image(target) != _identify_image(protected)
    return has_target_image or same_task_template(deployed, target)


def may_be_running_job(state: ServiceState) -> bool:
    """Until it exits, a new service without a restart policy or ports cannot be distinguished from a migration."""
    spec = state.record.spec
    may_exit = spec.restart_policy.condition is not RestartCondition.ALWAYS and not spec.ports
    return may_exit and bool(state.new_occupants) and not state.find_failure()


def explain_wait(state: ServiceState, target: Services, now_ms: int) -> str:
    """Return why a rollback must wait for a service, or "" if its tasks may be stopped."""
    if state.record.spec.schedule:
        return ""
    if migrations := state.migrations:
        return f"the rollback waits, because {describe_migration(migrations[0])}"
    if state.record.spec.pre_deploy and list_live_run_tasks(state.view, state.record):
        return f"the rollback waits until the pre-deploy step of {state.service} has finished"
    # A task on an unreachable node may have started since its last report.
    live = [o for o in state.new_occupants if o.unknown or o.task.state is not TaskState.BACKOFF]
    starting = [o.task for o in live if not o.available and not is_overdue(state, o.task.desired.created_at_ms, now_ms)]
    if state.is_job:
        is_running = starting or any(o.unknown or o.running for o in live)
        return f"the rollback waits until job {state.service} has finished" if is_running else ""
    restored = target.get(state.record.name)
    is_same_program = restored is not None and differs_only_in_files(state.record.spec, restored.spec)
    if is_same_program or not (starting and has_writable_volume(state)):
        is_measuring = any(get_progress(o.task) is TaskProgress.MEASURING and not o.unknown for o in live)
        return f"the rollback waits until it is known whether {state.service} is migrating data" if is_measuring else ""
    deadline_s = state.record.spec.rollout.progress_deadline_s
    limit = f" until the progress deadline of {format_duration(deadline_s)}" if deadline_s else ""
    return f"the rollback waits{limit}, because {state.service} may be migrating the data in its volume"


def is_overdue(state: ServiceState, since_ms: int, now_ms: int) -> bool:
    """Return whether the progress deadline has passed. It counts from `since_ms` if no rollout measures it."""
    if has_time_left(state.occupants) or find_migration(state.view, state.record):
        return False
    rollout = state.rollout
    if state.record.rollout_generation and (rollout is None or rollout.phase is not RolloutPhase.COMPLETED):
        return rollout is not None and rollout.phase is RolloutPhase.FAILED
    since_ms = max(since_ms, find_data_operation_end_ms(state.view, state.record, now_ms))
    return 0 < state.record.spec.rollout.progress_deadline_s * 1000 <= now_ms - since_ms


def has_writable_volume(state: ServiceState) -> bool:
    spec = state.record.spec
    stored = (volume for volume in spec.volumes if volume.persistent or volume.host_path or volume.on_drive)
    declared = (path for task in state.tasks if task.observed for path in task.observed.declared_paths)
    return any(not volume.read_only for volume in stored) or any(not is_mounted(spec, path) for path in declared)


def is_database(state: ServiceState) -> bool:
    """Recognize a database server by its image or command, or by the files that an agent has found in its volumes."""
    spec = state.record.spec
    return starts_database_server(spec.image, (*spec.command, *spec.args)) or any(
        _writes_to_database_files(state, task) for task in state.tasks
    )


def _writes_to_database_files(state: ServiceState, task: Task) -> bool:
    desired, node = task.desired, state.view.nodes.get(task.desired.node_id)
    ids = {desired.volume_ids.get(volume.name) for volume in desired.spec.volumes if not volume.read_only}
    ids.add(find_image_volume_id(desired))
    volumes = node.info.volumes if node is not None and node.info is not None else ()
    return any(volume.id in ids and volume.database in SERVER_EXECUTABLES for volume in volumes)


def _explain_protection(state: ServiceState, restored: WorkloadSpec | None) -> str:
    spec = state.record.spec
    if state.is_awaited or spec.schedule or not has_writable_volume(state):
        return ""
    if restored is not None and is_safe_to_restore(spec, restored):
        return ""
    image = _identify_image(spec)
    started = (task.desired.spec for task in state.tasks if _may_have_started(state, task) and not task.desired.run)
    has_new_image = restored is None or image != _identify_image(restored)
    if has_new_image and any(_may_run_image(task, spec) for task in started) and is_database(state):
        return "it is a database that has started with a new image"
    if not state.is_job and any(occupant.available for occupant in state.new_occupants):
        return "it has become healthy on a writable volume"
    return ""


def _may_have_started(state: ServiceState, task: Task) -> bool:
    if not task.ended and node_downtime_s(state.view, task.desired.node_id, {}) is not None:
        return True
    observed = task.observed
    return observed is not None and bool(observed.started_at_ms or observed.signal or observed.exit_code >= 0)


def _may_run_image(task: TaskSpec, spec: WorkloadSpec) -> bool:
    """A task can adopt its registry digest before its workload does."""
    is_same_name = (task.image, task.image_digest) == (spec.image, spec.image_digest)
    return is_same_name and spec.registry_digest in ("", task.registry_digest)


def _identify_image(spec: WorkloadSpec | TaskSpec) -> tuple[str, ...]:
    return spec.image, spec.image_digest, spec.registry_digest
