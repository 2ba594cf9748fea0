"""Select the tasks whose logs are included in the response to a log request. Each selection is based on one view of the
cluster state.

- For a single task, only that task is selected.
- For a workload, the live tasks are selected first. If there are none, the terminated tasks are selected.
- Replaced tasks on offline nodes are skipped, because they cannot be reported as terminated until the node returns.
- When logs are followed, new tasks and new attempts are added later, and each is read from its start.

An attempt is never selected again if it was already read, or if it existed but was skipped in the first selection.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, MutableMapping, Sequence
from dataclasses import dataclass

from cloudless.core.model import TaskState
from cloudless.core.orchestration import WorkloadState, summarize_workload
from cloudless.core.state import Task, View
from cloudless.rpc.v1.workload_pb2 import ReadLogsRequest

CONCURRENT_TASKS_MAX = 50
TAIL_LINES = 100

_STARTED_STATES = frozenset({TaskState.RUNNING, TaskState.BACKOFF, TaskState.STOPPING})
_FINISHED_STATES = (WorkloadState.COMPLETED, WorkloadState.FAILED)


@dataclass(frozen=True, slots=True)
class LogTarget:
    """The workload or single task whose logs were requested.

    `uid` distinguishes the workload from a later workload with the same name. `node_id` is set for a single task.
    """

    namespace: str
    workload: str
    task_id: str = ""
    uid: str = ""
    node_id: str = ""


@dataclass(frozen=True, slots=True)
class LogSource:
    """A task whose logs should be read, and the attempt that was current when the task was selected.

    If `from_start` is true, the entire log is read regardless of the requested number of lines.
    """

    task: Task
    attempt: int
    from_start: bool

    @property
    def may_have_output(self) -> bool:
        """Return whether log output may already exist for the task's current run."""
        return _may_have_output(self.task)

    @property
    def started(self) -> bool:
        """Return whether the task's command ever ran.

        A task that failed to start has no output, so a missing log is not an error.
        """
        return self.task.observed is not None and self.task.observed.started_at_ms > 0


def select_log_sources(
    view: View,
    target: LogTarget,
    read_attempts: MutableMapping[str, int],
    active_task_ids: Collection[str],
    *,
    first: bool,
) -> list[LogSource]:
    """Return the tasks for which a log stream should be opened now.

    `read_attempts` maps each task ID to the latest attempt that needs no further reading. On the `first` call, existing
    tasks that are not selected are added to `read_attempts`.
    """
    tasks = list(list_target_tasks(view, target))
    if not first:
        new = [task for task in tasks if task.id not in active_task_ids and _has_unread_attempt(task, read_attempts)]
        return [
            LogSource(task, _attempt(task), from_start=True)
            for task in new[: max(0, CONCURRENT_TASKS_MAX - len(active_task_ids))]
        ]
    selected = select_initial_tasks(view, tasks)[-CONCURRENT_TASKS_MAX:]  # the newest
    selected_ids = {task.id for task in selected}
    read_attempts.update((task.id, _attempt(task)) for task in tasks if task.id not in selected_ids)
    return [LogSource(task, _attempt(task), from_start=False) for task in selected]


def get_tail_lines(request: ReadLogsRequest) -> int:
    """Return the number of recent lines to read from each task, or -1 for all lines."""
    return request.tail_lines or (-1 if request.since_s else TAIL_LINES)


def count_omitted_tasks(view: View, target: LogTarget) -> int:
    """Return the number of tasks that exceed the limit on concurrent log streams. The logs of these tasks are omitted
    when streaming starts.
    """
    return max(0, len(select_initial_tasks(view, list(list_target_tasks(view, target)))) - CONCURRENT_TASKS_MAX)


def select_initial_tasks(view: View, tasks: Sequence[Task]) -> list[Task]:
    """Return the active tasks, or the terminated tasks if no task is active. Log streams start with these tasks."""
    skipped_ids = {task.id for task in list_replaced_offline_tasks(view, tasks)}
    reported = [task for task in tasks if task.observed is not None and task.id not in skipped_ids]
    return [task for task in reported if not task.ended] or reported


def list_replaced_offline_tasks(view: View, tasks: Sequence[Task]) -> list[Task]:
    """Return the unfinished tasks on offline nodes whose slots another task has taken over."""
    filled_slots = {task.desired.slot for task in tasks if task.wanted and task.observed is not None}
    unfinished = (task for task in tasks if task.observed is not None and not task.ended)
    replaced = (task for task in unfinished if not task.wanted and task.desired.slot in filled_slots)
    return [task for task in replaced if not _is_reachable(view, task.desired.node_id)]


def _is_reachable(view: View, node_id: str) -> bool:
    node = view.nodes.get(node_id)
    return node is not None and node.reachable


def is_log_complete(view: View, target: LogTarget, read_attempts: MutableMapping[str, int]) -> bool:
    """Return whether a log stream can end because its task or workload will produce no more output. The result is valid
    only while no log is being read.
    """
    tasks = list(list_target_tasks(view, target))
    if target.task_id:
        return not tasks or all(task.ended and not _has_unread_attempt(task, read_attempts) for task in tasks)
    workload = view.workloads.get((target.namespace, target.workload))
    if workload is None or workload.record.uid != target.uid:
        return True
    if any(_has_unread_attempt(task, read_attempts) for task in tasks):
        return False
    return summarize_workload(view, target.namespace, target.workload).state in _FINISHED_STATES


def list_target_tasks(view: View, target: LogTarget) -> Iterator[Task]:
    """Yield the tasks that match a log request, oldest first."""
    if target.task_id:
        task = view.tasks.get(target.task_id)
        if task is not None:
            yield task
        return
    tasks = [view.tasks[task_id] for task_id in view.tasks_of(target.namespace, target.workload)]
    own = (task for task in tasks if task.desired.workload_uid == target.uid)
    yield from sorted(own, key=lambda task: (task.desired_create_revision, task.id))


def _has_unread_attempt(task: Task, read_attempts: MutableMapping[str, int]) -> bool:
    """Return whether the task has a new run (attempt) whose logs have not been read yet."""
    return _may_have_output(task) and _attempt(task) > read_attempts.get(task.id, 0)


def _may_have_output(task: Task) -> bool:
    return task.state in _STARTED_STATES or task.ended


def _attempt(task: Task) -> int:
    return task.observed.attempt if task.observed is not None else 0
