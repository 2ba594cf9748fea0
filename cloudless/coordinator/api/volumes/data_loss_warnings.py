"""Build warnings about how a workload change affects the data in existing volumes."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace

from cloudless.core.manifest.schedule_zones import describe_shift
from cloudless.core.manifest.warnings import find_volume_warnings, find_warnings, replaces_tasks
from cloudless.core.model import RolloutStrategy, TaskDesired, Volume, WorkloadMode, WorkloadRecord, WorkloadSpec
from cloudless.core.orchestration.rollout_limits import effective_rollout
from cloudless.core.orchestration.volumes.image_volumes import has_lasting_data, needs_single_writer
from cloudless.core.state import View
from cloudless.core.tasks.image_volume_paths import find_enclosing_mount
from cloudless.core.volumes.claims import list_stored_volumes
from cloudless.core.volumes.image_volumes import build_image_volume_name, find_image_volume_id, is_replicated_service
from cloudless.core.volumes.multi_writer_warnings import find_writer_warnings
from cloudless.core.volumes.names import IMAGE_VOLUME, build_volume_name, parse_name
from cloudless.core.volumes.protection_declarations import find_protection_warnings
from cloudless.core.volumes.task_binding import find_binding


def find_spec_warnings(
    view: View, before: WorkloadRecord | None, spec: WorkloadSpec, changed_fields: Collection[str]
) -> tuple[str, ...]:
    """Return the data loss warnings for applying a new workload spec.

    The warnings use the same volume names as `cloudless volume list`.
    """
    if before is None:
        return find_warnings(spec)
    warnings = find_warnings(
        spec, changed_fields, before.spec.volumes, lambda volume: _list_volume_names(view, before, volume)
    )
    image_warnings = (
        (*_find_discarded_paths(view, before, spec), *_find_overlapping_writers(view, before, spec))
        if replaces_tasks(changed_fields)
        else ()
    )
    return (
        *image_warnings,
        *_find_separate_volumes(view, before, spec),
        *warnings,
        *find_protection_warnings(view, before, spec),
        *describe_shift(before.spec, spec),
    )


def find_replacement_warnings(view: View, before: WorkloadRecord, spec: WorkloadSpec) -> tuple[str, ...]:
    """Return the data loss warnings for restarting or rolling back a workload. Both operations replace the workload's
    tasks.
    """
    dropped = find_volume_warnings(
        spec.volumes, before.spec.volumes, lambda volume: _list_volume_names(view, before, volume)
    )
    return (*_find_discarded_paths(view, before, spec), *_find_overlapping_writers(view, before, spec), *dropped)


def find_scale_warnings(view: View, record: WorkloadRecord, replicas: int) -> list[str]:
    """Return the data loss warnings for scaling a workload to a new number of replicas."""
    if replicas <= record.spec.replicas:
        paths = (
            sorted({path for _, path in _list_ephemeral_paths(view, record)}) if replicas < record.spec.replicas else []
        )
        return (
            [f"spec.replicas: scaling down stops tasks and discards their data in {_describe_paths(paths)}"]
            if paths
            else []
        )
    scaled = replace(record, spec=replace(record.spec, replicas=replicas))
    writers = find_writer_warnings(view, [(record, scaled)]).get((record.namespace, record.name), [])
    return [*writers, *_find_separate_volumes(view, record, scaled.spec)]


def _find_separate_volumes(view: View, before: WorkloadRecord, spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn that new replicas start with empty volumes when a workload is scaled up from one replica."""
    if before.spec.replicas != 1 or spec.replicas <= 1:
        return ()
    namespace, workload = before.namespace, before.name
    per_slot = (mount for mount in spec.volumes if mount.exclusive and not (mount.claim or mount.read_only))
    mounted = {mount.name for mount in per_slot}
    names = [
        volume.record.name
        for volume in list_stored_volumes(view, namespace)
        if (parsed := parse_name(volume.record.name)) is not None and parsed.workload == workload
        if parsed.volume in mounted
        or (parsed.volume == IMAGE_VOLUME and has_lasting_data(view, before, parsed.slot or 0))
    ]
    if not names:
        return ()
    return (
        "spec.replicas: each replica has its own volume, so the new replicas do not have the data in volume "
        f"{min(names)}. Unless the application replicates its data, clients that use the same service name will "
        "reach separate databases",
    )


def _find_discarded_paths(view: View, before: WorkloadRecord, spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn if replacing the running tasks would discard the data in the image's VOLUME paths."""
    paths = _list_ephemeral_paths(view, before)
    discarded = sorted({path for task, path in paths if not _is_migrated_to_new_volume(view, task, spec, path)})
    if not discarded:
        return ()
    if all(find_enclosing_mount(spec, path) for path in discarded):
        advice = "the new tasks will see the contents of the mounted volume instead"
    else:
        advice = "to keep the data, mount a new persistent volume at that path"
    return (
        f"spec.volumes: this deployment discards the current tasks' data in {_describe_paths(discarded)}; {advice}",
    )


def _find_overlapping_writers(view: View, before: WorkloadRecord, spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn if a rollout would let the old and new tasks write to the same volume simultaneously. This applies to
    volumes that the image declares with VOLUME.
    """
    if spec.rollout.strategy is RolloutStrategy.RECREATE or not effective_rollout(spec).surge_of(spec.replicas):
        return ()
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(before.namespace, before.name))
    slots = sorted(task.desired.slot for task in tasks if task.active and find_image_volume_id(task.desired))
    after = replace(before, spec=spec)
    if not slots or spec.mode is WorkloadMode.PER_NODE or any(needs_single_writer(view, after, slot) for slot in slots):
        return ()
    if not is_replicated_service(before) and not spec.rollout.overlap_volumes:
        return ()  # The volume is disposable.
    return (
        "spec.rollout: the new task starts before the old task stops, so both tasks will briefly write to volume "
        f"{build_image_volume_name(before.name, slots[0])}; if concurrent writes are unsafe, use `order: stop-first`",
    )


def _list_ephemeral_paths(view: View, record: WorkloadRecord) -> list[tuple[TaskDesired, str]]:
    tasks = (view.tasks[task_id] for task_id in view.tasks_of(record.namespace, record.name))
    return [
        (task.desired, path)
        for task in tasks
        if task.active and task.observed
        for path in task.observed.ephemeral_paths
    ]


def _describe_paths(paths: Collection[str]) -> str:
    return f"{', '.join(paths)} (declared as a VOLUME in the image)"


def _is_migrated_to_new_volume(view: View, task: TaskDesired, spec: WorkloadSpec, path: str) -> bool:
    """Return whether the existing data in `path` will be migrated to a new persistent volume that `spec` mounts."""
    cover = find_enclosing_mount(spec, path)
    if cover is None or not cover.volume.persistent or cover.volume.folder:
        return False
    binding = find_binding(view, task.namespace, task.workload, spec.volumes, task.slot)
    is_new = build_volume_name(task.workload, cover.volume, task.slot) in binding.new_volumes
    return is_new and (binding.place is None or binding.place.node_id == task.node_id)


def _list_volume_names(view: View, record: WorkloadRecord, volume: Volume) -> list[str]:
    """Return the names of the existing per-replica volumes that belong to a volume mount.

    If no such volume exists, return the name that the volume of slot 0 would have.
    """
    existing = [stored.record.name for stored in list_stored_volumes(view, record.namespace)]
    slots = {parsed.slot or 0 for name in existing if (parsed := parse_name(name)) is not None} | {0}
    names = list(dict.fromkeys(build_volume_name(record.name, volume, slot) for slot in sorted(slots)))
    return [name for name in names if name in existing] or names[:1]
