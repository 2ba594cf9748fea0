"""Decide whether a task can still write to its volumes. Each operation needs different evidence.

::

    state     blocks a move  blocks a failover  counts as lag
    ────────  ─────────────  ─────────────────  ──────────────────────────────────────────────────
    WAITING   yes            yes                unless the host has shut down or the pool is missing
    STARTING  yes            yes                unless the pool is missing
    RUNNING   yes            yes                yes
    STOPPING  yes            yes                yes
    CUT_OFF   yes            no                 yes
    ENDED     no             no                 no

A move, a conversion and a revert read the directory, so a write that is in progress must have completed. A failover
abandons the directory, so it only requires that the task never runs again. It also ignores a task that was given up,
because an earlier failover or a user has established that. `volume_fencing` decides when a failover may stop waiting
for a task on an unreachable node. A task that mounts a volume read-only counts as a writer.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import Enum, auto

from cloudless.core.model import TaskState, VolumeRecord
from cloudless.core.state.cluster_view import Task, View


class WriterState(Enum):
    """What a task's latest report means for its volumes.

    WAITING   no attempt is running, but the agent may start one
    STARTING  an attempt may be running already
    RUNNING   an attempt is running
    STOPPING  an attempt is shutting down
    CUT_OFF   the processes were killed and never run again, but a write that is in progress may still complete
    ENDED     the processes have exited, and no attempt follows
    """

    WAITING = auto()
    STARTING = auto()
    RUNNING = auto()
    STOPPING = auto()
    CUT_OFF = auto()
    ENDED = auto()


_STATES_OF_ATTEMPTS = {
    TaskState.STARTING: WriterState.STARTING,
    TaskState.RUNNING: WriterState.RUNNING,
    TaskState.STOPPING: WriterState.STOPPING,
}


def classify_writer(task: Task) -> WriterState:
    if task.ended:
        return WriterState.ENDED
    if task.is_cut_off:
        return WriterState.CUT_OFF
    if task.state is None:
        return WriterState.WAITING
    return _STATES_OF_ATTEMPTS.get(task.state, WriterState.WAITING)


def list_mounting_tasks(view: View, volumes: Sequence[VolumeRecord]) -> tuple[Task, ...]:
    """Return the tasks in any state that mount one of the volumes, sorted by ID. The volumes must share a node."""
    volume_ids = {volume.id for volume in volumes}
    if not volumes:
        return ()
    tasks = (view.tasks[task_id] for task_id in sorted(view.tasks_on(volumes[0].node_id)))
    return tuple(task for task in tasks if not volume_ids.isdisjoint(task.desired.volume_ids.values()))


def blocks_move(task: Task) -> bool:
    return classify_writer(task) is not WriterState.ENDED


def blocks_failover(task: Task) -> bool:
    return not task.desired.given_up and classify_writer(task) not in (WriterState.CUT_OFF, WriterState.ENDED)


def has_processes(task: Task) -> bool:
    """Return whether the agent has reported the start of an attempt, but not its exit."""
    return classify_writer(task) in (WriterState.RUNNING, WriterState.STOPPING, WriterState.CUT_OFF)


def may_write(task: Task, *, is_host_shut_down: bool) -> bool:
    """Return whether a task can write before the leader sees another report of the task or of its node."""
    state = classify_writer(task)
    if state is WriterState.WAITING:
        return not is_host_shut_down
    return state is not WriterState.ENDED
