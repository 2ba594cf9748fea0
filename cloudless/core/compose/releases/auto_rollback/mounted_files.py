"""Recognize a release that has changed only the mounted files of a service.

Such a release runs the same program, so it is not expected to migrate data or to start more slowly.

The rollback therefore does not wait for it. It also restores a service that has become healthy, unless a directory has
changed and the service writes to another volume: the directory may contain code, which may have migrated that data. A
folder keeps all its new files if a service that stays on the new version mounts it.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from cloudless.core.compose.releases.service_state import Failure, ServiceState
from cloudless.core.model import TaskState, Volume, WorkloadSpec
from cloudless.core.tasks.task_template import same_task_template
from cloudless.core.text.durations import format_duration
from cloudless.core.text.folder_names import is_folder_name

STARTUP_MIN_MS = 60_000
STARTUP_FACTOR = 3
"""After an edit of its configuration files, a service may start this many times more slowly than before."""


def differs_only_in_contents(spec: WorkloadSpec, restored: WorkloadSpec) -> bool:
    """Return whether two templates are equal except for the versions of their folders and configs."""
    return same_task_template(_strip_versions(spec), _strip_versions(restored))


def differs_only_in_files(spec: WorkloadSpec, restored: WorkloadSpec) -> bool:
    """Like `differs_only_in_contents`, but single files may also have been mounted or unmounted."""
    return differs_only_in_contents(_strip_single_files(spec), _strip_single_files(restored))


def differs_only_in_single_files(spec: WorkloadSpec, restored: WorkloadSpec) -> bool:
    """Unlike a single file, a directory often contains code."""
    return same_task_template(_strip_single_files(spec), _strip_single_files(restored))


def is_safe_to_restore(spec: WorkloadSpec, restored: WorkloadSpec) -> bool:
    """Return whether only contents differ, and no changed directory can have migrated the data in another volume."""
    if not differs_only_in_contents(spec, restored):
        return False
    unchanged = (volume for volume in spec.volumes if volume in restored.volumes and not _is_single_file(volume))
    has_other_data = any(not volume.read_only for volume in unchanged)
    return not has_other_data or differs_only_in_single_files(spec, restored)


def strip_added_files(spec: WorkloadSpec, restored: WorkloadSpec) -> WorkloadSpec:
    """Remove the mounts of single files that `restored` does not have."""
    folders = {volume.folder for volume in restored.volumes}
    kept = (volume for volume in spec.volumes if not _is_single_file(volume) or volume.folder in folders)
    return replace(spec, volumes=tuple(kept))


def measure_startup_ms(states: Iterable[ServiceState]) -> int:
    """Return how long the slowest ready task has needed to become ready, or 0 if no task is ready."""
    reports = (occupant.task.observed for state in states for occupant in state.occupants if occupant.available)
    return max((max(1, report.ready_since_ms - report.started_at_ms) for report in reports if report), default=0)


def find_slow_start(state: ServiceState, startup_ms: int, now_ms: int) -> Failure | None:
    """Return a failure if a site is down, and its new task needs much longer than `startup_ms` to start."""
    spec = state.record.spec
    is_site = spec.service.routes or any(port.published for port in spec.service.ports)
    if not is_site or spec.readiness_probe is None or any(o.available for o in state.occupants):
        return None
    limit_ms = max(STARTUP_MIN_MS, STARTUP_FACTOR * startup_ms, spec.readiness_probe.start_period_s * 1000)
    for report in (occupant.task.observed for occupant in state.new_occupants if not occupant.unknown):
        is_starting = report is not None and report.state is TaskState.RUNNING and not report.ready
        if report is not None and is_starting and now_ms - report.started_at_ms >= limit_ms:
            summary = f"is still down {format_duration(round(limit_ms / 1000))} after its start with the changed files"
            return Failure(summary, report.message)
    return None


def _is_single_file(volume: Volume) -> bool:
    return is_folder_name(volume.folder) and volume.folder.startswith("file-")


def _strip_versions(spec: WorkloadSpec) -> WorkloadSpec:
    volumes = tuple(replace(volume, folder_digest="") for volume in spec.volumes)
    files = tuple(replace(file, version=0, version_id="") for file in spec.files)
    return replace(spec, volumes=volumes, files=files)


def _strip_single_files(spec: WorkloadSpec) -> WorkloadSpec:
    return replace(spec, volumes=tuple(volume for volume in spec.volumes if not _is_single_file(volume)), files=())
