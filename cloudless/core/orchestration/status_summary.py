"""Summarize and explain the status of workloads and nodes for display.

This module makes no decisions. `explain_workload` runs the real planner, so an explanation always matches what the
leader does.

Counts and reasons are computed on demand. Storing them would cost an extra write for every task change, and the stored
values could be stale.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import Enum

from cloudless.core.model import NodePhase, Resources, TaskState
from cloudless.core.orchestration.current_wait import CurrentWait, WaitAnalysis
from cloudless.core.orchestration.node_downtime import node_downtime_s, runtime_key
from cloudless.core.orchestration.per_node_planner import count_desired_tasks, count_surplus_tasks
from cloudless.core.orchestration.prefetch.prefetch_status import list_prefetch_failures
from cloudless.core.orchestration.revisions import find_rollout
from cloudless.core.orchestration.rollout import find_rollback_in_s
from cloudless.core.orchestration.runs.explanation import describe_runs, describe_schedule
from cloudless.core.orchestration.runs.status import find_pre_deploy_error, uses_runs
from cloudless.core.orchestration.slot_selection import is_second_server
from cloudless.core.orchestration.start_first.update_order import list_stop_first_notices
from cloudless.core.orchestration.start_order.conditions import find_failed_dependency
from cloudless.core.orchestration.task_inventory import Occupant, Slot, TaskInventory, build_task_inventory
from cloudless.core.orchestration.unhealthy_reasons import (
    describe_blockers,
    describe_crash_loop,
    describe_unhealthy,
    describe_unplaced,
    find_worst_crash,
    is_start_failure,
)
from cloudless.core.orchestration.volumes.database_conflicts import find_second_server
from cloudless.core.orchestration.workload_planner import plan_workload
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.scheduling import Diagnosis, FreeCapacity
from cloudless.core.scheduling.reservations import get_task_reservation
from cloudless.core.state.cluster_view import Task, View, Workload, find_runtime_failure
from cloudless.core.text.control_characters import escape_controls
from cloudless.core.text.workload_state import display_state
from cloudless.core.volumes.volume_lookup import is_handing_over
from cloudless.errors import NotFound

UNKNOWN = "UNKNOWN"
PENDING = "PENDING"


class WorkloadState(Enum):
    """The overall state of a workload.

    DELETING        the tasks are being stopped, after which the workload is removed
    SCALED_TO_ZERO  no tasks are desired or active
    SCHEDULED       the workload has an active schedule, whether or not a run is in progress
    COMPLETED       the task of every slot has succeeded and will not run again
    FAILED          no task is running, and a pre-deploy step or at least one slot has failed permanently
    UPDATING        tasks of an older template still exist
    RUNNING         the desired number of tasks is running and ready
    STARTING        some tasks are running, and the others are starting or not ready yet
    PENDING         no task is running yet
    DEGRADED        too few tasks are running because some have failed, are unknown or cannot be placed; or a running
                    task is no longer ready; or a task is crash-looping or blocked as a second database server
    """

    DELETING = "DELETING"
    SCALED_TO_ZERO = "SCALED_TO_ZERO"
    SCHEDULED = "SCHEDULED"
    COMPLETED = "COMPLETED"
    FAILED = "FAILED"
    UPDATING = "UPDATING"
    RUNNING = "RUNNING"
    STARTING = "STARTING"
    PENDING = "PENDING"
    DEGRADED = "DEGRADED"


@dataclass(frozen=True, slots=True, kw_only=True)
class WorkloadSummary:
    """The state and task counts of a workload.

    `active` tasks should be running and have not terminated. `updated` counts the active tasks that use the current
    template. Each active task is counted as `running`, `unknown` (see `task_display_state`) or `pending`. `ready`
    counts the running tasks that are ready. `ended_failed` and `completed` count the slots whose last task exited on
    its own. `restarting` counts the slots whose task has exited or failed to start, and is being restarted.
    `prefetch_failures` counts the outdated tasks that keep running because their node cannot fetch the new image.
    """

    namespace: str
    name: str
    state: WorkloadState
    desired: int
    active: int
    running: int
    ready: int
    unknown: int
    pending: int
    updated: int
    stopping: int
    ended_failed: int
    completed: int
    restarting: int = 0
    prefetch_failures: int = 0


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSummary:
    """The phase and resource usage of a node.

    `reserved` is the sum of the requests of the live tasks. `free` is the remaining capacity, and is never negative.
    """

    node_id: str
    phase: NodePhase
    live_tasks: int
    reserved: Resources
    free: Resources


@dataclass(frozen=True, slots=True, kw_only=True)
class Explanation:
    """An explanation of a workload's state, including what it is waiting for and why tasks cannot be placed.

    - `lines`: the complete explanation for display.
    - `unplaced`: each distinct placement diagnosis with the affected slots.
    - `hindrances`: problems that do not resolve on their own.
    - `available`: the number of replicas whose task uses the newest template and is available or has succeeded.
    - `crashing`: a description of a crash-looping task, or "" if there is none.
    - `crashes`, `last_crash`: see `find_worst_crash`.
    - `start_failed`: see `is_start_failure`.
    - `surplus`: see `count_surplus_tasks`.
    - `rollback_in_s`: see `find_rollback_in_s`.
    - `blocked_by`: the name of a dependency that has failed permanently, or "" if there is none.
    - `second_server`: why a task is blocked as a second database server, or "" if no task is blocked.
    - `prefetch_error`: why a node cannot fetch the new image, or "" if no prefetch has failed.
    - `reason_codes`: the codes of some entries of `lines` and `hindrances`.
    - `wait`: the most important reason why the workload is waiting.
    """

    summary: WorkloadSummary
    lines: tuple[str, ...]
    unplaced: tuple[tuple[Diagnosis, tuple[int, ...]], ...]
    waiting: tuple[str, ...]
    planned: tuple[str, ...]
    hindrances: tuple[str, ...]
    available: int
    crashing: str
    crashes: int
    last_crash: str
    start_failed: bool
    surplus: int
    rollback_in_s: int | None
    blocked_by: str
    second_server: str
    prefetch_error: str
    reason_codes: Mapping[str, str]
    wait: CurrentWait


def task_display_state(view: View, task: Task) -> str:
    """Return the task state to display to users.

    The state is PENDING before the first status report, and UNKNOWN while the task's node is unreachable or the
    container runtime that runs the task has failed.
    """
    if task.ended and task.state is not None:
        return task.state.value
    if node_downtime_s(view, task.desired.node_id, {}) is not None or find_runtime_failure(view, task) is not None:
        return UNKNOWN
    return task.state.value if task.state is not None else PENDING


def summarize_workload(view: View, namespace: str, name: str) -> WorkloadSummary:
    """Return the state and task counts of a workload. Raises NotFound if the workload does not exist."""
    workload = _get_workload(view, namespace, name)
    inventory = build_task_inventory(view, workload, now_ms=0, unreachable_s={})
    occupants = [occupant for slot in inventory.slots.values() for occupant in slot.occupants]
    running = sum(1 for o in occupants if o.running and not o.unknown)
    unknown = sum(1 for o in occupants if o.unknown)
    final_states = [
        slot.outcome.last.state for slot in inventory.slots.values() if slot.outcome.last and not slot.occupants
    ]
    counts = {
        "desired": count_desired_tasks(view, workload.record),
        "active": len(occupants),
        "running": running,
        "ready": sum(1 for o in occupants if o.available_in_s is not None and not o.unknown),
        "unknown": unknown,
        "pending": len(occupants) - running - unknown,
        "updated": sum(1 for o in occupants if not o.outdated),
        "stopping": len(inventory.stopping),
        "ended_failed": sum(1 for state in final_states if state is not TaskState.COMPLETED),
        "completed": sum(1 for state in final_states if state is TaskState.COMPLETED),
        "restarting": sum(_is_restarting(view, slot) for slot in inventory.slots.values()),
        "prefetch_failures": len(list_prefetch_failures(view, inventory)),
    }
    state = _state_of(workload, inventory, counts)
    if state is WorkloadState.PENDING and find_pre_deploy_error(view, workload.record):
        state = WorkloadState.FAILED
    return WorkloadSummary(namespace=namespace, name=name, state=state, **counts)


def summarize_node(view: View, node_id: str) -> NodeSummary:
    """Return the phase and resource usage of a node. Raises NotFound if the node does not exist."""
    node = view.nodes.get(node_id)
    if node is None:
        raise NotFound(f"node {node_id} does not exist")
    live = [task for task_id in sorted(view.tasks_on(node_id)) if not (task := view.tasks[task_id]).ended]
    reserved = sum((get_task_reservation(view, task) for task in live), Resources())
    capacity = node.info.capacity if node.info else Resources()
    return NodeSummary(
        node_id=node_id,
        phase=find_phase(view, node_id),
        live_tasks=len(live),
        reserved=reserved,
        free=(capacity - reserved).at_least_zero(),
    )


def find_phase(view: View, node_id: str) -> NodePhase:
    """Return a node's phase without computing its resource usage. Raises KeyError for an unknown node."""
    node = view.nodes[node_id]
    live = node.spec.draining and any(not view.tasks[task_id].ended for task_id in sorted(view.tasks_on(node_id)))
    return node.phase(int(live or (node.spec.draining and is_handing_over(view, node_id))))


def explain_workload(
    view: View, namespace: str, name: str, now_ms: int, unreachable_s: Mapping[str, float] | None = None
) -> Explanation:
    """Explain why a workload is not in its desired state. Raises NotFound if the workload does not exist.

    A coordinator that is not the leader omits `unreachable_s`. Node downtimes are then taken from the stored node
    statuses.
    """
    summary = summarize_workload(view, namespace, name)
    downtimes_s = stored_downtimes(view, now_ms) if unreachable_s is None else unreachable_s
    term, capacity = _rollout_term(view, namespace, name), FreeCapacity(view, downtimes_s, explains=True)
    plan = plan_workload(view, namespace, name, now_ms, term, downtimes_s, capacity)
    slots_by: dict[Diagnosis, list[int]] = {}
    for slot, diagnosis in plan.unplaced:
        slots_by.setdefault(diagnosis, []).append(slot)
    inventory = build_task_inventory(view, _get_workload(view, namespace, name), now_ms, downtimes_s)
    failed = find_failed_dependency(view, namespace, plan.awaited, now_ms, downtimes_s)
    awaited = {
        dependency.text: ReasonCode.AWAITING_WORKLOAD.with_subject(dependency.workload)
        for dependency in (*plan.awaited, *((failed,) if failed is not None else ()))
    }
    notices = list_stop_first_notices(view, _get_workload(view, namespace, name).record)
    lines = (
        *_describe_state(view, summary, now_ms),
        *describe_unplaced(inventory, plan.unplaced),
        *plan.waiting,
        *_describe_due_evictions(inventory),
        *describe_unhealthy(inventory),
    )
    crashes, last_crash = find_worst_crash(inventory)
    return Explanation(
        summary=summary,
        # Task messages may contain control characters, and each entry must stay on one line.
        lines=tuple(map(escape_controls, lines)),
        unplaced=tuple((diagnosis, tuple(slots)) for diagnosis, slots in slots_by.items()),
        waiting=plan.waiting,
        planned=tuple(change.reason for change in plan.changes),
        hindrances=(*awaited, *plan.blockers, *describe_blockers(inventory, plan.unplaced)),
        available=sum(1 for slot in inventory.slots.values() if slot.updated and not _has_failed(slot)),
        crashing=describe_crash_loop(inventory),
        crashes=crashes,
        last_crash=last_crash,
        start_failed=is_start_failure(inventory),
        surplus=count_surplus_tasks(view, _get_workload(view, namespace, name).record, inventory),
        rollback_in_s=find_rollback_in_s(view, _get_workload(view, namespace, name).record, now_ms),
        blocked_by=failed.workload if failed is not None else "",
        second_server=find_second_server(view, _get_workload(view, namespace, name), inventory),
        reason_codes=awaited | dict.fromkeys(map(escape_controls, notices), ReasonCode.STOPS_FIRST.value),
        prefetch_error=escape_controls(next(iter(list_prefetch_failures(view, inventory)), "")),
        wait=WaitAnalysis(view, now_ms, downtimes_s).find_wait(plan, inventory),
    )


def _describe_state(view: View, summary: WorkloadSummary, now_ms: int) -> tuple[str, ...]:
    """Return the headline of an explanation, followed by the lines that describe the workload's runs."""
    record, headline = _get_workload(view, summary.namespace, summary.name).record, _format_headline(summary)
    if not uses_runs(view, record):
        return (headline,)
    if record.spec.schedule and not record.deleted_at_ms:
        headline = f"{summary.state.value}: {describe_schedule(view, record, now_ms)}"
    return (headline, *describe_runs(view, record))


def _describe_due_evictions(inventory: TaskInventory) -> list[str]:
    """Return one line for each node condition that requires tasks to be replaced now."""
    reasons = {occupant.condition.reason for slot in inventory.slots.values() for occupant in slot.occupants}
    return [f"{reason}; the affected replicas are due to be replaced" for reason in sorted(reasons - {""})]


def _rollout_term(view: View, namespace: str, name: str) -> int:
    """Return the election term of the leader that last wrote the rollout status. Using this term makes the explanation
    match the plan of that leader.
    """
    stored = find_rollout(view, _get_workload(view, namespace, name).record)
    return stored.record.term if stored is not None else 0


def _get_workload(view: View, namespace: str, name: str) -> Workload:
    workload = view.workloads.get((namespace, name))
    if workload is None:
        raise NotFound(f"workload {namespace}/{name} does not exist")
    return workload


def _state_of(workload: Workload, inventory: TaskInventory, counts: Mapping[str, int]) -> WorkloadState:
    desired, running, ready = counts["desired"], counts["running"], counts["ready"]
    done = [slot for slot in inventory.slots.values() if slot.outcome.done is not None]
    if workload.record.deleted_at_ms > 0:
        return WorkloadState.DELETING
    if workload.record.spec.schedule and workload.record.spec.replicas and not counts["active"]:
        return WorkloadState.SCHEDULED
    if desired == 0:
        return WorkloadState.SCALED_TO_ZERO if counts["active"] == 0 else WorkloadState.UPDATING
    if counts["active"] > counts["updated"]:
        return WorkloadState.UPDATING
    if len(done) >= desired and not running:
        return WorkloadState.COMPLETED if all(_has_completed(slot) for slot in done) else WorkloadState.FAILED
    if ready + sum(1 for slot in done if _has_completed(slot)) >= desired:
        return WorkloadState.RUNNING
    if counts["unknown"] or counts["ended_failed"] or any(_lost_readiness(slot) for slot in inventory.slots.values()):
        return WorkloadState.DEGRADED
    if describe_crash_loop(inventory) or any(map(is_second_server, inventory.slots.values())):
        return WorkloadState.DEGRADED
    if not running:
        return WorkloadState.PENDING
    return WorkloadState.STARTING if counts["active"] + len(done) >= desired else WorkloadState.DEGRADED


def _is_restarting(view: View, slot: Slot) -> bool:
    if any(occupant.running or occupant.unknown for occupant in slot.occupants):
        return False
    last = slot.outcome.last
    is_replaced = slot.outcome.done is None and last is not None and not _has_lost_volumes(view, last)
    return is_replaced or any(occupant.task.crashes for occupant in slot.occupants)


def _has_lost_volumes(view: View, task: Task) -> bool:
    """Return whether a task's volumes are on a disk that its node no longer uses."""
    node = view.nodes.get(task.desired.node_id)
    info = node.info if node is not None else None
    return bool(task.desired.volume_ids) and info is not None and info.agent_id != task.desired.agent_id


def _lost_readiness(slot: Slot) -> bool:
    reports = [o.task.observed for o in slot.occupants if o.running and not _is_ready(o)]
    return any(report is not None and report.ready_since_ms > 0 for report in reports)


def _is_ready(occupant: Occupant) -> bool:
    return occupant.task.observed is not None and occupant.task.observed.ready


def _has_failed(slot: Slot) -> bool:
    return slot.outcome.done is not None and not _has_completed(slot)


def _has_completed(slot: Slot) -> bool:
    return slot.outcome.done is not None and slot.outcome.done.state is TaskState.COMPLETED


def _format_headline(summary: WorkloadSummary) -> str:
    state = display_state(summary.state.value, summary.running, summary.restarting)
    head = f"{state}: {summary.running} of {summary.desired} running"
    return head + (f", {summary.ready} ready" if summary.ready < summary.running else "")


def stored_downtimes(view: View, now_ms: int) -> dict[str, float]:
    """Return the seconds of downtime of each unreachable node and failed runtime, according to the stored records."""
    since_ms: dict[str, int] = {}
    for node_id, node in sorted(view.nodes.items()):
        if node.status is not None and not node.reachable:
            since_ms[node_id] = node.status.since_ms
        elif (failure := node.runtime_failure) is not None:
            since_ms[runtime_key(node_id)] = failure.since_ms
    return {key: max(0.0, (now_ms - start_ms) / 1000) for key, start_ms in since_ms.items()}
