"""Decide when the tasks that mount a protected volume have certainly stopped, so that its standby can be promoted.

A task with a `VolumeFence` runs only while its node has a lease (`core.tasks.fence_lease`). Coordinators renew the
lease only up to a time at which etcd listed the node as reachable. The leader therefore counts the fence's duration
from the moment at which it saw the node as unreachable, and the failover commits only if that status is unchanged.

The leader relies on a fence only if the task was created with it, or the agent has acknowledged it. If the node has
sent no heartbeat since the leader's process started or regained the quorum, an automatic failover waits until five
minutes after that moment. Followers measure outages too, so a leader change does not restart the wait.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from cloudless.core import keys
from cloudless.core.model import VolumeFence, VolumeRecord
from cloudless.core.plan import Precondition
from cloudless.core.state.cluster_view import Node, Task, View
from cloudless.core.volumes.drive_fencing import DRIFT
from cloudless.core.volumes.task_fences import build_fence
from cloudless.core.volumes.writers import blocks_failover, list_mounting_tasks

KILL_MARGIN_S = 3.0
"""The time that the watchdog has to kill a task after the end of its grace period."""
QUORUM_LOSS_WAIT_S = 300.0
"""How long a primary's node may take to return after the quorum was lost, as in a power cut of the whole site."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeOutage:
    """The leader's measurements of a node's outage, on its monotonic clock.

    `unreachable_s` is how long the node's status has been unreachable without interruption. `quorum_age_s` is the time
    since the quorum returned, or infinity if the node has sent a heartbeat since then. `pool_failed_s` is the time
    since the node reported the current failure of its pool.
    """

    unreachable_s: float = 0.0
    quorum_age_s: float = math.inf
    pool_failed_s: float = 0.0


class WaitState(Enum):
    """What a failover is waiting for.

    OVER                nothing
    TIMED               the end of `FenceWait.remaining_s`
    AWAITING_EXIT       the report of a reachable node that its tasks have exited or are cut off
    NEEDS_CONFIRMATION  a user, because nothing else can show that the old tasks have stopped
    DECLINED            a worse fault, because the current one does not justify an automatic failover
    """

    OVER = auto()
    TIMED = auto()
    AWAITING_EXIT = auto()
    NEEDS_CONFIRMATION = auto()
    DECLINED = auto()


@dataclass(frozen=True, slots=True)
class FenceWait:
    """The wait before a failover. `message` is the reason for the wait, or "" if it is over.

    `remaining_s` is infinite if the passage of time does not end the wait. The transaction of the failover must include
    `preconditions`, and must stop all `writers` that are still wanted.
    """

    state: WaitState
    message: str = ""
    remaining_s: float = math.inf
    writers: tuple[Task, ...] = ()
    preconditions: tuple[Precondition, ...] = ()

    @property
    def needs_confirmation(self) -> bool:
        return self.state is WaitState.NEEDS_CONFIRMATION


def build_timed_wait(remaining_s: float, message: str) -> FenceWait:
    if remaining_s <= 0:
        return FenceWait(WaitState.OVER, remaining_s=0.0)
    return FenceWait(WaitState.TIMED, message, remaining_s)


def find_fence_wait(view: View, group: Sequence[VolumeRecord], outage: NodeOutage, *, automatic: bool) -> FenceWait:
    """Return the wait before a group of volumes, which are all on one node, may fail over.

    An automatic failover also waits for a node that may be about to return, even if no task uses the volumes.
    """
    node = view.nodes.get(group[0].node_id) or Node(group[0].node_id)
    writers = list_writers(view, group)
    if obstacle := _find_obstacle(view, node, group[0].agent_id, writers):
        wait = FenceWait(WaitState.NEEDS_CONFIRMATION, obstacle)
    elif node.reachable and automatic:
        wait = FenceWait(WaitState.DECLINED, f"node {node.id} is reachable")
    elif node.reachable and writers:
        wait = FenceWait(WaitState.AWAITING_EXIT, _describe_exit_wait(writers[0]))
    else:
        wait = _find_timed_wait(node.id, group, writers, outage, automatic=automatic)
    unchanged_node = Precondition(keys.node_status(node.id), node.status_revision)
    unchanged_tasks = (Precondition(keys.task_desired(task.id), task.desired_revision) for task in writers)
    return replace(wait, writers=writers, preconditions=(unchanged_node, *unchanged_tasks))


def list_writers(view: View, group: Sequence[VolumeRecord]) -> tuple[Task, ...]:
    """Return the tasks that must stop before the group fails over."""
    return tuple(filter(blocks_failover, list_mounting_tasks(view, group)))


def is_fence_enforced(task: Task) -> bool:
    """Return whether a task was created with its current fence, or its agent has acknowledged that fence."""
    fence = task.desired.fence
    return fence is not None and (not fence.revision or (task.observed is not None and task.observed.fence == fence))


def fence_duration_s(fence: VolumeFence) -> float:
    """Return how long after its node became unreachable a task with this fence has certainly stopped."""
    return (fence.stop_after_s + fence.stop_grace_s) * (1 + DRIFT) + KILL_MARGIN_S


def _find_obstacle(view: View, node: Node, agent_id: str, writers: Iterable[Task]) -> str:
    """Return why no wait can prove that the old tasks have stopped, or "" if a wait can."""
    if node.info is None or node.info.agent_id != agent_id:
        return f"node {node.id} was removed or replaced, so containers may still be running on its former host"
    for key in sorted(view.quarantined):
        parsed = keys.parse(key)
        if key == keys.node_status(node.id) or (parsed is not None and parsed.kind is keys.Kind.TASK_DESIRED):
            return f"the record {key} cannot be read, so a container may still be using the volume"
    if node.reachable:
        return ""
    if node.info.stale:
        return f"node {node.id} has not reported its containers since the cluster was restored from a backup"
    for task in writers:
        if not is_fence_enforced(task):
            cause = "its agent has not acknowledged the fence" if task.desired.fence else "it has no fence"
            return f"container {task.id} may still be running on node {node.id}, because {cause}"
    return ""


def _describe_exit_wait(task: Task) -> str:
    message = f"waiting for container {task.id} to exit on node {task.desired.node_id}"
    if task.observed is not None and task.observed.message:
        return f"{message} ({task.observed.message})"
    return message


def _find_timed_wait(
    node_id: str, group: Sequence[VolumeRecord], writers: Iterable[Task], outage: NodeOutage, *, automatic: bool
) -> FenceWait:
    fences = [build_fence(group) if automatic else None, *(task.desired.fence for task in writers)]
    fence_s = max((fence_duration_s(fence) for fence in fences if fence), default=0.0) - outage.unreachable_s
    quorum_s = QUORUM_LOSS_WAIT_S - outage.quorum_age_s if automatic else 0.0
    if quorum_s > fence_s:
        return build_timed_wait(
            quorum_s,
            f"waiting up to {QUORUM_LOSS_WAIT_S / 60:g} minutes for node {node_id} to return, because the "
            "coordinators have restarted or lost their quorum",
        )
    message = f"waiting until the containers on the unreachable node {node_id} have certainly stopped"
    return build_timed_wait(fence_s, message)
