"""Advance the runs of one workload: record results, queue the next pre-deploy step, and start one pending run.

A task is stopped only after the stored history shows that its run has ended, so the reason is never lost.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.model.run import OverlapPolicy, Run, RunHistory, RunState, RunTrigger
from cloudless.core.orchestration.revisions import find_revision
from cloudless.core.orchestration.rollout import is_paused
from cloudless.core.orchestration.rollout_limits import RolloutLimits, may_overlap
from cloudless.core.orchestration.runs import status
from cloudless.core.orchestration.runs.history import CONCURRENT_RUNS_MAX, append_run, store_history, update_run
from cloudless.core.orchestration.runs.results import START_TIMEOUT_S, evaluate_run, find_next_check_s
from cloudless.core.orchestration.runs.run_tasks import RUN_SLOT, ReplicaStopper, RunStarter, has_exclusive_data
from cloudless.core.orchestration.runs.run_template import get_timeout_s, has_idle_timeout
from cloudless.core.orchestration.start_order.conditions import UnmetDependency, check_dependencies
from cloudless.core.orchestration.task_inventory import TaskInventory
from cloudless.core.orchestration.task_transactions import DecisionStamp, stop_task
from cloudless.core.orchestration.volumes.image_volumes import has_database
from cloudless.core.orchestration.volumes.rollout_overlap import must_release_database
from cloudless.core.plan import Change
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.scheduling import Diagnosis, FreeCapacity
from cloudless.core.state.cluster_view import View, Workload
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

MESSAGE_LENGTH_MAX = 400


@dataclass(slots=True)
class RunPlan:
    """The planned changes for the runs of a workload.

    `holds_replicas` means that a run needs the workload's volumes, so no replica may be planned. `has_pending` means
    that a run is waiting to start.
    """

    changes: list[Change] = field(default_factory=list)
    deadlines: list[float] = field(default_factory=list)
    preemptions: int = 0
    holds_replicas: bool = False
    has_pending: bool = False
    waiting: list[Wait] = field(default_factory=list)
    unplaced: list[tuple[int, Diagnosis]] = field(default_factory=list)


class RunPlanner:
    """Builds one `RunPlan`. The inventory must not have been changed by the limits of a rollout yet."""

    def __init__(
        self, view: View, workload: Workload, inventory: TaskInventory, stamp: DecisionStamp, capacity: FreeCapacity
    ) -> None:
        self._view = view
        self._workload = workload
        self._record = record = workload.record
        self._inventory = inventory
        self._stamp = stamp
        self._capacity = capacity
        self._history = status.read_history(view, record)
        self._live = status.list_live_run_tasks(view, record)
        self._replicas = [occupant for slot in inventory.slots.values() for occupant in slot.occupants]
        self._is_exclusive = has_exclusive_data(view, record)
        self._plan = RunPlan()

    def plan(self, awaited: Sequence[UnmetDependency]) -> RunPlan:
        """`awaited` lists the dependencies that delay the workload's rollout."""
        stored = self._history
        self._stop_ended_runs()
        self._evaluate_runs()
        self._advance_pre_deploy(may_start=not awaited and not is_paused(self._record))
        self._guard_volumes()
        pending = next((run for run in self._history.runs if run.state is RunState.PENDING), None)
        start = self._start(pending) if pending is not None else None
        if self._history != stored:
            change = start or _describe_update(stored, self._history)
            self._plan.changes.append(store_history(self._view, self._workload, self._history, change))
        checks_s = (find_next_check_s(run, self._stamp) for run in self._history.runs)
        self._plan.deadlines += [check_s for check_s in checks_s if check_s is not None]
        self._plan.deadlines += [o.drain_deadline_in_s for o in self._inventory.runs if o.drain_deadline_in_s]
        self._plan.has_pending = pending is not None
        return self._plan

    def restrict(self, limits: RolloutLimits) -> RolloutLimits:
        """Prevent replicas of any template whose pre-deploy steps have not succeeded."""
        fallback = find_revision(self._view, self._record, limits.fallback)
        if fallback and fallback.spec.pre_deploy and fallback.generation not in self._history.prepared_generations:
            limits = replace(limits, fallback=0)
        return (
            replace(limits, awaits_dependencies=True) if status.needs_pre_deploy(self._view, self._record) else limits
        )

    def _stop_ended_runs(self) -> None:
        runs = {run.task_id: run for run in self._history.runs}
        for task in (occupant.task for occupant in self._inventory.runs if occupant.task.wanted):
            run = runs.get(task.id)
            if run is None or not run.active:
                self._capacity.mark_stopping(task)
                self._plan.changes.append(stop_task(task, self._stamp, run.message if run else "its run has ended"))

    def _evaluate_runs(self) -> None:
        occupants = {occupant.task.id: occupant for occupant in self._inventory.runs}
        runs = (
            evaluate_run(self._view, self._record, run, occupants.get(run.task_id), self._stamp)
            for run in self._history.runs
        )
        self._history = replace(self._history, runs=tuple(runs))

    def _advance_pre_deploy(self, *, may_start: bool) -> None:
        record = self._record
        if not record.spec.pre_deploy:
            return
        current = status.find_current_step(self._history, record)
        done = current.step if current is not None and current.state is RunState.SUCCEEDED else 0
        if done >= len(record.spec.pre_deploy) or status.is_prepared(self._view, record):
            retained = set(self._history.prepared_generations).intersection(record.history)
            prepared = tuple(sorted(retained | {record.task_generation}))
            self._history = replace(self._history, prepared_generations=prepared)
        elif status.needs_pre_deploy(self._view, record) and (done or (current is None and may_start)):
            step = Run(
                trigger=RunTrigger.PRE_DEPLOY,
                step=done + 1,
                rollout=record.rollout_generation,
                created_at_ms=self._stamp.now_ms,
                timeout_s=START_TIMEOUT_S,
            )
            self._history = append_run(self._history, step)

    def _guard_volumes(self) -> None:
        """Keep replicas away from the volumes of a started run, and resolve an overlap that the agent has blocked."""
        if not self._is_exclusive:
            return
        current = status.find_current_step(self._history, self._record)
        steps = [o for o in self._inventory.runs if current and current.active and o.task.id == current.task_id]
        if steps and self._replicas and must_release_database(self._view, [*steps, *self._replicas]):
            self._stop_replicas()
        # Until the success is stored, the rollout would fill the empty slots with the old template.
        is_finishing = self._record.task_generation in self._history.prepared_generations and status.needs_pre_deploy(
            self._view, self._record
        )
        if is_finishing or (not self._replicas and any(not o.lost or o.task.wanted for o in self._inventory.runs)):
            self._plan.holds_replicas = True

    def _start(self, run: Run) -> Change | None:
        """Return the change that creates the run's task. If the run must wait, record the reason instead."""
        overlapped_id = self._find_overlapped_task_id(run)
        reason = self._await_conditions(run) or self._await_earlier_runs(run)
        reason = reason or (NO_WAIT if overlapped_id else self._await_replicas(run))
        starter = RunStarter(self._view, self._workload, self._inventory, self._stamp, self._capacity, run=run)
        started = None if reason else starter.plan_start(overlapped_id)
        self._plan.changes += starter.changes
        self._plan.deadlines += starter.deadlines
        self._plan.preemptions = starter.preemptions
        if started is None:
            self._plan.waiting += [reason] if reason else starter.waiting
            self._plan.unplaced += starter.unplaced
            message = (reason or starter.describe_wait())[:MESSAGE_LENGTH_MAX]
            self._history = update_run(self._history, replace(run, message=message))
            return None
        task, change = started
        running = replace(
            run,
            state=RunState.RUNNING,
            message="",
            rollout=self._record.rollout_generation,
            task_id=task.id,
            node_id=task.node_id,
            timeout_s=get_timeout_s(self._record.spec, run),
            has_idle_timeout=has_idle_timeout(self._record.spec, run),
            elapsed_ms=0,
            checkpoint_ms=self._stamp.now_ms,
            checkpoint_term=self._stamp.term,
        )
        self._history = update_run(self._history, running)
        self._plan.holds_replicas |= self._is_exclusive
        return change

    def _await_conditions(self, run: Run) -> Wait:
        if run.trigger is RunTrigger.SCHEDULE and status.is_automation_paused(self._view):
            message = "schedules are paused until an admin runs `cloudless cluster resume`"
            return WaitReason.AUTOMATION_PAUSED.describe(message)
        if self._record.spec.schedule is None:
            return NO_WAIT
        unmet = check_dependencies(self._view, self._record, self._stamp.now_ms, self._inventory.unreachable_s)
        self._plan.deadlines += [dependency.due_s for dependency in unmet if dependency.due_s is not None]
        return WaitReason.DEPENDENCY.describe(unmet[0].text) if unmet else NO_WAIT

    def _await_earlier_runs(self, run: Run) -> Wait:
        """Apply the overlap policy. Two pre-deploy steps never overlap, even if they belong to different rollouts."""
        schedule, blocking = self._record.spec.schedule, self._live
        policy = schedule.overlap if schedule else OverlapPolicy.ALLOW
        if policy is OverlapPolicy.REPLACE:
            message = f"replaced by run {run.number}"
            for earlier in self._history.runs:
                if earlier.state is RunState.RUNNING:
                    replaced = replace(
                        earlier, state=RunState.STOPPED, message=message, reason_code=ReasonCode.RUN_REPLACED
                    )
                    self._history = update_run(self._history, replaced)
        if policy is OverlapPolicy.ALLOW and not self._is_exclusive and len(blocking) < CONCURRENT_RUNS_MAX:
            others = {other.task_id for other in self._history.runs if not other.step}
            blocking = [task for task in blocking if run.step and task.id not in others]
        if not blocking:
            return NO_WAIT
        first = blocking[0].desired
        return WaitReason.DEPENDENCY.describe(f"waiting for run {first.run} to end on node {first.node_id}")

    def _find_overlapped_task_id(self, run: Run) -> str:
        """Return the replica that keeps its volumes during a pre-deploy step (`rollout.overlapVolumes`), or ""."""
        record = self._record
        if not (run.step and self._is_exclusive and may_overlap(record.spec) and self._replicas):
            return ""
        if has_database(self._view, record.namespace, record.name, RUN_SLOT):
            return ""
        return min(self._replicas, key=lambda replica: replica.task.desired.slot).task.id

    def _await_replicas(self, run: Run) -> Wait:
        if not self._is_exclusive:
            return NO_WAIT
        if run.step and (reason := self._stop_replicas()):
            return reason
        users = [*self._replicas, *(occupant for occupant in self._inventory.stopping if not occupant.lost)]
        if not users:
            return NO_WAIT
        return WaitReason.VOLUME_BUSY.describe(f"waiting for task {users[0].task.id} to release its volumes")

    def _stop_replicas(self) -> Wait:
        """Stop the replicas for a pre-deploy step. Return why they cannot be stopped yet, or ""."""
        stopper = ReplicaStopper(self._view, self._workload, self._inventory, self._stamp, self._capacity)
        stopper.plan_stops(self._replicas)
        self._plan.changes += stopper.changes
        self._plan.holds_replicas = True
        return next(iter(stopper.waiting), NO_WAIT)


def _describe_update(stored: RunHistory, history: RunHistory) -> Change:
    """Return an empty change whose reason lists the runs that have a new state."""
    states = {run.number: run.state for run in stored.runs}
    news = [f"run {run.number} is {run.state.value}" for run in history.runs if states.get(run.number) is not run.state]
    summary = ", ".join(news) or "update the run history"
    return Change(reason=f"{history.namespace}/{history.workload}: {summary}", routine=not news)
