"""Derive the progress and the result of a recovery from the cluster state."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime

from cloudless.core.artifacts.replica_placement import describe_unavailable_artifacts, list_reachable
from cloudless.core.backups.recovery.state_backups import list_retained_versions
from cloudless.core.backups.recovery.volume_sources import list_recovery_volumes
from cloudless.core.backups.volumes.catalog import list_volumes_with_data
from cloudless.core.model import TaskState, VolumeRecord, WorkloadRecord
from cloudless.core.model.run import RunState
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.runs.status import read_history
from cloudless.core.orchestration.status_summary import WorkloadState, explain_workload, summarize_workload
from cloudless.core.orchestration.workload_planner import plan_workload
from cloudless.core.state.cluster_view import View
from cloudless.core.text.qualified_names import qualified
from cloudless.core.text.quantities import format_size
from cloudless.core.volumes.recovery_state import is_lost_node
from cloudless.core.volumes.restore_state import find_restore
from cloudless.core.volumes.standby_state import describe_switch_stop

Errors = Mapping[tuple[str, str], str]
"""The reasons why objects were not restored, by namespace and volume name or artifact digest."""
_UNREADY_STATES = (WorkloadState.PENDING, WorkloadState.STARTING, WorkloadState.UPDATING, WorkloadState.DEGRADED)


@dataclass(frozen=True, slots=True)
class Outcome:
    kind: str
    namespace: str
    name: str
    recovered: bool
    message: str


def format_time(time_ms: int) -> str:
    return f"{datetime.fromtimestamp(time_ms // 1000, UTC):%Y-%m-%d %H:%M:%S} UTC"


def describe_active_restores(view: View) -> str:
    """Return the progress of the volume restores, or "" if all have ended or have no suitable node."""
    restores = filter(None, map(find_restore, list_recovery_volumes(view)))
    active = [restore for restore in restores if restore.node_id or not restore.message]
    if not active:
        return ""
    done = format_size(sum(restore.restored_bytes for restore in active))
    total = format_size(sum(restore.source.size_bytes for restore in active))
    delay = next((f"; {restore.message}" for restore in active if restore.message), "")
    return f"restoring volumes: {len(active)} remaining, {done} of {total}{delay}"


def list_starting_workloads(view: View, now_ms: int) -> list[str]:
    """Return the workloads that are not ready, but may become ready without a user's action."""
    return [
        qualified(*ref) for ref, entry in sorted(view.workloads.items()) if _is_starting(view, entry.record, now_ms)
    ]


def is_making_progress(view: View) -> bool:
    """Return whether a task is starting whose workload has not failed on the new hosts."""
    starting, failed = set(), set()
    for task in view.tasks.values():
        node, report = view.nodes.get(task.desired.node_id), task.observed
        if node is None or not node.reachable or report is None:
            continue
        ref = task.desired.namespace, task.desired.workload
        if task.crashes or report.readiness_failure or report.state is TaskState.FAILED:
            failed.add(ref)
        elif report.state is TaskState.STARTING or (report.state is TaskState.RUNNING and not report.ready):
            starting.add(ref)
    return bool(starting - failed)


def _is_starting(view: View, record: WorkloadRecord, now_ms: int) -> bool:
    summary = summarize_workload(view, record.namespace, record.name)
    if _is_settled(view, record) or any(describe_unavailable_artifacts(view, record)):
        return False
    if summary.active > summary.unknown or summary.restarting or _is_interrupted(view, record):
        return True
    rollout = find_rollout(view, record)
    plan = plan_workload(view, record.namespace, record.name, now_ms, rollout.record.term if rollout else 0, {})
    return bool(plan.changes) or any(dependency.due_s is not None for dependency in plan.awaited)


def _is_interrupted(view: View, record: WorkloadRecord) -> bool:
    """Return whether a task is being replaced, as when its restored volume moves into the pool to get a standby."""
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    node_ids = [task.desired.node_id for task in tasks if not task.ended]
    return any(node_id in view.nodes and view.nodes[node_id].reachable for node_id in node_ids) or any(
        describe_switch_stop(volume) for volume in list_recovery_volumes(view) if volume.namespace == record.namespace
    )


def _is_settled(view: View, record: WorkloadRecord) -> bool:
    summary = summarize_workload(view, record.namespace, record.name)
    return summary.state not in _UNREADY_STATES or summary.ready + summary.completed >= summary.desired


def list_artifact_outcomes(view: View, errors: Errors) -> Iterator[Outcome]:
    """Yield one outcome per artifact. Versions that only a rollback needs do not count."""
    for namespace, entries in list_retained_versions(view).items():
        for artifact in {entry.artifact.key: entry.artifact for entry in entries}.values():
            needed = [
                artifact.newest,
                *(entry.version for entry in entries if entry.artifact is artifact and entry.live),
            ]
            missing = [version.digest for version in needed if not list_reachable(view, version)]
            message = format_size(artifact.newest.size_bytes)
            if missing:
                message = errors.get((namespace, missing[0]), "no reachable node has a copy")
            yield Outcome(artifact.record.kind.value, namespace, artifact.record.name, not missing, message)


def list_volume_outcomes(view: View, errors: Errors) -> Iterator[Outcome]:
    for volume in list_recovery_volumes(view):
        if volume.restore is not None or is_lost_node(volume.node_id):
            has_data = bool(volume.node_id) and not is_lost_node(volume.node_id)
            # A user may have restored the volume since its error.
            error = "" if has_data else errors.get((volume.namespace, volume.name))
            yield Outcome("volume", volume.namespace, volume.name, has_data, error or _describe_volume(volume))


def _describe_volume(volume: VolumeRecord) -> str:
    if volume.restore is None:
        return "no restore was requested"
    origin = "backup and log up to" if volume.restore.source.wal_stream_id else "backup of"
    backup = f"{origin} {format_time(volume.restore.source.captured_at_ms)}"
    return f"{backup}: {volume.restore.message}" if volume.restore.message else f"{backup}, on node {volume.node_id}"


def list_workload_outcomes(view: View, now_ms: int) -> Iterator[Outcome]:
    for (namespace, name), workload in sorted(view.workloads.items()):
        state = summarize_workload(view, namespace, name).state
        nodes = (view.tasks[task_id].desired.node_id for task_id in sorted(view.tasks_of(namespace, name)))
        has_failed_here = state is WorkloadState.FAILED and not all(map(is_lost_node, nodes))
        if _is_settled(view, workload.record) and not has_failed_here:
            yield Outcome("workload", namespace, name, True, state.value)
        else:
            lines = explain_workload(view, namespace, name, now_ms).lines
            yield Outcome("workload", namespace, name, False, "; ".join(line.strip() for line in lines))


def list_host_path_warnings(view: View) -> Iterator[str]:
    for ref, workload in sorted(view.workloads.items()):
        volumes = workload.record.spec.volumes
        if paths := [volume.host_path for volume in volumes if volume.host_path and not volume.on_drive]:
            yield f"service {qualified(*ref)} mounts host paths, which backups do not cover: {', '.join(paths)}"


def list_pre_deploy_warnings(view: View) -> Iterator[str]:
    """Warn about restored data that may lack a migration, because successful pre-deploy steps do not run again."""
    restores = [(volume, volume.restore) for volume in list_volumes_with_data(view) if volume.restore is not None]
    for (namespace, name), workload in sorted(view.workloads.items()):
        steps = (
            run for run in read_history(view, workload.record).runs if run.step and run.state is RunState.SUCCEEDED
        )
        # Steps that were created after the stored state have run on the restored data.
        saved_at_ms = view.cluster.restored_state_at_ms if view.cluster is not None else 0
        finished_ms = max((run.finished_at_ms for run in steps if run.created_at_ms <= saved_at_ms), default=0)
        if older := [
            volume.name
            for volume, restore in restores
            if volume.namespace == namespace and restore.source.captured_at_ms < finished_ms
        ]:
            yield (
                f"a pre-deploy step of service {qualified(namespace, name)} succeeded at {format_time(finished_ms)}, "
                f"after the backup of volume {', '.join(older)}; if the step migrates that data, run its command again"
            )
