"""Ensure that only one task at a time writes to a volume on a network drive.

Every node can access the data on a network drive, so the leader has to enforce this.

::

    previous writer                          next task
    ───────────────────────────────────────  ──────────────────────────────────────────────────────────────
    has reported its exit                    starts on any node
    node is reachable                        waits until the exit is reported
    node is unreachable, with `stopAfter`    waits until the agent is guaranteed to have stopped the writer
    node is unreachable, no `stopAfter`      waits until a user releases the volume; there is no timeout

The possible writers are derived from the task records alone. A task that already has a replacement must have exited,
because the replacement would not have been started otherwise.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from cloudless.core.model import TaskDesired, Volume
from cloudless.core.state.cluster_view import Task, View
from cloudless.core.tasks.network_drives import DataLocation, docker_volume_name, is_single_writer, list_locations
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.writers import blocks_move

DRIFT = 0.01
MARGIN_S = 5.0
"""Extra time to wait for a task on an unreachable node, to allow for clock drift and for killing the task."""


@dataclass(frozen=True, slots=True)
class Writer:
    """A task that may still be writing to a volume on a network drive."""

    task: Task
    volume: str


@dataclass(frozen=True, slots=True)
class Wait:
    """The reason why a task cannot start yet, and the remaining wait in seconds (None if unknown).

    `needs_release` means that the writer's node was removed, so the wait ends only when a user releases the volume.
    """

    message: str
    remaining_s: float | None = None
    needs_release: bool = False


def find_writers(tasks: Sequence[Task], workload: str, volumes: Iterable[Volume], slot: int) -> tuple[Writer, ...]:
    """Return the existing tasks that may still be writing to a network drive that a new task needs.

    Only tasks of the same workload are considered.
    """
    return tuple(
        Writer(task, build_volume_name(workload, volume, slot))
        for volume in volumes
        if volume.on_drive and not volume.read_only
        for task in _find_conflicting_tasks(tasks, volume, slot)
    )


def may_write(task: Task, tasks: Sequence[Task]) -> bool:
    """Return whether a task may still be writing to a network drive. Such a task blocks the workload's next task."""
    volumes = [volume for volume in task.desired.spec.volumes if is_single_writer(volume)]
    return any(task in _find_conflicting_tasks(tasks, volume, task.desired.slot) for volume in volumes)


def find_wait_for_task(view: View, task: Task, tasks: Sequence[Task], silent_s: Mapping[str, float]) -> Wait | None:
    """Return how long to wait until a task is guaranteed to have stopped writing to network drives.

    Return None if the task has already stopped writing.
    """
    desired = task.desired
    writers = find_writers(tasks, desired.workload, filter(is_single_writer, desired.spec.volumes), desired.slot)
    return find_wait(view, (writer for writer in writers if writer.task.id == task.id), silent_s)


def find_wait(view: View, writers: Iterable[Writer], silent_s: Mapping[str, float]) -> Wait | None:
    """Return how long a new task must wait until earlier tasks have stopped writing to its network drives.

    The longest wait is returned, or None if the task can start.

    `silent_s` maps each node to the number of seconds for which it has been unresponsive.
    """
    waits = [wait for writer in writers if (wait := _find_wait(view, writer, silent_s)) is not None]
    return max(waits, key=lambda wait: float("inf") if wait.remaining_s is None else wait.remaining_s, default=None)


def _find_wait(view: View, writer: Writer, silent_s: Mapping[str, float]) -> Wait | None:
    desired, volume = writer.task.desired, writer.volume
    node = view.nodes.get(desired.node_id)
    if node is not None and node.reachable:
        return Wait(f"volume {volume} is in use until container {desired.id} on node {desired.node_id} exits")
    spec, silence_s = desired.spec, silent_s.get(desired.node_id)
    if spec.stop_after_s and silence_s is not None:
        remaining_s = (spec.stop_after_s + spec.stop_grace_s) * (1 + DRIFT) + MARGIN_S - silence_s
        if remaining_s <= 0:
            return None
        return Wait(
            f"node {desired.node_id} is unreachable; waiting {remaining_s:.0f} s to ensure that container {desired.id} "
            f"has stopped using volume {volume}",
            remaining_s,
        )
    return Wait(
        f"waiting for node {desired.node_id}, because container {desired.id} may still be writing to volume {volume}. "
        f"If the node is permanently offline, run `cloudless volume release {qualified(desired.namespace, volume)}` "
        "so that a new container can start",
        needs_release=node is None,
    )


def _find_conflicting_tasks(tasks: Sequence[Task], volume: Volume, slot: int) -> Iterator[Task]:
    """Yield the tasks that must exit before a new task can mount a network drive volume."""
    conflicting = [task for task in tasks if not task.desired.given_up and _conflicts_with(volume, slot, task)]
    for task in conflicting:
        if blocks_move(task) and not any(_started_after_exit(later, task) for later in conflicting):
            yield task


def _started_after_exit(later: Task, task: Task) -> bool:
    """Return whether the task `later` was started only after `task` had exited."""
    return later.desired_create_revision > task.desired_create_revision and any(
        _conflicts_with(volume, later.desired.slot, task) for volume in later.desired.spec.volumes
    )


def _conflicts_with(volume: Volume, slot: int, task: Task) -> bool:
    """Return whether mounting `volume` would cause a write conflict with a task.

    Two volumes conflict if they share a location and at least one of them allows only one writer.
    """
    if not volume.on_drive or volume.read_only:
        return False
    places = list_locations(volume, slot)
    return any(
        (is_single_writer(volume) or is_single_writer(other))
        and not places.isdisjoint(_list_write_locations(other, task.desired))
        for other in task.desired.spec.volumes
        if not other.read_only
    )


def _list_write_locations(volume: Volume, task: TaskDesired) -> frozenset[DataLocation]:
    """Return the storage locations that a task can modify through a volume mount.

    Host paths are included, because a path may have been declared as a network drive only after the task started.
    """
    if volume.driver:
        name = docker_volume_name(task.namespace, task.workload, volume, task.slot, task.spec.secrets)
        return list_locations(volume, task.slot) | {("volume", name)}
    if volume.on_drive:
        return list_locations(volume, task.slot)
    return frozenset((("path", volume.host_path),)) if volume.host_path else frozenset()
