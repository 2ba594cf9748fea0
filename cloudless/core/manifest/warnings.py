"""Warn about manifest settings that are valid but probably unintended."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Collection, Iterable, Iterator

from cloudless.core.model import ExecutorKind, Volume, WorkloadMode, WorkloadSpec
from cloudless.core.reason_codes import Reason, ReasonCode
from cloudless.core.tasks.network_drives import is_single_writer

_NON_TEMPLATE_FIELDS = frozenset(
    {"mode", "replicas", "priority", "placement", "rollout", "lostAfter", "reconcile", "after"}
    | {"aliases", "networks", "ingress", "drainTimeout", "ports[]"}
    | {"networkNames", "trafficBeforeReady"}
    | {"sharedNetworks", "staticAddresses"}
)


def find_warnings(
    spec: WorkloadSpec,
    changed_fields: Collection[str] = (),
    before: Collection[Volume] = (),
    list_names: Callable[[Volume], Iterable[str]] = lambda volume: (volume.claim or volume.name,),
) -> tuple[str, ...]:
    """Return the warnings for a valid specification. Each warning names the affected fields and suggests a fix.

    `changed_fields` lists the fields that differ from the running workload, as returned by `serialization.diff_fields`.
    `before` contains the volumes of the running workload. `list_names` returns the names under which `cloudless volume
    list` shows a persistent volume from `before`.
    """
    volume_warnings = find_volume_warnings(spec.volumes, before, list_names) if replaces_tasks(changed_fields) else ()
    spec_warnings = (
        _warn_about_task_overlap(spec),
        _warn_about_env_secrets(spec),
        _warn_about_drive_writers(spec),
        _warn_about_dynamic_uid(spec),
    )
    return (*volume_warnings, *(warning for warnings in spec_warnings for warning in warnings))


def find_volume_warnings(
    after: Collection[Volume], before: Collection[Volume], list_names: Callable[[Volume], Iterable[str]]
) -> tuple[str, ...]:
    """Return warnings if an update would prevent the workload's new tasks from using its existing volume data."""
    return (
        *_warn_about_lost_data(after, before),
        *_warn_about_unmounted_volumes(after, before, list_names),
        *(warning.message for warning in find_moved_mounts(after, before)),
    )


def replaces_tasks(changed_fields: Collection[str]) -> bool:
    """Return whether changing the given manifest fields causes the workload's tasks to be replaced."""
    return any(path.partition(".")[0] not in _NON_TEMPLATE_FIELDS for path in changed_fields)


def _warn_about_drive_writers(spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn if a task that writes to a network drive would not be replaced automatically when its node becomes
    unreachable. This is the case if `stopAfter` is not set, because the old task may then keep writing.
    """
    names = [volume.name for volume in spec.volumes if is_single_writer(volume)]
    if not names or spec.stop_after_s:
        return ()
    return (
        "spec.stopAfter: this field is not set, so a task on an unreachable node may keep writing to its volumes "
        f"({', '.join(names)}); the task will not be replaced until you run `cloudless volume release`",
    )


def _warn_about_lost_data(after: Collection[Volume], before: Collection[Volume]) -> Iterator[str]:
    """Warn about non-persistent volumes whose data is lost when the tasks are replaced."""
    previous = {volume.name: volume for volume in before if _is_managed(volume)}
    pairs = [(volume, previous[volume.name]) for volume in after if volume.name in previous and _is_managed(volume)]
    lost = [volume.name for volume, old in pairs if not old.persistent]
    if lost:
        yield (
            f"spec.volumes: the data in temporary volumes ({', '.join(lost)}) is lost when the old tasks are "
            "replaced; set `persistent: true` to keep data across updates"
        )


def _warn_about_unmounted_volumes(
    after: Collection[Volume], before: Collection[Volume], list_names: Callable[[Volume], Iterable[str]]
) -> Iterator[str]:
    """Warn about the persistent volumes that the new tasks no longer mount."""
    dropped = (old for old in before if old.persistent and not any(_is_same_volume(volume, old) for volume in after))
    if names := ", ".join(dict.fromkeys(name for old in dropped for name in list_names(old))):
        yield (
            f"spec.volumes: the new tasks no longer mount {names}; the data is not deleted (see "
            "`cloudless volume list`)"
        )


def find_moved_mounts(after: Collection[Volume], before: Collection[Volume]) -> Iterator[Reason]:
    """Warn when a volume's mount path moves to a parent or child directory. The existing files then appear at a
    different path.
    """
    for old in (volume for volume in before if volume.persistent):
        mounts = [volume for volume in after if _is_same_volume(volume, old)]
        if len(mounts) != 1 or sum(_is_same_volume(volume, old) for volume in before) != 1:
            continue
        new = mounts[0]
        outer, inner = sorted((posixpath.normpath(old.mount_path), posixpath.normpath(new.mount_path)), key=len)
        if outer == inner or posixpath.commonpath((outer, inner)) != outer:
            continue
        old_directory, new_directory = (_locate(volume, inner) for volume in (old, new))
        if old_directory != new_directory:
            is_deeper = posixpath.normpath(new.mount_path) == inner
            advice = f"set `subPath: {old_directory}`" if is_deeper else f"keep `mountPath: {old.mount_path}`"
            name = new.claim or new.name
            yield Reason(
                f"spec.volumes: the path {inner} now maps to a different directory of volume {name}, so new tasks will "
                f"not find the existing files; to keep using the files, {advice}",
                ReasonCode.MOUNT_MOVED.with_subject(name),
            )


def _locate(volume: Volume, path: str) -> str:
    """Convert a path under a volume's mount point to a path that is relative to the root of the volume."""
    inside = path.removeprefix(posixpath.normpath(volume.mount_path)).lstrip("/")
    return posixpath.normpath(posixpath.join(volume.sub_path, inside))


def _warn_about_dynamic_uid(spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn if process tasks write to a network drive and each task runs under a different, dynamically allocated UID. A
    new task then does not own the files that earlier tasks wrote.
    """
    security = spec.security_context
    names = [volume.name for volume in spec.volumes if volume.network_drive and not volume.read_only]
    own_users = spec.executor is ExecutorKind.PROCESS and security.run_as_non_root and not security.names_user
    if not names or not own_users:
        return ()
    return (
        "spec.securityContext.runAsUser: this field is not set, so each task gets a different UID and may be unable "
        f"to modify other tasks' files on network drives ({', '.join(names)}); set `runAsUser` to the owner of the "
        "data",
    )


def _is_managed(volume: Volume) -> bool:
    """Return whether cloudless creates the volume's directory. If so, a new task may get a different directory."""
    return not volume.host_path and not volume.on_drive and (volume.persistent or not volume.folder)


def _is_same_volume(after: Volume, before: Volume) -> bool:
    """Return whether a volume mount uses the same persistent volume as an earlier mount (`before`)."""
    if before.claim or after.claim:
        return after.claim == before.claim
    return after.persistent and (after.name, after.shared) == (before.name, before.shared)


def _warn_about_env_secrets(spec: WorkloadSpec) -> tuple[str, ...]:
    names = [use.name for use in spec.secrets if use.env]
    if not names or spec.executor is not ExecutorKind.DOCKER:
        return ()
    return (
        "spec.secrets: Docker stores environment variables in plaintext on disk; remove `env` from "
        f"{', '.join(names)} to pass the value as a file instead",
    )


def _warn_about_task_overlap(spec: WorkloadSpec) -> tuple[str, ...]:
    """Warn if a replacement task could start while the old task is still running. This happens if `lostAfter` expires
    before `stopAfter` has stopped the old task.
    """
    stopped_after_s = spec.stop_after_s + spec.stop_grace_s
    if not spec.stop_after_s or spec.mode is WorkloadMode.PER_NODE or stopped_after_s < spec.lost_after_s:
        return ()
    if any(map(is_single_writer, spec.volumes)):  # the replacement waits until the old task has definitely stopped
        return ()
    return (
        f"spec.lostAfter: with a value of {spec.lost_after_s:g}s, a replacement task may start before the old task "
        f"has stopped; set `lostAfter` to more than {stopped_after_s:g}s (`stopAfter` plus `stopGrace`)",
    )
