"""What a manifest may say, and its author may not have meant."""

from __future__ import annotations

import posixpath
from collections.abc import Callable, Collection, Iterable, Iterator

from cloudless.core.model import ExecutorKind, Volume, WorkloadMode, WorkloadSpec
from cloudless.core.tasks.network_drives import writes_alone

_REPLACES_NO_TASK = frozenset(
    {"mode", "replicas", "priority", "placement", "rollout", "lostAfter", "reconcile", "after"}
    | {"aliases", "networks", "ingress", "ports[]"}
)


def find_warnings(
    spec: WorkloadSpec,
    changed_fields: Collection[str] = (),
    before: Collection[Volume] = (),
    list_names: Callable[[Volume], Iterable[str]] = lambda volume: (volume.claim or volume.name,),
) -> tuple[str, ...]:
    """Return what is to be told of a valid specification, each naming its fields and the cure.

    `changed_fields` are those that differ from what runs, as `text.diff_fields` names them; `before` its volumes.
    `list_names` returns the names under which `cloudless volume list` shows a persistent volume of `before`.
    """
    emptied = find_volume_warnings(spec.volumes, before, list_names) if replaces_tasks(changed_fields) else ()
    of_spec = (_find_overlap(spec), _find_clear_secrets(spec), _find_drives(spec), _find_strangers(spec))
    return (*emptied, *(warning for found in of_spec for warning in found))


def find_volume_warnings(
    after: Collection[Volume], before: Collection[Volume], list_names: Callable[[Volume], Iterable[str]]
) -> tuple[str, ...]:
    """Return the warnings about the volumes whose data the replacements of the tasks do not get."""
    return (*_find_emptied(after, before), *_find_dropped(after, before, list_names), *_find_shifted(after, before))


def replaces_tasks(changed_fields: Collection[str]) -> bool:
    """Return whether a change of these fields replaces the workload's tasks."""
    return any(path.partition(".")[0] not in _REPLACES_NO_TASK for path in changed_fields)


def _find_drives(spec: WorkloadSpec) -> tuple[str, ...]:
    """Tell what becomes of tasks that write to a network drive when their node falls silent."""
    names = [volume.name for volume in spec.volumes if writes_alone(volume)]
    if not names or spec.stop_after_s:
        return ()
    return (
        f"spec.stopAfter: is not set, so a task whose node is silent may still write to {', '.join(names)}: the next "
        "one waits for `cloudless volume release`",
    )


def _find_emptied(after: Collection[Volume], before: Collection[Volume]) -> Iterator[str]:
    """Tell which volumes begin empty because the change replaces the tasks that have them."""
    held = {volume.name: volume for volume in before if _goes(volume)}
    both = [(volume, held[volume.name]) for volume in after if volume.name in held and _goes(volume)]
    lost = [volume.name for volume, old in both if not old.persistent]
    if lost:
        yield f"spec.volumes: data in {', '.join(lost)} are lost with the old tasks; to keep them set persistent: true"


def _find_dropped(
    after: Collection[Volume], before: Collection[Volume], list_names: Callable[[Volume], Iterable[str]]
) -> Iterator[str]:
    """Warn about the persistent volumes that the new tasks no longer mount."""
    dropped = (old for old in before if old.persistent and not any(_is_same(volume, old) for volume in after))
    if names := ", ".join(dict.fromkeys(name for old in dropped for name in list_names(old))):
        yield f"spec.volumes: new tasks begin without the data in {names}, which stay: see cloudless volume list"


def _find_shifted(after: Collection[Volume], before: Collection[Volume]) -> Iterator[str]:
    """Warn when a mount moves to a parent or child directory, so that the application finds its files elsewhere."""
    for old in (volume for volume in before if volume.persistent):
        mounts = [volume for volume in after if _is_same(volume, old)]
        if len(mounts) != 1 or sum(_is_same(volume, old) for volume in before) != 1:
            continue
        new = mounts[0]
        outer, inner = sorted((posixpath.normpath(old.mount_path), posixpath.normpath(new.mount_path)), key=len)
        if outer == inner or posixpath.commonpath((outer, inner)) != outer:
            continue
        was, becomes = (_locate(volume, inner) for volume in (old, new))
        if was != becomes:
            is_deeper = posixpath.normpath(new.mount_path) == inner
            advice = f"set subPath: {was}" if is_deeper else f"keep mountPath: {old.mount_path}"
            yield (
                f"spec.volumes: {inner} becomes another directory of volume {new.claim or new.name}, so the new tasks "
                f"do not find its files there; to keep them, {advice}"
            )


def _locate(volume: Volume, path: str) -> str:
    """Return the directory of a volume that a task sees at `path`."""
    inside = path.removeprefix(posixpath.normpath(volume.mount_path)).lstrip("/")
    return posixpath.normpath(posixpath.join(volume.sub_path, inside))


def _find_strangers(spec: WorkloadSpec) -> tuple[str, ...]:
    """Tell that each process is a user of its own, which does not own what the one before wrote on another node."""
    security = spec.security_context
    names = [volume.name for volume in spec.volumes if volume.network_drive and not volume.read_only]
    own_users = spec.executor is ExecutorKind.PROCESS and security.run_as_non_root and not security.names_user
    if not names or not own_users:
        return ()
    return (
        f"spec.securityContext.runAsUser: is not set, so each task writes to {', '.join(names)} as another user; name "
        "one that owns the data",
    )


def _goes(volume: Volume) -> bool:
    """Return whether cloudless makes the directory, so that another task may begin with another one."""
    return not volume.host_path and not volume.on_drive and (volume.persistent or not volume.folder)


def _is_same(after: Volume, before: Volume) -> bool:
    """Return whether a mount refers to the same data as the persistent volume `before`."""
    if before.claim or after.claim:
        return after.claim == before.claim
    return after.persistent and (after.name, after.shared) == (before.name, before.shared)


def _find_clear_secrets(spec: WorkloadSpec) -> tuple[str, ...]:
    names = [use.name for use in spec.secrets if use.env]
    if not names or spec.executor is not ExecutorKind.DOCKER:
        return ()
    return (
        f"spec.secrets: Docker stores variables in clear on its disk; leave out `env` of {', '.join(names)}, and the "
        "task finds a file instead",
    )


def _find_overlap(spec: WorkloadSpec) -> tuple[str, ...]:
    """Tell if two copies may run although the manifest seems to exclude that."""
    ended_s = spec.stop_after_s + spec.stop_grace_s
    if not spec.stop_after_s or spec.mode is WorkloadMode.PER_NODE or ended_s < spec.lost_after_s:
        return ()
    if any(map(writes_alone, spec.volumes)):  # the next task waits until this one has surely ended
        return ()
    return (
        f"spec.lostAfter: is {spec.lost_after_s:g}s, so a replacement may start before the old task has ended; for one "
        f"copy at a time set more than stopAfter plus stopGrace ({ended_s:g}s)",
    )
