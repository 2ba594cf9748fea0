"""Convert state transitions into human-readable event messages, and aggregate similar messages."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence

from cloudless.core import keys
from cloudless.core.model import (
    AutopilotStatus,
    ComposeProjectRecord,
    CoordinatorRecord,
    Desired,
    JoinRecord,
    NetworkRecord,
    NodeCondition,
    NodeInfo,
    NodeStatus,
    Reachability,
    RolloutPhase,
    RolloutRecord,
    Severity,
    SwitchKind,
    SwitchPhase,
    TaskDesired,
    TaskObserved,
    TaskState,
    VolumeRecord,
)
from cloudless.core.model.network.encryption import NetworkEncryption
from cloudless.core.model.node_condition import SHUTTING_DOWN
from cloudless.core.monitoring.problems.memory_problems import describe_cleared
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state import Task, Transition, View
from cloudless.core.state.releases import find_project, find_rolled_back, has_compose_service
from cloudless.core.text.compose_nouns import to_compose_nouns
from cloudless.core.volumes.restore_state import describe_source, find_restore, is_undoing, is_undone
from cloudless.core.volumes.volume_lookup import find_move

EventMessage = tuple[str, str, str, Severity]
"""A tuple of an event's kind, subject, message and severity."""

_TASK_PREFIX = "task/"


def aggregate_events(messages: Iterable[EventMessage], tasks: Mapping[str, Task]) -> list[EventMessage]:
    """Merge similar informational task events into one event per workload and event kind.

    The merged event takes the position of the first event in its group. Warnings, errors and events of deleted tasks
    are not merged.
    """
    groups: dict[object, list[EventMessage]] = {}
    for index, message in enumerate(messages):
        kind, subject, _, severity = message
        task = tasks.get(subject.removeprefix(_TASK_PREFIX)) if subject.startswith(_TASK_PREFIX) else None
        group_key = (
            (kind, task.desired.namespace, task.desired.workload) if task and severity is Severity.INFO else index
        )
        groups.setdefault(group_key, []).append(message)
    return [_merge_group(group, tasks) for group in groups.values()]


def _merge_group(group: list[EventMessage], tasks: Mapping[str, Task]) -> EventMessage:
    kind, subject, message, severity = group[0]
    if len(group) == 1:
        return group[0]
    desired = tasks[subject.removeprefix(_TASK_PREFIX)].desired
    summary = f"the same event occurred for {len(group)} tasks, starting with task {desired.id}: {message}"
    return kind, f"workload/{desired.namespace}/{desired.workload}", summary, severity


def adapt_nouns(view: View, subject: str, message: str) -> str:
    """Use Compose's nouns for a project's events, which quote agents and planners that do not know the kind of file."""
    return to_compose_nouns(message) if _belongs_to_project(view, subject) else message


def _belongs_to_project(view: View, subject: str) -> bool:
    match subject.split("/"):
        case "task", task_id if task := view.tasks.get(task_id):
            return has_compose_service(view, task.desired.namespace, task.desired.workload)
        case "workload", namespace, name:
            return has_compose_service(view, namespace, name)
        case "namespace" | "volume", namespace, *_:
            return find_project(view, namespace) is not None
    return False


def describe_transition(transition: Transition) -> Iterator[EventMessage]:
    """Yield the user-facing events for a change to the cluster state."""
    match transition.before, transition.after:
        case None, NodeInfo() as info:
            yield "NodeEnrolled", f"node/{info.id}", f"in zone {info.zone or '-'}", Severity.INFO
            yield from _describe_conditions(info.id, (), info.conditions)
        case NodeInfo() as previous, NodeInfo() as info:
            yield from _describe_conditions(info.id, previous.conditions, info.conditions)
        case before, NodeStatus() as status if not isinstance(before, NodeStatus) or (
            before.reachability is not status.reachability
        ):
            parsed = keys.parse(transition.key)
            lost = status.reachability is Reachability.UNREACHABLE
            kind, severity = ("NodeOffline", Severity.WARNING) if lost else ("NodeReachable", Severity.INFO)
            yield kind, f"node/{parsed.parts[0] if parsed else ''}", status.reason, severity
        case before, CoordinatorRecord() as coordinator if not isinstance(before, CoordinatorRecord) or (
            before.started_at_ms != coordinator.started_at_ms
        ):
            yield (
                "CoordinatorReady",
                f"coordinator/{coordinator.id}",
                f"at {coordinator.api_address or '-'}",
                Severity.INFO,
            )
        case CoordinatorRecord() as coordinator, None:
            yield (
                "CoordinatorLost",
                f"coordinator/{coordinator.id}",
                "stopped, crashed or unreachable",
                Severity.WARNING,
            )
        case before, NetworkRecord(encryption=NetworkEncryption() as setting):
            earlier = before.encryption if isinstance(before, NetworkRecord) else None
            yield from _describe_encryption(earlier or NetworkEncryption(), setting)
        case None, JoinRecord() as join:
            yield "CoordinatorAsksToJoin", f"coordinator/{join.id}", f"from {join.raft_address}", Severity.INFO
        case before, AutopilotStatus() as status if not isinstance(before, AutopilotStatus) or (
            before.doing != status.doing
        ):
            if status.doing:
                yield "MembersChanged", "cluster", status.doing, Severity.INFO
        case before, RolloutRecord() as rollout:
            yield from _describe_rollout(before if isinstance(before, RolloutRecord) else None, rollout)
        case ComposeProjectRecord() as earlier, ComposeProjectRecord() as project:
            yield from _describe_release_rollback(earlier, project)
        case None, TaskDesired() as task:
            yield "TaskCreated", f"task/{task.id}", f"on {task.node_id}: {task.reason}", Severity.INFO
        case TaskDesired(desired=Desired.RUNNING), TaskDesired(desired=Desired.STOPPED) as task:
            yield "TaskStopping", f"task/{task.id}", task.reason, Severity.INFO
        case TaskDesired(successor_id=before), TaskDesired() as task if task.successor_id not in ("", before):
            message = (
                f"this task is moving off node {task.node_id}; it will be replaced as soon as the new task "
                f"{task.successor_id} is available"
            )
            yield "TaskMoving", f"task/{task.id}", message, Severity.INFO
        case VolumeRecord() as volume, VolumeRecord() as updated:
            yield from _describe_move(volume, updated)
            yield from _describe_restore(volume, updated)
            yield from _describe_failed_switch(volume, updated)
        case before, TaskObserved() as observed:
            yield from _describe_report(before if isinstance(before, TaskObserved) else None, observed)


def _describe_encryption(before: NetworkEncryption, after: NetworkEncryption) -> Iterator[EventMessage]:
    if after.state != before.state:
        message = f"the encryption between nodes is now {after.state}" + f": {after.error}" * bool(after.error)
        yield "EncryptionChanged", "cluster", message, Severity.WARNING if after.error else Severity.INFO
    if after.key_generation != before.key_generation:
        yield "EncryptionChanged", "cluster", "the nodes are replacing their WireGuard keys", Severity.INFO


def _describe_conditions(
    node_id: str, before: Sequence[NodeCondition], after: Sequence[NodeCondition]
) -> Iterator[EventMessage]:
    """Yield an event for each condition that clears, appears, or changes between a warning and a fault."""
    subject, kinds = f"node/{node_id}", {condition.kind for condition in after}
    for condition in before:
        if condition.kind not in kinds:
            yield "NodeConditionCleared", subject, describe_cleared(condition.kind), Severity.INFO
    known = {(condition.kind, condition.warning) for condition in before}
    for condition in after:
        if (condition.kind, condition.warning) not in known:
            is_expected = condition.transient or condition.kind == SHUTTING_DOWN
            severity = Severity.WARNING if condition.warning or is_expected else Severity.ERROR
            yield "NodeConditionReported", subject, f"{condition.kind}: {condition.message}", severity


def _describe_release_rollback(before: ComposeProjectRecord, after: ComposeProjectRecord) -> Iterator[EventMessage]:
    if (failed := find_rolled_back(after)) and not find_rolled_back(before):
        message = f"release {failed.number} was rolled back to release {after.releases[-1].restored_number}"
        yield "ReleaseRolledBack", f"namespace/{after.namespace}", f"{message}: {failed.reason}", Severity.WARNING


def _describe_failed_switch(before: VolumeRecord, after: VolumeRecord) -> Iterator[EventMessage]:
    if (switch := after.switch) is not None and switch.phase is SwitchPhase.FAILED and switch != before.switch:
        operation = "Conversion" if switch.kind is SwitchKind.CONVERT else switch.kind.value.title()
        yield f"Volume{operation}Aborted", f"volume/{after.namespace}/{after.name}", switch.message, Severity.WARNING


def _describe_move(before: VolumeRecord, after: VolumeRecord) -> Iterator[EventMessage]:
    """Yield an event when a volume move completes or fails.

    The event for the move request itself is recorded by the API handler.
    """
    subject, move = f"volume/{after.namespace}/{after.name}", find_move(before)
    if move is not None and after.id == move.id:
        yield "VolumeMoved", subject, f"from {before.node_id} to {after.node_id}", Severity.INFO
    elif move is not None and after.move is not None and after.move.fault:
        message = (
            f"the move to node {move.node_id} failed and the volume remains on node {after.node_id}: {after.move.fault}"
        )
        yield "VolumeMoveFailed", subject, message, Severity.WARNING


def _describe_restore(before: VolumeRecord, after: VolumeRecord) -> Iterator[EventMessage]:
    """Yield an event when a restore ends, unless it displaces data (see `core.volumes.displacement_events`)."""
    subject, restore = f"volume/{after.namespace}/{after.name}", after.restore
    if restore is None or find_restore(before) is None or find_restore(after) is not None:
        return
    if is_undoing(before):
        if not is_undone(after):
            yield "VolumeRestoreFailed", subject, f"the restore was not undone: {restore.message}", Severity.WARNING
    elif after.id != restore.id:
        yield "VolumeRestoreFailed", subject, f"the volume was not restored: {restore.message}", Severity.WARNING
    elif not before.node_id:
        message = f"created from {describe_source(restore.source)} on node {after.node_id}"
        yield "VolumeCreatedFromBackup", subject, message, Severity.INFO


_ROLLOUT_EVENTS = {
    RolloutPhase.PROGRESSING: ("RolloutProgressing", Severity.INFO),
    RolloutPhase.PAUSED: ("RolloutPaused", Severity.INFO),
    RolloutPhase.AWAITING_PROMOTION: ("RolloutAwaitsPromotion", Severity.INFO),
    RolloutPhase.COMPLETED: ("RolloutCompleted", Severity.INFO),
    RolloutPhase.FAILED: ("RolloutFailed", Severity.ERROR),
}


def _describe_rollout(before: RolloutRecord | None, rollout: RolloutRecord) -> Iterator[EventMessage]:
    subject = f"workload/{rollout.namespace}/{rollout.workload}"
    message = f"generation {rollout.generation}: {rollout.reason}"
    if before is None or before.rollout != rollout.rollout:
        is_rollback = rollout.rollback_of > 0
        yield (
            "RolledBack" if is_rollback else "RolloutStarted",
            subject,
            message,
            Severity.WARNING if is_rollback else Severity.INFO,
        )
    elif (before.phase, before.reason) != (rollout.phase, rollout.reason):
        kind, severity = _ROLLOUT_EVENTS[rollout.phase]
        yield kind, subject, message, severity
    elif rollout.rest_from_ms and not before.rest_from_ms:
        yield (
            "RolloutBatchDone",
            subject,
            f"{before.allowed} tasks have been updated; the rollout is waiting before it starts the next batch",
            Severity.INFO,
        )
    elif rollout.allowed > before.allowed:
        yield "RolloutBatchStarted", subject, f"updating up to {rollout.allowed} tasks", Severity.INFO


def _describe_report(before: TaskObserved | None, observed: TaskObserved) -> Iterator[EventMessage]:
    subject = f"task/{observed.task_id}"
    yield from _describe_probes(before, observed, subject)
    yield from _describe_unreported_exits(before, observed, subject)
    if before is not None and (before.attempt, before.state) == (observed.attempt, observed.state):
        return
    match observed.state:
        case TaskState.RUNNING:
            yield "TaskRunning", subject, f"on {observed.node_id}, attempt {observed.attempt}", Severity.INFO
        case TaskState.BACKOFF if ReasonCode.WAITING_FOR_MEMORY.matches(observed.reason_code):
            yield "TaskWaiting", subject, observed.message, Severity.INFO
        case TaskState.BACKOFF:
            yield (
                "TaskRestarting",
                subject,
                observed.message or "exited and will be restarted",
                _severity_of_restart(observed),
            )
        case TaskState.FAILED:
            yield "TaskFailed", subject, observed.message or f"exit code {observed.exit_code}", Severity.ERROR
        case TaskState.COMPLETED:
            yield "TaskCompleted", subject, observed.message, Severity.INFO


def _describe_unreported_exits(
    before: TaskObserved | None, observed: TaskObserved, subject: str
) -> Iterator[EventMessage]:
    """Yield a restart event if a task restarted without its agent reporting the exit.

    Agents report only the latest state of a task, so intermediate exits can be missed.
    """
    reported = before.attempt - (before.state is not TaskState.BACKOFF) if before else 0
    unreported = observed.attempt - 1 - reported
    if unreported > 0:
        cause = f" (last signal {observed.signal})" if observed.signal else f" (last exit code {observed.exit_code})"
        summary = "exited" if unreported == 1 else f"exited {unreported} times"
        has_cause = observed.signal or observed.exit_code >= 0
        message = f"{summary}{cause if has_cause else ''} and was restarted"
        yield "TaskRestarting", subject, message, _severity_of_restart(observed)


def _severity_of_restart(observed: TaskObserved) -> Severity:
    """Return INFO for a restart that a user requested, and WARNING for any other restart.

    A task that is in backoff and has never started does not count as restarted by a user.
    """
    never_started = observed.state is TaskState.BACKOFF and not observed.started_at_ms
    return Severity.INFO if observed.retries == 0 and not never_started else Severity.WARNING


def _describe_probes(before: TaskObserved | None, observed: TaskObserved, subject: str) -> Iterator[EventMessage]:
    """Yield events for the results of liveness and readiness probes.

    A task without probes produces no events.
    """
    if observed.probe_failures > (before.probe_failures if before is not None else 0):
        yield "TaskUnhealthy", subject, observed.message or "the liveness probe failed", Severity.WARNING
    elif observed.state is TaskState.RUNNING and observed.ready_since_ms > 0:
        if before is not None and (before.attempt, before.ready_since_ms) == (
            observed.attempt,
            observed.ready_since_ms,
        ):
            return
        if observed.ready:
            yield "TaskReady", subject, f"on {observed.node_id}, attempt {observed.attempt}", Severity.INFO
        else:
            yield "TaskNotReady", subject, observed.message or "the readiness probe failed", Severity.WARNING
