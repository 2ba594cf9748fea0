"""What an agent is told to run: the tasks of its node as the replicated state has them."""

from __future__ import annotations

from dataclasses import replace

from cloudless.coordinator.agents.agent_session import AgentSession
from cloudless.core import keys
from cloudless.core.keys import Kind
from cloudless.core.model import Desired, TaskDesired
from cloudless.core.state import Task, View
from cloudless.core.state.view import feature_level_of
from cloudless.core.volumes.image_volumes import keeps_image_volumes
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_pb2 as pb
from cloudless.rpc.v1 import objects_pb2


def build_assignments(view: View, session: AgentSession) -> pb.Assignments:
    """Return the complete assignments, or those that changed since the last message. Made without awaiting."""
    complete = session.complete_due
    session.complete_due = False
    wanted = list(view.tasks_on(session.node_id)) if complete else list(session.changed)
    session.changed.clear()
    session.sequence += 1
    session.volumes_due = False
    node = view.nodes.get(session.node_id)
    tasks, removed = [], []
    for task_id in wanted:
        task = view.tasks.get(task_id)
        if task is not None and task.desired.node_id == session.node_id:
            tasks.append(codec.to_message(_as_assigned(view, task), objects_pb2.TaskDesired))
        else:
            removed.append(task_id)
    return pb.Assignments(
        kind=pb.Assignments.COMPLETE if complete else pb.Assignments.INCREMENTAL,
        sequence=session.sequence,
        revision=view.revision,
        term=_find_leaders_term(view),
        feature_level=feature_level_of(view),
        tasks=tasks,
        removed_task_ids=removed,
        unreadable_task_ids=_unreadable_tasks(view) if complete else [],
        deleted_volume_ids=node.spec.deleted_volumes if node is not None else [],
        trashed_volume_ids=node.spec.trashed_volumes if node is not None else [],
    )


def _find_leaders_term(view: View) -> int:
    """Return the leader's term, 0 while there is none.

    Never the last one that this coordinator has seen: between two leaders another may have come and gone, and
    agents that have heard of it refuse a term that goes back.
    """
    queue = view.candidates()
    return queue[0].term if queue else 0


def _as_assigned(view: View, task: Task) -> TaskDesired:
    """An ended task is never to run again, not even by an agent that has lost its memory of it."""
    desired = replace(task.desired, desired=Desired.STOPPED) if task.ended else task.desired
    workload = view.workloads.get((desired.namespace, desired.workload))
    if workload is None or not keeps_image_volumes(workload.record):
        return desired
    resumes = desired.task_generation == workload.record.resumed_generation
    return replace(desired, keeps_image_volumes=True, resumes=resumes)


def _unreadable_tasks(view: View) -> list[str]:
    """Return the ids of tasks whose record this version cannot read: whoever runs them shall leave them alone."""
    parsed = (keys.parse(key) for key in view.quarantined)
    return [key.parts[0] for key in parsed if key is not None and key.kind is Kind.TASK_DESIRED]
