"""Derive the problem of one workload. A workload has at most one problem, which names the most specific cause.

Normal delays are not problems. `workloads.downtime` defines how long a replica may take to become ready.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from cloudless.core.backups.volumes.restore_advice import suggest_restore
from cloudless.core.model import ExecutorKind, TaskState, VolumeRecord, WorkloadMode
from cloudless.core.model.node_condition import DISK_FAILED, RUNTIME_FAILURES
from cloudless.core.monitoring.cluster_problem import CRITICAL, ERROR, IN_PROGRESS, WARNING, ClusterProblem
from cloudless.core.monitoring.problem_actions import ProblemAction, build_action
from cloudless.core.monitoring.problems.catalog import OBJECTS_MAX, PAST_MEMORY_SHORTAGE, build_problem, join_names
from cloudless.core.monitoring.problems.image_problems import build_update_action, suggest_image_update
from cloudless.core.monitoring.problems.release_problems import build_rollback_action
from cloudless.core.monitoring.problems.workloads.crashes import (
    MEMORY_STOP_WARNING_MS,
    RECOVERY_MIN_MS,
    CrashSeries,
    describe_crash,
    describe_final_exit,
    find_history,
    find_memory_stop,
    find_repeated_crashes,
    suggest_remedy,
)
from cloudless.core.monitoring.problems.workloads.downtime import (
    OUTAGE_GRACE_MS,
    Downtime,
    evaluate_downtime,
    get_last_change_ms,
    has_lost_readiness,
    is_dependency_stuck,
    is_exited_server,
    is_paused,
)
from cloudless.core.orchestration.per_node_planner import count_desired_tasks
from cloudless.core.orchestration.prefetch.prefetch_status import describe_prefetch_failure, list_blocking_occupants
from cloudless.core.orchestration.runs.status import find_current_step, needs_pre_deploy, read_history
from cloudless.core.orchestration.slot_selection import choose_slots, vacant_slots
from cloudless.core.orchestration.task_inventory import Occupant, Slot, build_task_inventory, tasks_of
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN, STABLE_MS, is_crash_looping
from cloudless.core.orchestration.volumes.database_conflicts import find_second_server
from cloudless.core.orchestration.volumes.image_volumes import has_lasting_data
from cloudless.core.orchestration.workload_planner import WorkloadPlan
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.standbys.evacuations import describe_runtime_move
from cloudless.core.state.cluster_view import Task, View, Workload
from cloudless.core.tasks.crash_history import FailureReason
from cloudless.core.tasks.registry_digests import build_reference
from cloudless.core.text.durations import format_duration
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.image_volumes import IMAGE_MOUNT, build_image_volume_name
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.restore_state import describe_restore_wait, find_restore
from cloudless.core.volumes.standby_state import describe_pending_failover, suggest_failover
from cloudless.core.volumes.volume_lookup import find_volume, is_handing_over
from cloudless.core.volumes.write_conflicts import NOT_STARTED

Blockers = Mapping[str, Sequence[ClusterProblem]]
"""The problems that prevent tasks from running, keyed by node ID."""
_NODE_FAILURE_CODES = frozenset({"offline", "not-starting", "condition"})


class WorkloadAnalysis:
    """Finds the problem of one workload. `plan` is the scheduler's plan, or None if it was not computed."""

    def __init__(
        self, view: View, workload: Workload, blockers: Blockers, plan: WorkloadPlan | None, now_ms: int
    ) -> None:
        self._view = view
        self._workload = workload
        self._record = record = workload.record
        self._blockers = blockers
        self._plan = plan
        self._now_ms = now_ms
        self._name = f"{record.namespace}/{record.name}"
        self._explain = build_action("workload explain", record.namespace, record.name)
        self._logs = build_action("workload logs", record.namespace, record.name)
        self._restart = build_action("workload restart", record.namespace, record.name)
        self._inventory = inventory = build_task_inventory(view, workload, now_ms, {})
        self._desired = count_desired_tasks(view, record)
        if record.spec.mode is WorkloadMode.PER_NODE:
            self._slots = [slot for _, slot in sorted(inventory.slots.items()) if slot.occupants or slot.ended]
        else:
            kept = choose_slots(inventory, self._desired)[0]
            self._slots = [*kept, *vacant_slots(inventory, kept, self._desired)]
        unready = [slot for slot in self._slots if not self._is_ready(slot)]
        self._ready = min(self._desired, len(self._slots) - len(unready))
        self._unready = unready[:OBJECTS_MAX] if self._ready < self._desired else []

    def find_problem(self) -> ClusterProblem | None:
        return (
            self._find_restore_wait()
            or self._find_volume_wait()
            or self._find_blocked_start()
            or self._find_deleted_image()
            or self._find_crash_loop()
            or self._find_unplaced()
            or self._find_node_failure()
            or self._find_permanent_failure()
            or self._find_unready()
            or self._find_unavailable_image()
            or self._find_repeated_crashes()
            or self._find_memory_stop()
        )

    def _find_restore_wait(self) -> ClusterProblem | None:
        namespace, name = self._record.namespace, self._record.name
        mounts = [*(mount for mount in self._record.spec.volumes if mount.persistent), IMAGE_MOUNT]
        names = [build_volume_name(name, mount, slot.number) for slot in self._unready for mount in mounts]
        if not (reason := describe_restore_wait(self._view, namespace, names)):
            return None
        action = build_action("volume list", namespace)
        fix = f"Run {action} to see the state of the restore."
        tasks = [task for slot in self._unready for task in _tasks_in(slot)]
        volumes = filter(None, (find_volume(self._view, namespace, name) for name in names))
        restores = filter(None, (find_restore(stored.record) for stored in volumes))
        code = IN_PROGRESS if any(restore.node_id and not restore.message for restore in restores) else ""
        return self._report(
            "workload-waiting",
            f"{self._name} cannot start a task: {reason}",
            fix,
            0,
            tasks=tasks,
            actions=[action],
            reason=code,
        )

    def _find_volume_wait(self) -> ClusterProblem | None:
        stopped = [slot for slot in self._unready if slot.outcome.done is None and not _is_started(slot)]
        volumes = {volume.name: volume for slot in stopped for volume in self._list_volumes(slot)}
        unavailable = [v for v in volumes.values() if self._is_lost(v) or self._list_causes([v.node_id])]
        if not unavailable:
            return None
        node_id, is_lost = unavailable[0].node_id, self._is_lost(unavailable[0])
        names = sorted(volume.name for volume in unavailable if volume.node_id == node_id)
        noun = f"volume{'s' * (len(names) > 1)} {join_names(names)}"
        causes = [] if is_lost else self._list_causes([node_id])
        argument = qualified(self._record.namespace, names[0])
        release = f"run `cloudless volume release {argument}` to start with an empty volume"
        failover = suggest_failover(self._view, self._record.namespace, names[0])
        restore = failover or suggest_restore(self._view, self._record.namespace, names[0])
        commands = ["volume failover" if failover else "backup restore"] if restore else []
        if is_lost:
            commands.insert(0, "volume adopt")
            message = f"{self._name} is waiting for its {noun}, whose disk on {node_id} is no longer in the cluster"
            without_backup = (
                f"To restore an archive, scale {self._name} to 0, and run `cloudless volume delete {argument}` and "
                f"`cloudless volume import {argument} --file ARCHIVE`. Otherwise, {release}."
            )
            fix = (
                f"If the old disk still works, add its host under a new name and run `cloudless volume adopt "
                f"{argument}`. {f'Otherwise, {restore}.' if restore else without_backup}"
            )
        else:
            message = f"{self._name} is waiting for {node_id}, which holds its {noun}"
            is_offline = causes[0].kind == "node-offline"
            restore = restore or f"{release}, because the cluster has no backup of it"
            condition = "you cannot wait and can lose the latest writes" if failover else "its disk is permanently lost"
            fix = f"Bring node {node_id} back. If {condition}, {restore}." if is_offline else ""
        pending = describe_pending_failover(self._view, self._record.namespace, names[0])
        pending = pending or describe_runtime_move(self._view, self._record.namespace, names[0])
        return self._report(
            "workload-waiting",
            message,
            pending or fix or _refer_to(causes),
            min((cause.since_ms for cause in causes), default=0),
            causes=causes,
            actions=[
                build_action(command, self._record.namespace, names[0]) for command in commands if fix and not pending
            ],
            nodes=[volume.node_id for volume in unavailable],
            volumes=[f"{volume.namespace}/{volume.name}" for volume in unavailable],
            tasks=[occupant.task for slot in stopped for occupant in slot.occupants],
        )

    def _find_blocked_start(self) -> ClusterProblem | None:
        """Report a replica that cannot start because of its volumes, although no node has failed."""
        if not self._unready:
            return None
        kind, plan = "workload-waiting", self._plan
        if plan is not None and plan.volume_conflict:
            reason = plan.volume_conflict
            action = build_action("volume list", self._record.namespace, arguments="-o wide")
            fix = (
                f"Run {action} to see where the data is stored. {self._name} starts as soon as "
                "you resolve the conflict, so scale it to 0 first if you want to import data."
            )
        elif plan is not None and plan.unplaced_claims:
            kind, reason = "workload-unplaced", plan.unplaced_claims
            action = build_action("node list")
            fix = f"Run {action} to see the state and the free resources of the suitable nodes."
        elif reason := find_second_server(self._view, self._workload, self._inventory):
            reason, fix = reason.removeprefix(NOT_STARTED), "Scale down or delete the extra database server."
            action = self._explain
        else:
            return None
        tasks = [task for slot in self._unready for task in _tasks_in(slot)]
        return self._report(kind, f"{self._name} cannot start a task: {reason}", fix, 0, tasks=tasks, actions=[action])

    def _find_deleted_image(self) -> ClusterProblem | None:
        tasks = [
            task for slot in self._unready if not _is_started(slot) for task in (*_tasks_in(slot), *slot.ended[-1:])
        ]
        tasks = [
            task for task in tasks if task.observed and ReasonCode.DIGEST_MISSING.matches(task.observed.reason_code)
        ]
        digest = self._record.spec.registry_digest
        if not (tasks := [task for task in tasks if digest and task.desired.spec.registry_digest == digest]):
            return None
        return self._report(
            "workload-image-deleted",
            f"{self._name} cannot start a task, because the registry has deleted {build_reference(self._record.spec)}",
            f"Push that version to the registry again, or replace it. {suggest_image_update(self._record)}",
            self._find_down_since_ms(task.desired.slot for task in tasks),
            actions=[build_update_action(self._record)],
            tasks=tasks,
        )

    def _find_crash_loop(self) -> ClusterProblem | None:
        """Report a task that its agent keeps restarting, or a slot whose tasks the leader keeps replacing."""
        active = [o.task for slot in self._slots for o in slot.occupants if not o.unknown]
        crashing = [task for task in active if is_crash_looping(task, self._now_ms)]
        starts_ms = [history.loop_since_ms for task in crashing if (history := find_history(task))]
        count = sum(task.crashes for task in crashing if find_history(task))
        for slot in self._unready:
            exits = slot.outcome.consecutive_exits
            if slot.outcome.last is not None and exits >= RESTARTS_MIN and self._is_still_failing(slot):
                crashing.append(slot.outcome.last)
                starts_ms.append(get_last_change_ms(slot.ended[-exits]))
        if not crashing:
            return None
        if series := self._crash_series:
            count, starts_ms = series.count, [series.first_at_ms]
        reason, cause = describe_crash(crashing[0])
        serving = (o.task for slot in self._slots for o in slot.occupants if o.available_in_s is not None)
        crashing_ids = {task.id for task in crashing}
        summary, actions = "keeps failing", [self._logs, self._explain]
        remedy = suggest_remedy(self._view, crashing[0], reason)
        fix = f"{remedy}Run {self._explain} to see the output of the last failure."
        if reason == FailureReason.START_FAILED:
            summary, actions = "cannot start a task", [self._explain]
            fix = f"Fix the cause, or deploy a corrected version. Run {self._explain} to see the whole error."
        return self._report(
            "workload-crash-looping",
            f"{self._name} {summary}: {cause}" + (f" ({count} failures)" if count else ""),
            fix,
            min(starts_ms, default=0),
            tasks=crashing,
            reason=reason,
            actions=actions,
            severity=CRITICAL if all(task.id in crashing_ids for task in serving) else ERROR,
        )

    def _is_still_failing(self, slot: Slot) -> bool:
        """Return whether a slot's earlier exits are the reason why it is not ready.

        They are not if a later task has served or run stably, or if the node has stopped the task for lack of contact.
        """
        if slot.outcome.last is not None and slot.outcome.last.state is TaskState.STOPPED:
            return False
        reports = [o.task.observed for o in slot.occupants if o.task.observed and not o.outdated]
        starts_ms = [report.started_at_ms for report in reports if report.state is TaskState.RUNNING]
        is_stable = any(self._now_ms - start_ms >= STABLE_MS for start_ms in starts_ms)
        return not (is_stable or any(report.down_since_ms for report in reports))

    def _find_repeated_crashes(self) -> ClusterProblem | None:
        """The severity does not change during a restart. `_find_unready` reports a restart that takes too long."""
        if all(slot.outcome.done is not None for slot in self._slots) or (series := self._crash_series) is None:
            return None
        reason, cause = describe_crash(series.tasks[0])
        verb = "failed" if reason == FailureReason.START_FAILED else "crashed"
        period = format_duration((series.last_at_ms - series.first_at_ms) / 1000)
        return self._report(
            "workload-restarting",
            f"{self._name} has {verb} {series.count} times in {period}: {cause}",
            f"{suggest_remedy(self._view, series.tasks[0], reason)}Run {self._explain} for details. If you have "
            f"fixed the cause without a deployment, run {self._restart} to reset the count.",
            series.first_at_ms,
            tasks=series.tasks,
            reason=reason,
            actions=[self._logs, self._explain, self._restart],
            severity=ERROR,
        )

    def _find_memory_stop(self) -> ClusterProblem | None:
        """One stop is enough, because it has endangered every workload on the node."""
        active = (occupant.task for slot in self._slots for occupant in slot.occupants if not occupant.outdated)
        stops = [(task, history) for task in active if (history := find_memory_stop(self._view, task))]
        if not stops:
            return None
        task, history = max(stops, key=lambda stop: stop[1].last_at_ms)
        if (age_ms := self._now_ms - history.last_at_ms) >= MEMORY_STOP_WARNING_MS:
            return None
        is_past = age_ms >= RECOVERY_MIN_MS
        return self._report(
            PAST_MEMORY_SHORTAGE if is_past else "workload-out-of-memory",
            f"{self._name} was restarted: {history.message}",
            f"{suggest_remedy(self._view, task, history.reason)}If you have fixed the cause without a deployment, run "
            f"{self._restart} to end this problem.",
            history.last_at_ms,
            tasks=[task],
            reason=history.reason,
            actions=[self._logs, self._explain, self._restart],
            severity=WARNING if is_past else ERROR,
        )

    def _find_unplaced(self) -> ClusterProblem | None:
        planned = self._plan.unplaced if self._plan is not None else ()
        unplaced = [(slot, why) for slot, why in planned if not self._awaits_volume_move(self._inventory.slot(slot))]
        if not unplaced:
            return None
        slots, diagnosis = [slot for slot, _ in unplaced], unplaced[0][1]
        tasks = [occupant.task for slot in slots for occupant in self._inventory.slot(slot).occupants]
        all_nodes_fail = _NODE_FAILURE_CODES.issuperset(diagnosis.codes)
        causes = self._list_causes(self._blockers if all_nodes_fail else (task.desired.node_id for task in tasks))
        count = "1 task has" if len(slots) == 1 else f"{len(slots)} tasks have"
        fix = f"Run {self._explain} to see what each node lacks."
        return self._report(
            "workload-unplaced",
            f"{self._name}: {count} not been scheduled, because {diagnosis.text}",
            f"{_refer_to(causes)} {fix}".strip(),
            min((cause.since_ms for cause in causes), default=self._find_down_since_ms(slots)),
            actions=[self._explain],
            causes=causes,
            tasks=tasks,
        )

    def _awaits_volume_move(self, slot: Slot) -> bool:
        """A replica keeps serving while protected volumes leave its node. A stuck move is a problem of its own."""
        nodes = (task.desired.node_id for task in _tasks_in(slot))
        return self._is_ready(slot) and any(is_handing_over(self._view, node_id) for node_id in nodes)

    def _find_node_failure(self) -> ClusterProblem | None:
        """Report replicas that are stuck on a failing node, or whose replacements are not ready yet."""
        tasks = [task for slot in self._unready if not _is_started(slot) for task in _tasks_in(slot)]
        recovering = {slot.number for slot in self._unready if not any(map(has_lost_readiness, _tasks_in(slot)))}
        tasks += [o.task for o in self._inventory.stopping if o.task.desired.slot in recovering and not o.outdated]
        tasks = [task for task in tasks if self._list_causes([task.desired.node_id])]
        causes = self._list_causes(task.desired.node_id for task in tasks)
        if not causes:
            return None
        nodes = sorted({cause.subject for cause in causes})
        return self._report(
            "workload-degraded",
            f"{self._describe_readiness()} because of the problem on {join_names(nodes)}",
            f"{_refer_to(causes)} To see whether the replicas are being replaced, run {self._explain}.",
            min(cause.since_ms for cause in causes),
            actions=[self._logs, self._explain],
            causes=causes,
            tasks=tasks,
        )

    def _find_permanent_failure(self) -> ClusterProblem | None:
        failed = [slot.outcome.done for slot in self._unready if slot.outcome.done is not None]
        if not failed:
            return None
        reason, cause = describe_final_exit(failed[0])
        verb = "exited" if failed[0].state is TaskState.COMPLETED else "failed"
        return self._report(
            "workload-failed",
            f"{self._name} has {verb} and will not be restarted: {cause}",
            f"{suggest_remedy(self._view, failed[0], reason)}Run {self._explain} to see the last output. Then deploy "
            f"a corrected version, run {self._restart} to start it again, or delete it.",
            min(map(get_last_change_ms, failed)),
            tasks=failed,
            reason=reason,
            actions=[self._logs, self._explain, self._restart],
        )

    def _find_unready(self) -> ClusterProblem | None:
        view, record = self._view, self._record
        step = find_current_step(read_history(view, record), record) if needs_pre_deploy(view, record) else None
        if step is not None and not any(slot.occupants for slot in self._unready):
            return None  # The steps have their own timeouts and their own kind of problem.
        downtimes = (self._evaluate_downtime(slot.number) for slot in self._unready)
        if not (due := [downtime for downtime in downtimes if downtime.due_ms <= self._now_ms]):
            return None
        shown = next((downtime for downtime in due if downtime.message), due[0])
        is_brief = all(self._now_ms - downtime.since_ms < OUTAGE_GRACE_MS for downtime in due)
        if is_brief and self._crash_series is not None:
            return None  # A failed liveness probe is part of the next restart.
        return self._report(
            "workload-degraded",
            ": ".join(filter(None, (self._describe_readiness(), shown.message))),
            f"Run {self._explain} to see why.",
            min(downtime.since_ms for downtime in due),
            tasks=[task for slot in self._unready for task in _tasks_in(slot)],
            reason=shown.reason,
            actions=[self._logs, self._explain],
        )

    def _find_unavailable_image(self) -> ClusterProblem | None:
        if not (blocking := list_blocking_occupants(self._view, self._inventory)):
            return None
        is_running = any(occupant.running and not occupant.unknown for occupant in blocking)
        state = "still runs its old version" if is_running else "cannot be updated"
        undo = build_rollback_action(self._record)
        return self._report(
            "workload-image-unavailable",
            f"{self._name} {state}, because the new image cannot be fetched {describe_prefetch_failure(blocking[0])}",
            "Check the image name and the registry. For a private registry, run `cloudless registry login -n "
            f"{self._record.namespace}`. For a local image, run `cloudless image push -n {self._record.namespace} "
            f"IMAGE` and then deploy again. To cancel the update, run {undo}.",
            self._record.updated_at_ms,
            actions=[undo],
            tasks=[occupant.task for occupant in blocking],
        )

    def _report(
        self,
        kind: str,
        message: str,
        fix: str,
        since_ms: int,
        *,
        tasks: Sequence[Task],
        causes: Sequence[ClusterProblem] = (),
        nodes: Sequence[str] = (),
        volumes: Sequence[str] = (),
        reason: str = "",
        actions: Sequence[ProblemAction] = (),
        severity: str = "",
    ) -> ClusterProblem:
        return build_problem(
            kind,
            self._name,
            message,
            fix,
            severity=severity or (CRITICAL if self._is_outage else ERROR),
            reason=str(reason),
            actions=actions,
            since_ms=since_ms and max(since_ms, self._record.created_at_ms),
            causes=[cause.id for cause in causes],
            workloads=[self._name],
            tasks=[task.id for task in tasks],
            nodes=[*nodes, *(task.desired.node_id for task in tasks)],
            volumes=volumes,
        )

    @cached_property
    def _is_outage(self) -> bool:
        """Whether no task accepts connections. A container can do so even while Docker is down."""
        serving = (occupant.task for slot in self._slots for occupant in slot.occupants if _is_serving(occupant))
        serves = not all(map(self._has_failed_volume, serving))
        return bool(self._desired) and not self._ready and not serves

    def _has_failed_volume(self, task: Task) -> bool:
        """A database that cannot write often keeps passing its health check."""
        node = self._view.nodes.get(task.desired.node_id)
        return bool(node and task.desired.volume_ids and any(c.kind == DISK_FAILED for c in node.conditions))

    @cached_property
    def _tasks_by_slot(self) -> dict[int, list[Task]]:
        """The stored tasks of each replica, oldest first."""
        tasks = tasks_of(self._view, self._record.namespace, self._record.name)
        by_slot: dict[int, list[Task]] = {}
        for task in sorted(tasks, key=lambda task: task.desired_create_revision):
            if task.desired.workload_uid == self._record.uid and not task.desired.run:
                by_slot.setdefault(task.desired.slot, []).append(task)
        return by_slot

    @cached_property
    def _crash_series(self) -> CrashSeries | None:
        tasks = (task for tasks in self._tasks_by_slot.values() for task in tasks)
        generation = self._record.task_generation
        return find_repeated_crashes(
            self._view, [t for t in tasks if t.active or t.desired.task_generation == generation], self._now_ms
        )

    def _is_ready(self, slot: Slot) -> bool:
        if (done := slot.outcome.done) is not None and not slot.has_failed_update:
            return done.state is TaskState.COMPLETED and not is_exited_server(self._view, self._record, done)
        return any(_is_serving(occupant) and not occupant.unknown for occupant in slot.occupants)

    def _evaluate_downtime(self, slot: int) -> Downtime:
        downtime = evaluate_downtime(self._record, self._tasks_by_slot.get(slot, []), is_outage=self._is_outage)
        plan = self._plan
        if plan is None or not plan.waiting:
            return downtime
        if self._inventory.slot(slot).occupants or not (plan.awaited or plan.is_sidecar):
            return replace(downtime, message=downtime.message or plan.waiting[0])
        is_stuck = self._is_outage and is_dependency_stuck(self._view, self._record, plan.awaited, self._now_ms)
        due_ms = downtime.since_ms + OUTAGE_GRACE_MS if is_stuck else downtime.due_ms
        return Downtime(downtime.since_ms, due_ms, FailureReason.DEPENDENCY, plan.waiting[0])

    def _describe_readiness(self) -> str:
        return f"{self._name} has {self._ready} of {self._desired} replicas ready"

    def _list_causes(self, node_ids: Iterable[str]) -> list[ClusterProblem]:
        """Return the problems that block this workload on the given nodes. Process tasks do not need Docker."""
        needs_runtime = self._record.spec.executor is ExecutorKind.DOCKER
        problems = (problem for node_id in sorted(set(node_ids)) for problem in self._blockers.get(node_id, ()))
        return [problem for problem in problems if needs_runtime or problem.kind not in RUNTIME_FAILURES]

    def _list_volumes(self, slot: Slot) -> list[VolumeRecord]:
        """Return the volumes that bind a slot to a node.

        A disposable image volume does so only while its node is reachable and still has the disk.
        """
        namespace, name = self._record.namespace, self._record.name
        names = [build_volume_name(name, mount, slot.number) for mount in self._record.spec.volumes if mount.persistent]
        records = [stored.record for volume in names if (stored := find_volume(self._view, namespace, volume))]
        image_volume = find_volume(self._view, namespace, build_image_volume_name(name, slot.number))
        if image_volume is not None:
            record = image_volume.record
            is_reachable = not self._is_lost(record) and self._view.nodes[record.node_id].reachable
            records += [record] if is_reachable or has_lasting_data(self._view, self._record, slot.number) else []
        return [record for record in records if record.node_id]

    def _is_lost(self, volume: VolumeRecord) -> bool:
        node = self._view.nodes.get(volume.node_id)
        return node is None or node.info is None or node.info.agent_id != volume.agent_id

    def _find_down_since_ms(self, slots: Iterable[int]) -> int:
        """Return since when the replicas are down, or 0 if they still serve."""
        down = (slot for slot in slots if not self._is_ready(self._inventory.slot(slot)))
        return min((self._evaluate_downtime(slot).since_ms for slot in down), default=0)


def _refer_to(causes: Sequence[ClusterProblem]) -> str:
    return f"Fix the problem on {join_names(sorted({cause.subject for cause in causes}))}." if causes else ""


def _is_started(slot: Slot) -> bool:
    return any(occupant.running and not occupant.unknown for occupant in slot.occupants)


def _is_serving(occupant: Occupant) -> bool:
    return occupant.available_in_s is not None and not is_paused(occupant.task)


def _tasks_in(slot: Slot) -> list[Task]:
    return [occupant.task for occupant in slot.occupants]
