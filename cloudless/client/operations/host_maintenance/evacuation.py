"""Move volumes off a node, and inspect the tasks that run on it."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from cloudless.client.operations.nodes import list_node_tasks
from cloudless.client.operations.tasks.queries import TERMINAL_STATES
from cloudless.client.operations.volumes.volume_lookup import get_volume
from cloudless.client.operations.volumes.volume_move import move_volume, wait_moved
from cloudless.client.progress import report
from cloudless.client.transport.sync_client import Client
from cloudless.core.model import TaskDesired, TaskObserved
from cloudless.core.state.cluster_view import Task
from cloudless.core.text.qualified_names import qualified
from cloudless.errors import Conflict
from cloudless.rpc.codec import from_message


def list_live_tasks(client: Client, node_id: str) -> list[Task]:
    """Return the unfinished tasks of a node as model objects, to which the rules of the leader can be applied."""
    return [
        Task(
            desired=from_message(task.desired, TaskDesired),
            desired_revision=task.revision,
            desired_create_revision=0,
            observed=from_message(task.observed, TaskObserved) if task.HasField("observed") else None,
        )
        for task in list_node_tasks(client, node_id)
        if task.state not in TERMINAL_STATES
    ]


def name_workloads(tasks: Iterable[Task]) -> list[str]:
    return sorted({qualified(task.desired.namespace, task.desired.workload) for task in tasks})


def move_volumes_away(
    client: Client, source: str, candidates: Mapping[tuple[str, str], Iterable[str]], timeout_s: float
) -> None:
    """Move volumes concurrently, so that the downtimes of their tasks overlap. Raises Conflict.

    Each volume, keyed by namespace and name, finishes its current move or goes to the first candidate that accepts it.
    """
    moves = []
    for (namespace, name), node_ids in candidates.items():
        volume = get_volume(client, namespace, name).volume
        if volume.node_id != source:  # It has moved together with another volume.
            continue
        target = volume.move.node_id if volume.state == "MOVING" else _start_move(client, namespace, name, node_ids)
        report(f"moving volume {qualified(namespace, name)} from node {source} to node {target}")
        moves.append((namespace, name, target))
    for namespace, name, target in moves:
        wait_moved(client, namespace, name, target, timeout_s)


def _start_move(client: Client, namespace: str, name: str, candidates: Iterable[str]) -> str:
    reasons = []
    for node_id in candidates:
        try:
            move_volume(client, namespace, name, node_id)
        except Conflict as error:
            reasons.append(error.message)
        else:
            return node_id
    raise Conflict(
        "; ".join(dict.fromkeys(reasons)) or f"no other node is available for volume {qualified(namespace, name)}",
        hint="add a node, or change the placement of the volume's workload",
    )
