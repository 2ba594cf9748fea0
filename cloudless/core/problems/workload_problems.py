"""Derive the problem of one workload. A workload has at most one problem, which names the most specific cause.

Normal delays are not problems. A replica that is starting, or waiting for a dependency, is reported only after
`STARTUP_GRACE_MS`.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from cloudless.core.cluster_problem import CRITICAL, ERROR, ClusterProblem
from cloudless.core.model import ExecutorKind, TaskState, VolumeRecord, WorkloadMode
from cloudless.core.model.node_condition import RUNTIME_FAILURES
from cloudless.core.orchestration.per_node_planner import count_desired_tasks
from cloudless.core.orchestration.prefetch.prefetch_status import describe_prefetch_failure, list_blocking_occupants
from cloudless.core.orchestration.restart_backoff import describe_exit
from cloudless.core.orchestration.runs.status import find_current_step, needs_pre_deploy, read_history
from cloudless.core.orchestration.slot_selection import choose_slots, vacant_slots
from cloudless.core.orchestration.task_inventory import Slot, build_task_inventory, tasks_of
from cloudless.core.orchestration.task_statistics import RESTARTS_MIN, is_crash_looping
from cloudless.core.orchestration.unhealthy_replicas import STARTUP_GRACE_MS
from cloudless.core.orchestration.volumes.database_conflicts import find_second_server
from cloudless.core.orchestration.volumes.image_volumes import has_database
from cloudless.core.orchestration.workload_planner import WorkloadPlan
from cloudless.core.problems.catalog import OBJECTS_MAX, build_problem, join_names
from cloudless.core.problems.image_problems import suggest_image_update
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.state.cluster_view import Task, View, Workload
from cloudless.core.state.releases import is_compose_service
from cloudless.core.tasks.registry_digests import build_reference
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volume_backups.restore_advice import suggest_restore
from cloudless.core.volumes.image_volumes import IMAGE_MOUNT, build_image_volume_name
from cloudless.core.volumes.names import build_volume_name
from cloudless.core.volumes.restore_state import describe_restore_wait
from cloudless.core.volumes.standby_state import describe_pending_failover, suggest_failover
from cloudless.core.volumes.volume_lookup import find_volume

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
        self._argument = qualified(record.namespace, record.name)
        self._inventory = inventory = build_task_inventory(view, workload, now_ms, {})
        self._desired = count_desired_tasks(view, record)
        if record.spec.mode is WorkloadMode.PER_NODE:
            self._slots = [slot for _, slot in sorted(inventory.slots.items()) if slot.occupants or slot.ended]
        else:
            kept = choose_slots(inventory, self._desired)[0]
            self._slots = [*kept, *vacant_slots(inventory, kept, self._desired)]
        unready = [slot for slot in self._slots if not _is_ready(slot)]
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
        )

    def _find_restore_wait(self) -> ClusterProblem | None:
        namespace, name = self._record.namespace, self._record.name
        mounts = [*(mount for mount in self._record.spec.volumes if mount.persistent), IMAGE_MOUNT]
        names = (build_volume_name(name, mount, slot.number) for slot in self._unready for mount in mounts)
        if not (reason := describe_restore_wait(self._view, namespace, names)):
            return None
        fix = "Run `cloudless volume list` to see the state of the restore."
        tasks = [task for slot in self._unready for task in _tasks_in(slot)]
        return self._report("workload-waiting", f"{self._name} cannot start a task: {reason}", fix, 0, tasks=tasks)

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
        if is_lost:
            message = f"{self._name} is waiting for its {noun}, whose disk on {node_id} is no longer in the cluster"
            without_backup = (
                f"To restore an archive, scale the workload to 0, and run `cloudless volume delete {argument}` and "
                f"`cloudless volume import {argument} --file ARCHIVE`. Otherwise, {release}."
            )
            fix = (
                f"If the old disk still works, add its host under a new name and run `cloudless volume adopt "
                f"{argument}`. {f'Otherwise, {restore}.' if restore else without_backup}"
            )
        else:
            message = f"{self._name} is waiting for {node_id}, which holds its {noun}"
            is_offline = causes[0].kind == "node-offline"
            restore = restore or f"{release}, and restore the data from a backup"
            condition = "you cannot wait and can lose the latest writes" if failover else "its disk is permanently lost"
            fix = f"Bring node {node_id} back. If {condition}, {restore}." if is_offline else ""
        return self._report(
            "workload-waiting",
            message,
            describe_pending_failover(self._view, self._record.namespace, names[0]) or fix or _refer_to(causes),
            min((cause.since_ms for cause in causes), default=0),
            causes=causes,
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
            fix = (
                "Run `cloudless volume list -o wide` to see where the data is stored. The workload starts as soon as "
                "you resolve the conflict, so scale it to 0 first if you want to import data."
            )
        elif plan is not None and plan.unplaced_claims:
            kind, reason = "workload-unplaced", plan.unplaced_claims
            fix = "Run `cloudless node list` to see the state and the free resources of the suitable nodes."
        elif reason := find_second_server(self._view, self._workload, self._inventory):
            reason, fix = reason.removeprefix("not started: "), "Scale down or delete the extra database server."
        else:
            return None
        tasks = [task for slot in self._unready for task in _tasks_in(slot)]
        return self._report(kind, f"{self._name} cannot start a task: {reason}", fix, 0, tasks=tasks)

    def _find_deleted_image(self) -> ClusterProblem | None:
        tasks = [
            task for slot in self._unready if not _is_started(slot) for task in (*_tasks_in(slot), *slot.ended[-1:])
        ]
        tasks = [task for task in tasks if task.observed and ReasonCode.DIGEST_MISSING.matches(task.observed.message)]
        digest = self._record.spec.registry_digest
        if not (tasks := [task for task in tasks if digest and task.desired.spec.registry_digest == digest]):
            return None
        return self._report(
            "workload-image-deleted",
            f"{self._name} cannot start a task, because the registry has deleted {build_reference(self._record.spec)}",
            f"Push that version to the registry again, or replace it. {suggest_image_update(self._record)}",
            min(map(_last_change_ms, tasks)),
            tasks=tasks,
        )

    def _find_crash_loop(self) -> ClusterProblem | None:
        """Report a task that its agent keeps restarting, or a slot whose tasks the leader keeps replacing."""
        active = [o.task for slot in self._slots for o in slot.occupants if not o.unknown]
        crashing = [task for task in active if is_crash_looping(task, self._now_ms)]
        # The start of the loop is recorded only for a task that has never been stable.
        starts_ms = [t.desired.created_at_ms for t in crashing if t.observed and t.observed.restarts == t.crashes]
        for slot in self._unready:
            if slot.outcome.last is not None and slot.outcome.consecutive_exits >= RESTARTS_MIN:
                crashing.append(slot.outcome.last)
                starts_ms.append(slot.ended[-slot.outcome.consecutive_exits].desired.created_at_ms)
        if not crashing:
            return None
        return self._report(
            "workload-crash-looping",
            f"{self._name} keeps failing: {describe_exit(crashing[0])}",
            f"Run `cloudless workload explain {self._argument}` to see the last output of the failing task.",
            min(starts_ms, default=0),
            tasks=crashing,
        )

    def _find_unplaced(self) -> ClusterProblem | None:
        if self._plan is None or not self._plan.unplaced:
            return None
        slots, diagnosis = [slot for slot, _ in self._plan.unplaced], self._plan.unplaced[0][1]
        tasks = [occupant.task for slot in slots for occupant in self._inventory.slot(slot).occupants]
        all_nodes_fail = _NODE_FAILURE_CODES.issuperset(diagnosis.codes)
        causes = self._list_causes(self._blockers if all_nodes_fail else (task.desired.node_id for task in tasks))
        count = "1 task has" if len(slots) == 1 else f"{len(slots)} tasks have"
        fix = f"Run `cloudless workload explain {self._argument}` to see what each node lacks."
        return self._report(
            "workload-unplaced",
            f"{self._name}: {count} not been scheduled, because {diagnosis.text}",
            f"{_refer_to(causes)} {fix}".strip(),
            min((cause.since_ms for cause in causes), default=self._find_last_change_ms(slots)),
            causes=causes,
            tasks=tasks,
        )

    def _find_node_failure(self) -> ClusterProblem | None:
        """Report replicas that are stuck on a failing node, or whose replacements are not ready yet."""
        tasks = [task for slot in self._unready if not _is_started(slot) for task in _tasks_in(slot)]
        recovering = {slot.number for slot in self._unready if not any(map(_has_lost_readiness, _tasks_in(slot)))}
        tasks += [o.task for o in self._inventory.stopping if o.task.desired.slot in recovering and not o.outdated]
        tasks = [task for task in tasks if self._list_causes([task.desired.node_id])]
        causes = self._list_causes(task.desired.node_id for task in tasks)
        if not causes:
            return None
        nodes = sorted({cause.subject for cause in causes})
        return self._report(
            "workload-degraded",
            f"{self._describe_readiness()} because of the problem on {join_names(nodes)}",
            f"{_refer_to(causes)} To see whether the tasks are being replaced, run `cloudless workload explain "
            f"{self._argument}`.",
            min(cause.since_ms for cause in causes),
            causes=causes,
            tasks=tasks,
        )

    def _find_permanent_failure(self) -> ClusterProblem | None:
        failed = [slot.outcome.done for slot in self._unready if slot.outcome.done is not None]
        if not failed:
            return None
        return self._report(
            "workload-failed",
            f"{self._name} has failed and will not be restarted: {describe_exit(failed[0])}",
            f"Run `cloudless workload explain {self._argument}` to see the last output. Then deploy a corrected "
            "version, or delete the workload.",
            min(map(_last_change_ms, failed)),
            tasks=failed,
        )

    def _find_unready(self) -> ClusterProblem | None:
        view, record = self._view, self._record
        step = find_current_step(read_history(view, record), record) if needs_pre_deploy(view, record) else None
        if step is not None and not any(slot.occupants for slot in self._unready):
            return None  # The steps have their own timeouts and their own kind of problem.
        tasks = [task for slot in self._unready for task in _tasks_in(slot)]
        changes_ms = [task.observed.ready_since_ms for task in tasks if task.observed and _has_lost_readiness(task)]
        starts_ms = [max(map(_last_change_ms, _tasks_in(slot))) for slot in self._unready if slot.occupants]
        if vacant := [slot.number for slot in self._unready if not slot.occupants]:
            starts_ms.append(self._find_last_change_ms(vacant))
        changes_ms += [start_ms for start_ms in starts_ms if self._now_ms - start_ms > STARTUP_GRACE_MS]
        if not changes_ms:
            return None
        reasons = [task.observed.message for task in tasks if task.observed and task.observed.message]
        reasons += self._plan.waiting if self._plan is not None else ()
        return self._report(
            "workload-degraded",
            ": ".join((self._describe_readiness(), *reasons[:1])),
            f"Run `cloudless workload explain {self._argument}` to see why.",
            min(changes_ms),
            tasks=tasks,
        )

    def _find_unavailable_image(self) -> ClusterProblem | None:
        if not (blocking := list_blocking_occupants(self._view, self._inventory)):
            return None
        is_running = any(occupant.running and not occupant.unknown for occupant in blocking)
        state = "still runs its old version" if is_running else "cannot be updated"
        undo = f"workload rollout undo {self._argument}"
        if is_compose_service(self._record):
            undo = f"compose rollback -p {self._record.namespace}"
        return self._report(
            "workload-image-unavailable",
            f"{self._name} {state}, because the new image cannot be fetched {describe_prefetch_failure(blocking[0])}",
            "Check the image name and the registry. For a private registry, run `cloudless registry login -n "
            f"{self._record.namespace}`. For a local image, run `cloudless image push -n {self._record.namespace} "
            "IMAGE` and then deploy again. To cancel the update, run "
            f"`cloudless {undo}`.",
            self._record.updated_at_ms,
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
    ) -> ClusterProblem:
        return build_problem(
            kind,
            self._name,
            message,
            fix,
            severity=CRITICAL if self._desired and not self._ready and not self._still_serves() else ERROR,
            since_ms=since_ms and max(since_ms, self._record.created_at_ms),
            causes=[cause.id for cause in causes],
            workloads=[self._name],
            tasks=[task.id for task in tasks],
            nodes=[*nodes, *(task.desired.node_id for task in tasks)],
            volumes=volumes,
        )

    def _still_serves(self) -> bool:
        """Return whether a task accepts connections. A container can do so even while Docker is down."""
        return any(occupant.available_in_s is not None for slot in self._slots for occupant in slot.occupants)

    def _describe_readiness(self) -> str:
        return f"{self._name} has {self._ready} of {self._desired} replicas ready"

    def _list_causes(self, node_ids: Iterable[str]) -> list[ClusterProblem]:
        """Return the problems that block this workload on the given nodes. Process tasks do not need Docker."""
        needs_runtime = self._record.spec.executor is ExecutorKind.DOCKER
        problems = (problem for node_id in sorted(set(node_ids)) for problem in self._blockers.get(node_id, ()))
        return [problem for problem in problems if needs_runtime or problem.kind not in RUNTIME_FAILURES]

    def _list_volumes(self, slot: Slot) -> list[VolumeRecord]:
        """Return the volumes that bind a slot to a node.

        An image volume without a database does so only while its node is reachable and still has the disk.
        """
        namespace, name = self._record.namespace, self._record.name
        names = [build_volume_name(name, mount, slot.number) for mount in self._record.spec.volumes if mount.persistent]
        records = [stored.record for volume in names if (stored := find_volume(self._view, namespace, volume))]
        image_volume = find_volume(self._view, namespace, build_image_volume_name(name, slot.number))
        if image_volume is not None:
            record = image_volume.record
            is_reachable = not self._is_lost(record) and self._view.nodes[record.node_id].reachable
            records += [record] if is_reachable or has_database(self._view, namespace, name, slot.number) else []
        return [record for record in records if record.node_id]

    def _is_lost(self, volume: VolumeRecord) -> bool:
        node = self._view.nodes.get(volume.node_id)
        return node is None or node.info is None or node.info.agent_id != volume.agent_id

    def _find_last_change_ms(self, slots: Sequence[int]) -> int:
        """Return the time at which the workload, or a task in one of the given slots, last changed."""
        tasks, numbers = tasks_of(self._view, self._record.namespace, self._record.name), set(slots)
        return max([self._record.updated_at_ms, *(_last_change_ms(t) for t in tasks if t.desired.slot in numbers)])


def _refer_to(causes: Sequence[ClusterProblem]) -> str:
    return f"Fix the problem on {join_names(sorted({cause.subject for cause in causes}))}." if causes else ""


def _is_started(slot: Slot) -> bool:
    return any(occupant.running and not occupant.unknown for occupant in slot.occupants)


def _is_ready(slot: Slot) -> bool:
    if slot.outcome.done is not None and not slot.has_failed_update:
        return slot.outcome.done.state is TaskState.COMPLETED
    return any(occupant.available_in_s is not None and not occupant.unknown for occupant in slot.occupants)


def _tasks_in(slot: Slot) -> list[Task]:
    return [occupant.task for occupant in slot.occupants]


def _has_lost_readiness(task: Task) -> bool:
    observed = task.observed
    return (
        observed is not None and task.state is TaskState.RUNNING and not observed.ready and observed.ready_since_ms > 0
    )


def _last_change_ms(task: Task) -> int:
    reported_ms = (task.observed.started_at_ms, task.observed.finished_at_ms) if task.observed else ()
    return max(task.desired.created_at_ms, task.desired.stopped_at_ms, *reported_ms)
