"""What changes of the state mean to a person, each in a line, and many alike in one."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping

from cloudless.core import keys
from cloudless.core.model import (
    AutopilotStatus,
    CoordinatorRecord,
    Desired,
    JoinRecord,
    NodeInfo,
    NodeStatus,
    Reachability,
    RolloutPhase,
    RolloutRecord,
    Severity,
    TaskDesired,
    TaskObserved,
    TaskState,
    VolumeRecord,
)
from cloudless.core.state import Task, Transition
from cloudless.core.volumes.copies import find_move

EventMessage = tuple[str, str, str, Severity]
"""Kind, subject, message, severity."""

_TASK = "task/"


def sum_up(messages: Iterable[EventMessage], tasks: Mapping[str, Task]) -> list[EventMessage]:
    """Return the same in fewer: what went as it should for several tasks of a workload is told once, of the workload.

    It stands where the first of them stood. Warnings and errors stay as they are, and what is of a task that is gone.
    """
    told: dict[object, list[EventMessage]] = {}
    for number, message in enumerate(messages):
        kind, subject, _, severity = message
        task = tasks.get(subject.removeprefix(_TASK)) if subject.startswith(_TASK) else None
        alike = (kind, task.desired.namespace, task.desired.workload) if task and severity is Severity.INFO else number
        told.setdefault(alike, []).append(message)
    return [_as_one(group, tasks) for group in told.values()]


def _as_one(group: list[EventMessage], tasks: Mapping[str, Task]) -> EventMessage:
    kind, subject, message, severity = group[0]
    if len(group) == 1:
        return group[0]
    desired = tasks[subject.removeprefix(_TASK)].desired
    what = f"{len(group)} tasks, the first {desired.id}: {message}"
    return kind, f"workload/{desired.namespace}/{desired.workload}", what, severity


def describe(transition: Transition) -> Iterator[EventMessage]:
    """Yield what a change means to a person, if it means anything."""
    match transition.before, transition.after:
        case None, NodeInfo() as info:
            yield "NodeEnrolled", f"node/{info.id}", f"in zone {info.zone or '-'}", Severity.INFO
        case before, NodeStatus() as status if not isinstance(before, NodeStatus) or (
            before.reachability is not status.reachability
        ):
            parsed = keys.parse(transition.key)
            lost = status.reachability is Reachability.UNREACHABLE
            kind, severity = ("NodeOffline", Severity.WARNING) if lost else ("NodeReachable", Severity.INFO)
            yield kind, f"node/{parsed.parts[0] if parsed else ''}", status.reason, severity
        case before, CoordinatorRecord() as one if not isinstance(before, CoordinatorRecord) or (
            before.started_at_ms != one.started_at_ms
        ):
            yield "CoordinatorReady", f"coordinator/{one.id}", f"at {one.api_address or '-'}", Severity.INFO
        case CoordinatorRecord() as one, None:
            yield "CoordinatorLost", f"coordinator/{one.id}", "stopped, dead or cut off", Severity.WARNING
        case None, JoinRecord() as join:
            yield "CoordinatorAsksToJoin", f"coordinator/{join.id}", f"from {join.raft_address}", Severity.INFO
        case before, AutopilotStatus() as status if not isinstance(before, AutopilotStatus) or (
            before.doing != status.doing
        ):
            if status.doing:
                yield "MembersChanged", "cluster", status.doing, Severity.INFO
        case before, RolloutRecord() as notes:
            yield from _describe_rollout(before if isinstance(before, RolloutRecord) else None, notes)
        case None, TaskDesired() as task:
            yield "TaskCreated", f"task/{task.id}", f"on {task.node_id}: {task.reason}", Severity.INFO
        case TaskDesired(desired=Desired.RUNNING), TaskDesired(desired=Desired.STOPPED) as task:
            yield "TaskStopping", f"task/{task.id}", task.reason, Severity.INFO
        case TaskDesired(successor_id=before), TaskDesired() as task if task.successor_id not in ("", before):
            what = f"from {task.node_id}: gives way to {task.successor_id} once that is available"
            yield "TaskMoving", f"task/{task.id}", what, Severity.INFO
        case VolumeRecord() as volume, VolumeRecord() as now:
            yield from _describe_move(volume, now)
            yield from _describe_replacement(volume, now)
        case before, TaskObserved() as seen:
            yield from _describe_report(before if isinstance(before, TaskObserved) else None, seen)


def _describe_move(before: VolumeRecord, now: VolumeRecord) -> Iterator[EventMessage]:
    """Tell what became of a person's order to move a volume; what a person does is told with the request."""
    subject, move = f"volume/{now.namespace}/{now.name}", find_move(before)
    if move is not None and now.id == move.id:
        yield "VolumeMoved", subject, f"from {before.node_id} to {now.node_id}", Severity.INFO
    elif move is not None and now.move is not None and now.move.fault:
        what = f"stays on {now.node_id}, the move to {move.node_id} has failed: {now.move.fault}"
        yield "VolumeMoveFailed", subject, what, Severity.WARNING


def _describe_replacement(before: VolumeRecord, now: VolumeRecord) -> Iterator[EventMessage]:
    """Report that a task starts with an empty image volume because it cannot run on the node of the previous one."""
    if before.node_id and now.replaced_id == before.id != now.id:
        what = (
            f"the task cannot use the data on {before.node_id} and starts on {now.node_id} with an empty volume; "
            "the previous data is kept as a copy, which `cloudless volume adopt` restores"
        )
        yield "VolumeReplaced", f"volume/{now.namespace}/{now.name}", what, Severity.WARNING


_ROLLOUT_EVENTS = {
    RolloutPhase.PROGRESSING: ("RolloutProgressing", Severity.INFO),
    RolloutPhase.PAUSED: ("RolloutPaused", Severity.INFO),
    RolloutPhase.AWAITING_PROMOTION: ("RolloutAwaitsPromotion", Severity.INFO),
    RolloutPhase.COMPLETED: ("RolloutCompleted", Severity.INFO),
    RolloutPhase.FAILED: ("RolloutFailed", Severity.ERROR),
}


def _describe_rollout(before: RolloutRecord | None, notes: RolloutRecord) -> Iterator[EventMessage]:
    subject = f"workload/{notes.namespace}/{notes.workload}"
    what = f"generation {notes.generation}: {notes.reason}"
    if before is None or before.rollout != notes.rollout:
        back = notes.rollback_of > 0
        yield "RolledBack" if back else "RolloutStarted", subject, what, Severity.WARNING if back else Severity.INFO
    elif (before.phase, before.reason) != (notes.phase, notes.reason):
        kind, severity = _ROLLOUT_EVENTS[notes.phase]
        yield kind, subject, what, severity
    elif notes.rest_from_ms and not before.rest_from_ms:
        yield "RolloutBatchDone", subject, f"{before.allowed} tasks changed; resting", Severity.INFO
    elif notes.allowed > before.allowed:
        yield "RolloutBatchStarted", subject, f"up to {notes.allowed} tasks may change", Severity.INFO


def _describe_report(before: TaskObserved | None, seen: TaskObserved) -> Iterator[EventMessage]:
    subject = f"task/{seen.task_id}"
    yield from _describe_probes(before, seen, subject)
    yield from _describe_unseen_ends(before, seen, subject)
    if before is not None and (before.attempt, before.state) == (seen.attempt, seen.state):
        return
    match seen.state:
        case TaskState.RUNNING:
            yield "TaskRunning", subject, f"on {seen.node_id}, attempt {seen.attempt}", Severity.INFO
        case TaskState.BACKOFF:
            yield "TaskRestarting", subject, seen.message or "ended, will be started again", _severity_of_restart(seen)
        case TaskState.FAILED:
            yield "TaskFailed", subject, seen.message or f"exit code {seen.exit_code}", Severity.ERROR
        case TaskState.COMPLETED:
            yield "TaskCompleted", subject, seen.message, Severity.INFO


def _describe_unseen_ends(before: TaskObserved | None, seen: TaskObserved, subject: str) -> Iterator[EventMessage]:
    """Tell of attempts of whose end there was no report of its own: only the newest state of a task is reported."""
    told = before.attempt - (before.state is not TaskState.BACKOFF) if before else 0
    unseen = seen.attempt - 1 - told
    if unseen > 0:
        how = f" by signal {seen.signal}" if seen.signal else f" with exit code {seen.exit_code}"
        what = "ended" if unseen == 1 else f"{unseen} attempts ended, the last one"
        known = seen.signal or seen.exit_code >= 0
        yield "TaskRestarting", subject, f"{what}{how if known else ''}; started again", _severity_of_restart(seen)


def _severity_of_restart(seen: TaskObserved) -> Severity:
    """Return INFO for a restart by a person, who knows of it. One that waits and never began was not restarted."""
    never_began = seen.state is TaskState.BACKOFF and not seen.started_at_ms
    return Severity.INFO if seen.retries == 0 and not never_began else Severity.WARNING


def _describe_probes(before: TaskObserved | None, seen: TaskObserved, subject: str) -> Iterator[EventMessage]:
    """Tell what liveness and readiness probes have found; a task that has no probe is silent here."""
    if seen.probe_failures > (before.probe_failures if before is not None else 0):
        yield "TaskUnhealthy", subject, seen.message or "the liveness probe failed", Severity.WARNING
    elif seen.state is TaskState.RUNNING and seen.ready_since_ms > 0:
        if before is not None and (before.attempt, before.ready_since_ms) == (seen.attempt, seen.ready_since_ms):
            return
        if seen.ready:
            yield "TaskReady", subject, f"on {seen.node_id}, attempt {seen.attempt}", Severity.INFO
        else:
            yield "TaskNotReady", subject, seen.message or "the readiness probe failed", Severity.WARNING
