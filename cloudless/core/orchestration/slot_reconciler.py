"""Reconcile the slots of one active workload by starting and stopping tasks.

The action depends on what a slot contains::

    no task                     start a task, unless the backoff after the last task is still active
    a finished task             stop any other task in the slot
    a task that can stay        stop any other task in the slot once this task is running and ready
    a task on a lost node       stop the task and start a replacement in the same plan. If no node fits, keep the
                                task in case its node reconnects (unless the node was removed). The `reconcile`
                                policy may also keep the task alongside its replacement
    a task on a draining node   start a replacement, and stop the old task once the replacement is available. If no
                                node fits, stop the old task if enough replicas stay available, or else at the drain
                                deadline. Jobs may keep running until that deadline.
                                With RECREATE, run-once jobs (NEVER) or exclusive writes to a persistent directory:
                                if a node fits and has the image, stop the old task, and then start the replacement
    a task on a failing node    as for a drain, but keep the task if no node fits (see `condition_evictions`)
    a task away from its group  as for a drain. A task of a placement group is kept if no node fits (see `groups`)
    a task with a successor     stop the task once its successor is available (see `rebalance`). Keep the task if
                                the successor terminates or does not become available in time
    a sidecar without an owner  stop the task, and start a replacement next to another owner (see `sidecars`)
    an outdated task            follow the rollout strategy. RECREATE stops all tasks before it starts any new task.
                                A task that stops first waits until its node has the new image (see `prefetch`).
                                A task whose container fills the disk stops first (see `disk_reclaim`)

A slot with persistent volumes (`core.volumes.task_binding`) can only be filled on the node that stores them. Its task
therefore keeps running while that node could not accept a replacement. If the node is unreachable, the slot waits until
the node reconnects or a user releases the volume.

Whether a task is outdated depends on the target generation of its slot, because a rollout may hold slots back (see
`rollout_limits`).

A rolling update replaces outdated tasks slot by slot, within two limits:

- Surge: there are at most `rollout.surge_of(replicas)` more tasks than `replicas`. This counts active tasks and
  outdated tasks that are still stopping. A start that is waiting for its backoff also counts, so that a failing
  template does not spread.
- Availability: at least `rollout.available_least(replicas)` slots are finished or have an available task (see
  `readiness`).

Outdated tasks that are not running are stopped immediately, because this does not reduce availability. Outdated tasks
that are running but not ready are stopped as far as the availability limit would allow if they were all ready. With
BLUE_GREEN, every slot may have a second task, and no old task is stopped.

With `preferStartFirst` and no surge, as many slots as may be unavailable get a second task instead (see
`update_order`). A new task that has finished stops no outdated task, in its own slot or in any other.

The limits can be exceeded in three cases. A drain or a rebalance adds one task for each task that it moves. Lost tasks
are not counted, although they may keep running until their node reconnects. A task that fills its node's disk stops
regardless of the availability, because the update could never continue otherwise.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.backups.volumes.restore_advice import suggest_restore
from cloudless.core.model import RestartCondition, RolloutStrategy, TaskState
from cloudless.core.model.node_condition import DISK_PRESSURE
from cloudless.core.orchestration import disk_reclaim
from cloudless.core.orchestration.condition_evictions import is_run_once_job
from cloudless.core.orchestration.groups.group_placement import GroupPlacement, find_group_blocker, plan_group_placement
from cloudless.core.orchestration.node_downtime import REMOVED_S
from cloudless.core.orchestration.placement_requests import build_placement_request
from cloudless.core.orchestration.prefetch.prefetch_status import has_run_out_of_space
from cloudless.core.orchestration.prefetch.recreate_hold import find_pinned_task_id, hold_running_generation
from cloudless.core.orchestration.pressure_rules import (
    describe_full_disk_of,
    fits_any_node,
    has_last_resort,
)
from cloudless.core.orchestration.reconcile_policy import keeps_lost_task
from cloudless.core.orchestration.restart_backoff import describe_exit
from cloudless.core.orchestration.rollout_limits import is_exclusive, may_overlap, without_surge
from cloudless.core.orchestration.sidecars.owner_binding import choose_owner, find_lost_owner, pin_to_owner
from cloudless.core.orchestration.slot_selection import are_reconciled, choose_slots, format_slot_numbers, vacant_slots
from cloudless.core.orchestration.start_first.home_page_check import list_required_pages
from cloudless.core.orchestration.start_first.update_order import (
    NO_CAPACITY,
    chooses_order,
    find_sidecar_conflict,
    find_stop_first_reason,
    fits_in_place,
    list_stop_first_notices,
)
from cloudless.core.orchestration.stop_planner import StopPlanner
from cloudless.core.orchestration.task_inventory import Occupant, Slot, tasks_of
from cloudless.core.orchestration.task_start_requests import (
    OutgoingTask,
    StartRequest,
    describe_loss,
    request_for_vacant_slot,
    request_replacement,
    request_update,
)
from cloudless.core.orchestration.task_transactions import (
    build_task_id,
    create_task,
    newest_by_slot,
    stop_task,
)
from cloudless.core.orchestration.volumes.claim_placement import NodeChoice, choose_first_node
from cloudless.core.orchestration.volumes.failover_capacity import list_contested_standby_nodes
from cloudless.core.orchestration.volumes.folder_version_timestamps import find_folder_times
from cloudless.core.orchestration.volumes.image_volumes import (
    find_lost_image_volume,
    find_previous_node,
    find_slot_binding,
    has_database,
    may_inherit_data,
)
from cloudless.core.orchestration.volumes.move_restarts import may_restart_in_place
from cloudless.core.orchestration.volumes.replacement_blockers import find_volume_blocker
from cloudless.core.orchestration.volumes.replica_hostnames import assign_hostname
from cloudless.core.orchestration.volumes.rollout_overlap import are_overlaps_guarded, must_release_database
from cloudless.core.scheduling import (
    Diagnosis,
    Placed,
    PlacementRequest,
    Unplaced,
    VolumeLocation,
    describe_preemption,
    find_preemption,
    place,
)
from cloudless.core.state.cluster_view import Task
from cloudless.core.tasks.network_drives import DataLocation, find_exclusive_locations
from cloudless.core.text.qualified_names import qualified
from cloudless.core.volumes.drive_fencing import find_wait, find_writers
from cloudless.core.volumes.standby_state import suggest_failover
from cloudless.core.volumes.task_binding import Binding, bind, describe_blocking_task, find_stop_reason
from cloudless.core.volumes.volume_lookup import list_stale_nodes
from cloudless.core.waits import NO_WAIT, Wait, WaitReason

PREEMPTIONS_MAX = 10
"""The maximum number of a workload's tasks that may trigger preemption in one plan. The rest wait for later plans."""
_ANY_NODE = NodeChoice()


@dataclass(slots=True)
class SlotReconciler(StopPlanner):
    """Builds the plan for one workload when `reconcile` is called.

    `preemptions` counts the tasks for which lower-priority tasks are being preempted. See `WorkloadPlan` for
    `volume_conflict` and `unplaced_claims`.
    """

    unplaced: list[tuple[int, Diagnosis]] = field(default_factory=list)
    preemptions: int = 0
    volume_conflict: str = ""
    unplaced_claims: str = ""
    _newest: dict[int, int] | None = None
    _volumes_being_created: set[str] = field(default_factory=set)
    _reserved_drive_paths: set[DataLocation] = field(default_factory=set)
    _owners: dict[int, Task] = field(default_factory=dict)
    _choices: dict[int, NodeChoice] = field(default_factory=dict)
    _group: GroupPlacement | None = None
    _contested: tuple[str, ...] | None = None

    def reconcile(self) -> None:
        """Plan all task starts and stops for the workload."""
        self._plan_slots()
        if not self.changes:
            self.changes.extend(disk_reclaim.plan_discards(self.view, self.workload.record, self.stamp))
        if not self.changes and (self.unplaced or self.waiting):
            self._unblock_full_disks()

    def _plan_slots(self) -> None:
        spec = self.workload.record.spec
        for task in self.inventory.foreign:
            if task.active:
                self.capacity.mark_stopping(task)
                self.changes.append(
                    stop_task(task, self.stamp, "the task belongs to an earlier workload with the same name")
                )
        kept, surplus = choose_slots(self.inventory, spec.replicas)
        self._stop_tasks_with_lost_volumes(kept)
        self._stop_sidecars_with_lost_owners(kept)
        self._wait_for_conditions(kept)
        for notice in list_stop_first_notices(self.view, self.workload.record):
            self._wait(WaitReason.REMAINING_WORK, notice)
        if (
            not (self.inventory.stopping or self._stopped)
            and len(kept) == len(self.inventory.slots) == spec.replicas
            and are_reconciled(kept)
        ):
            self._wait_for_availability(kept)
            return  # Fast path: most workloads are already in their desired state.
        for slot in surplus:
            self._stop_all(slot.occupants, f"scaled down to {spec.replicas}")
        recreate = spec.rollout.strategy is RolloutStrategy.RECREATE
        unfilled, pinned_id = vacant_slots(self.inventory, kept, spec.replicas), ""
        if recreate:
            outdated = [OutgoingTask(slot, o) for slot in kept for o in self._remaining_tasks(slot) if o.outdated]
            replaceable = [outgoing.occupant for outgoing in outdated if self._can_replace_in_place(outgoing)]
            waiting = self._request_images(replaceable)
            if not waiting:
                self._stop_all(replaceable, "outdated")
            elif not self._hold_running_generation((*kept, *unfilled), waiting):
                self._enforce_drain_deadlines(kept)
                return  # Replacing only some tasks would run two templates at the same time.
            pinned_id = find_pinned_task_id(waiting)
        self._wait_for_loss(o for slot in kept for o in self._remaining_tasks(slot))
        self._wait_for_availability(kept)
        self._enforce_drain_deadlines(kept)
        self._stop_outdated_database_tasks(kept)
        outgoing_tasks = self._exclude_running_jobs(
            [outgoing for slot in kept if (outgoing := self._prune_slot(slot)) is not None]
        )
        empty = (*(slot for slot in kept if not self._remaining_tasks(slot)), *unfilled)
        vacant = sorted((slot for slot in empty if slot.outcome.done is None), key=lambda slot: slot.number)
        self._register_staying_tasks(kept)
        if recreate:
            self._plan_recreate([o for o in outgoing_tasks if o.occupant.task.id != pinned_id], vacant)
        else:
            self._plan_rolling_update(kept, outgoing_tasks, vacant)

    def _unblock_full_disks(self) -> None:
        """If a full disk blocks an update, stop one task whose container fills it, or report how to free it."""
        is_stalled = bool(self.unplaced or self.blockers)
        blocked = list(disk_reclaim.list_blocked_tasks(self.view, self.inventory, is_stalled=is_stalled))
        stoppable = next((outgoing.occupant for outgoing in blocked if self._may_stop_to_free_disk(outgoing)), None)
        if stoppable is not None:
            if not self._request_images([stoppable]):
                self._stop(stoppable, "the task is outdated and must stop first, because its container fills the disk")
        elif blocked:
            old_tasks = [outgoing.occupant.task for outgoing in blocked]
            self._report_full_disk(disk_reclaim.advise_on_update(self.view, self.workload.record, old_tasks))
        elif self.unplaced:
            self._report_full_disk(disk_reclaim.advise_on_placement(self.view))

    def _report_full_disk(self, advice: str) -> None:
        if advice:
            self.blockers.append(advice)
            self.waiting.insert(0, WaitReason.NODE_CONDITION.describe(advice))  # Some clients show only the first wait.

    def _may_stop_to_free_disk(self, outgoing: OutgoingTask) -> bool:
        """Return whether the replacement could start on the same node after the old container has been removed."""
        slot, old = outgoing.slot, outgoing.occupant
        if (
            self.limits.side_by_side
            or self.limits.awaits_dependencies
            or slot.outcome.done
            or slot.outcome.resume_in_s > 0
        ):
            return False
        if not disk_reclaim.fills_disk(self.view, old.task) or has_run_out_of_space(self.view, old):
            return False
        if disk_reclaim.may_pass_on_files(self.view, self.workload.record, old.task):
            return False
        if len(slot.occupants) > 1:
            return disk_reclaim.has_waiting_replacement(slot, old)
        if self._binding(slot).wait_reason or self._group_placement().wait_reason:
            return False
        request = replace(self._build_request(StartRequest(slot, "")), accepts_last_resort=True)
        return disk_reclaim.fits_after_removal(request, old.task, self.capacity)

    def _hold_running_generation(self, slots: Sequence[Slot], waiting: Sequence[Occupant]) -> bool:
        record, now_ms = self.workload.record, self.stamp.now_ms
        return hold_running_generation(self.view, record, self.inventory, slots, waiting, now_ms)

    def _stop_tasks_with_lost_volumes(self, kept: Sequence[Slot]) -> None:
        """Stop each task whose volume was deleted, moved, replaced, or released with `cloudless volume release`.

        Any data that a task writes after its volume was released is lost.
        """
        for occupant in [o for slot in kept for o in slot.occupants if o.task.desired.volume_ids]:
            if reason := find_stop_reason(self.view, occupant.task) or find_lost_image_volume(self.view, occupant):
                self._stop(occupant, reason)

    def _stop_sidecars_with_lost_owners(self, kept: Sequence[Slot]) -> None:
        for occupant in [o for slot in kept for o in slot.occupants if o.task.desired.owner_task_id]:
            if occupant.task.id not in self._stopped and (reason := find_lost_owner(self.view, occupant)):
                self._stop(occupant, reason)

    def _stop_outdated_database_tasks(self, kept: Sequence[Slot]) -> None:
        """Stop database tasks that use an old template before the tasks that replace them can start. A replacement
        needs exclusive access to the database in the slot's image volume, or in a volume that its agent has inspected.
        """
        for slot in () if self.limits.side_by_side else kept:
            remaining = self._remaining_tasks(slot)
            if len(remaining) > 1 and must_release_database(self.view, remaining):
                outdated = [occupant for occupant in remaining if occupant.outdated]
                if len(outdated) < len(remaining) and not self._request_images(outdated):
                    self._stop_all(
                        outdated,
                        "the task is outdated and must stop first, because its replacement needs exclusive access to "
                        "the database files",
                    )

    def _exclude_running_jobs(self, outgoing_tasks: list[OutgoingTask]) -> list[OutgoingTask]:
        """Remove running jobs from the list of tasks that a node drain evicts. A job may keep running until the drain
        deadline of its node. Restarting such a task would lose its work.
        """
        if self.workload.record.spec.restart_policy.condition is RestartCondition.ALWAYS:
            return outgoing_tasks
        busy = [
            outgoing
            for outgoing in outgoing_tasks
            if _is_drain_move(outgoing.occupant) and outgoing.occupant.drain_deadline_in_s
        ]
        if busy:
            self._wait(
                WaitReason.TASKS_STOPPING,
                f"{len(busy)} tasks on draining nodes may keep running until they finish or the drain deadline passes",
            )
        return [outgoing for outgoing in outgoing_tasks if outgoing not in busy]

    def _plan_recreate(self, outgoing_tasks: Sequence[OutgoingTask], vacant: Sequence[Slot]) -> None:
        """Start the new tasks of a workload that uses the RECREATE rollout strategy.

        A slot never runs two tasks at the same time, and the workload never runs two templates at the same time.
        """
        stopping = [o for o in (*self.inventory.stopping, *self._stopped.values()) if o.outdated and not o.lost]
        if stopping:
            self._wait(
                WaitReason.TASKS_STOPPING,
                f"new tasks will start after all old tasks have terminated ({len(stopping)} remaining)",
            )
            self._wait_for_loss(stopping)
            return
        self._start([request_replacement(outgoing) for outgoing in outgoing_tasks if outgoing.occupant.lost])
        self._evict_if_placeable([outgoing for outgoing in outgoing_tasks if not outgoing.occupant.lost])
        ready, _ = self._resumable(self._filter_vacated_slots(vacant))
        self._start([request_for_vacant_slot(slot) for slot in ready])

    def _filter_vacated_slots(
        self, vacant: Sequence[Slot], blocks: Callable[[Occupant], bool] = lambda occupant: True
    ) -> list[Slot]:
        """Return the replica slots whose previous tasks have terminated. `blocks` selects the tasks to wait for."""
        stopping = [o for o in (*self.inventory.stopping, *self._stopped.values()) if not o.lost and blocks(o)]
        occupied = {occupant.task.desired.slot for occupant in stopping}
        later = [slot for slot in vacant if slot.number in occupied]
        if later:
            self._wait(
                WaitReason.TASKS_STOPPING,
                f"new tasks will start in slots {format_slot_numbers(later)} after the current tasks have terminated",
            )
            self._wait_for_loss(stopping)
        return [slot for slot in vacant if slot.number not in occupied]

    def _evict_if_placeable(self, outgoing_tasks: Sequence[OutgoingTask]) -> None:
        """Evict tasks from their nodes, provided that another node has capacity for them and has their images.

        The replacements start in a later plan.
        """
        outgoing_tasks = [
            outgoing
            for outgoing in outgoing_tasks
            if self._proceed_unless_blocked(
                outgoing.slot,
                _describe_unstoppable(outgoing.occupant)
                or self._binding(outgoing.slot).wait_reason
                or self._group_placement().wait_reason,
            )
        ]
        requests = [self._build_request(request_replacement(outgoing)) for outgoing in outgoing_tasks]
        outcomes = place(requests, self.view, self.capacity) if requests else ()
        for outgoing, outcome in zip(outgoing_tasks, outcomes, strict=True):
            if not isinstance(outcome, Placed):
                self.unplaced.append((outgoing.slot.number, outcome.diagnosis))
            elif wait := self._prefetch.request_move(outgoing.occupant, outcome.node_id):
                self.waiting.append(wait)
            else:
                self._stop(outgoing.occupant, outgoing.occupant.eviction_reason)

    def _plan_rolling_update(
        self, kept: Sequence[Slot], outgoing_tasks: Sequence[OutgoingTask], vacant: Sequence[Slot]
    ) -> None:
        record = self.workload.record
        spec, replicas = record.spec, record.spec.replicas
        stores_database = any(
            has_database(self.view, record.namespace, record.name, s.number) for s in (*kept, *vacant)
        )
        exclusive = stores_database or is_exclusive(spec)
        overlaps = (
            may_overlap(spec)
            and not stores_database
            and are_overlaps_guarded(self.view, (outgoing.occupant for outgoing in outgoing_tasks))
        )
        rollout = without_surge(spec.rollout) if exclusive else spec.rollout
        budget = replicas + (spec.rollout if overlaps else rollout).surge_of(replicas) - self._count_toward_surge(kept)
        if chooses_order(spec):
            budget += replicas - rollout.available_least(replicas)
            vacant = self._filter_vacated_slots(vacant, lambda old: old.outdated and old.absent_s is None)
        budget -= len(
            self._start([request_replacement(outgoing) for outgoing in outgoing_tasks if outgoing.occupant.lost])
        )
        evicted = [outgoing for outgoing in outgoing_tasks if _is_drain_move(outgoing.occupant)]
        run_once = spec.restart_policy.condition is RestartCondition.NEVER
        stop_first = [o for o in evicted if exclusive or _must_stop_first(o.occupant, run_once=run_once)]
        start_first = [outgoing for outgoing in evicted if outgoing not in stop_first]
        if exclusive and not run_once:
            stoppable = self._select_stoppable(kept, [outgoing.occupant for outgoing in stop_first], rollout)
            stop_first = [outgoing for outgoing in stop_first if outgoing.occupant in stoppable]
        self._evict_if_placeable(stop_first)
        # Run-once jobs and exclusive writers must never run twice at the same time.
        vacant = self._filter_vacated_slots(vacant, lambda old: run_once or exclusive or _must_not_overlap(old))
        started = self._start([request_replacement(outgoing) for outgoing in start_first])
        if not spec.placement.group:  # The other members of a group may keep running and need the task.
            self._stop_unplaced_evictions(
                kept, [outgoing.occupant for outgoing in start_first if outgoing.slot.number not in started]
            )

        ready, held_back = self._resumable(vacant)
        budget -= held_back
        now, later = ready[: max(0, budget)], ready[max(0, budget) :]
        budget -= len(self._start([request_for_vacant_slot(slot) for slot in now]))
        if later:
            self._wait(
                WaitReason.REMAINING_WORK,
                f"slots {format_slot_numbers(later)} will get new tasks after the old tasks have terminated",
            )

        if any(slot.keeps_outdated and slot.outcome.done and slot.target == record.task_generation for slot in kept):
            return

        # Tasks on draining nodes must stop anyway.
        updates = sorted(outgoing_tasks, key=lambda outgoing: not outgoing.occupant.draining)
        outdated = {outgoing.slot.number: outgoing for outgoing in updates if _is_update(outgoing.occupant)}
        ready, held_back = self._resumable([outgoing.slot for outgoing in outdated.values()])
        if chooses_order(spec):
            self._update_in_chosen_order(kept, [outdated[slot.number] for slot in ready], budget - held_back)
            return
        budget = 0 if exclusive and not overlaps and not self.limits.side_by_side else budget - held_back
        requests = [request_update(outdated[slot.number], overlaps=overlaps) for slot in ready[: max(0, budget)]]
        started = self._start(requests)
        if overlaps and len(started) == len(requests):
            rollout = spec.rollout  # Otherwise a second task does not fit on the volume's node, so the old task stops.
        not_started = [outgoing for number, outgoing in outdated.items() if number not in started]
        if not self.limits.side_by_side:
            replaceable = [outgoing.occupant for outgoing in not_started if self._can_replace_in_place(outgoing)]
            self._stop_before_replacement(kept, replaceable, rollout.available_least(replicas))

    def _update_in_chosen_order(self, kept: Sequence[Slot], outdated: Sequence[OutgoingTask], budget: int) -> None:
        """Start up to `budget` replacements next to their old tasks, and stop the old tasks that must stop first."""
        record, reasons = self.workload.record, self._stop_first_reasons
        sidecar_conflict = find_sidecar_conflict(self.view, record) if outdated else ""
        for outgoing in outdated:
            task, template = outgoing.occupant.task, self._template(outgoing.slot.target)
            reasons[task.id] = find_stop_first_reason(record, task, template) or sidecar_conflict
        due = [outgoing for outgoing in outdated if not reasons[outgoing.occupant.task.id]][: max(0, budget)]
        fetching = self._request_images(outgoing.occupant for outgoing in due)  # The image may declare a VOLUME.
        # A replacement that is in progress frees capacity when it ends.
        is_replacing = self._count_toward_surge(kept) > len(kept)
        for outgoing in (outgoing for outgoing in due if outgoing.occupant not in fetching):
            if not self._needs_capacity_of(outgoing):
                is_replacing |= bool(self._start([request_update(outgoing, overlaps=False)]))
            elif not is_replacing:
                reasons[outgoing.occupant.task.id] = NO_CAPACITY
        stop_first = [o.occupant for o in outdated if reasons[o.occupant.task.id] and self._can_replace_in_place(o)]
        self._stop_before_replacement(kept, stop_first, record.spec.rollout.available_least(record.spec.replicas))

    def _needs_capacity_of(self, outgoing: OutgoingTask) -> bool:
        """Return whether a replacement can be placed only after the old task has terminated."""
        request = replace(self._build_request(StartRequest(outgoing.slot, "")), accepts_last_resort=True)
        old = outgoing.occupant.task
        return not fits_any_node(request, self.capacity) and fits_in_place(request, old, self.capacity)

    def _can_replace_in_place(self, outgoing: OutgoingTask) -> bool:
        """Return whether a replacement could start after the old task has terminated.

        This is checked in advance, because stopping a task that cannot be replaced would cause an outage.
        """
        if self._must_stay_with_data(outgoing.occupant):
            return False  # `_prune_slot` reports the reason.
        binding = self._binding(outgoing.slot)
        if not self._proceed_unless_blocked(outgoing.slot, binding.wait_reason):
            return False
        blocker = describe_full_disk_of(self.view, outgoing.occupant)
        if binding.place is not None:
            request = self._build_request(StartRequest(outgoing.slot, ""))
            blocker = find_volume_blocker(request, outgoing.occupant, self.capacity)
        elif self._group_placement().node_id:
            request = replace(self._build_request(StartRequest(outgoing.slot, "")), accepts_last_resort=True)
            blocker = find_group_blocker(request, outgoing.occupant, self.capacity)
        elif blocker:
            blocker = self._find_disk_blocker(outgoing.slot, blocker)
        return self._replace_unless_blocked(outgoing, blocker)

    def _find_disk_blocker(self, slot: Slot, full_disk: Wait) -> Wait:
        """Return why a task on a node with a full disk cannot be replaced on another node, or "" if it can."""
        template = self._template(slot.target)
        if find_previous_node(self.view, self.workload.record, template, slot.number, self._binding(slot)):
            return full_disk.reason.describe(f"{full_disk} and may store the task's data")
        request = replace(self._build_request(StartRequest(slot, "")), accepts_last_resort=True)
        if fits_any_node(request, self.capacity):
            return NO_WAIT
        return full_disk.reason.describe(f"{full_disk}, and no other node fits")

    def _replace_unless_blocked(self, outgoing: OutgoingTask, reason: Wait) -> bool:
        """Return True if `reason` is empty. Otherwise record why the task cannot be replaced, and return False."""
        message = reason.with_prefix(f"cannot replace task {outgoing.occupant.task.id}: ")
        self.blockers += [message] if message else []
        return self._proceed_unless_blocked(outgoing.slot, message)

    def _proceed_unless_blocked(self, slot: Slot, reason: Wait) -> bool:
        """Return True if `reason` is empty. Otherwise record it as the reason why the replica slot must wait, and
        return False.
        """
        if reason:
            self.waiting.append(reason.with_prefix(f"slot {slot.number}: "))
        return not reason

    def _count_toward_surge(self, kept: Sequence[Slot]) -> int:
        """Return the number of tasks that are subject to the surge limit of a rolling update."""
        count = 0
        for slot in kept:
            remaining = [o for o in self._remaining_tasks(slot) if not o.lost]
            moved = any(o.staying for o in remaining) and any(_is_drain_move(o) or o.moving for o in remaining)
            count += len(remaining) - (1 if moved else 0)
        stopping = [o for o in (*self.inventory.stopping, *self._stopped.values()) if o.absent_s is None]
        # Use the workload's generation, because a slot that is held back treats an older generation as current.
        newest = self.workload.record.task_generation
        return count + sum(1 for occupant in stopping if occupant.task.desired.task_generation != newest)

    def _resumable(self, slots: Sequence[Slot]) -> tuple[list[Slot], int]:
        """Return the replica slots whose restart backoff has expired. Also return the number of slots that are still in
        backoff.
        """
        if self.limits.awaits_dependencies:
            slots = [slot for slot in slots if slot.target != self.workload.record.task_generation]
        ready = [slot for slot in slots if slot.outcome.resume_in_s <= 0]
        for slot in slots:
            outcome = slot.outcome
            if outcome.resume_in_s > 0 and outcome.last is not None:
                self.deadlines.append(outcome.resume_in_s)
                self._wait(
                    WaitReason.RESTART_BACKOFF,
                    f"task {outcome.last.id} terminated ({describe_exit(outcome.last)}); slot {slot.number} gets a "
                    f"new task in {outcome.resume_in_s:.0f} s (consecutive exits: {outcome.consecutive_exits})",
                )
        return ready, len(slots) - len(ready)

    def _start(self, start_requests: Sequence[StartRequest]) -> frozenset[int]:
        """Schedule and create the requested tasks. Return the numbers of the slots in which a task was created."""
        start_requests = [start_request for start_request in start_requests if self._may_start(start_request)]
        if not start_requests:
            return frozenset()
        started: set[int] = set()
        # Preemption is expensive, so do not retry it for a generation for which it has failed in this plan.
        preemption_failed: set[int] = set()
        for start_request, outcome in zip(start_requests, self._place(start_requests), strict=True):
            number = start_request.slot.number
            if isinstance(outcome, Placed):
                started.add(number)
                template, task_id = self._template(start_request.slot.target), outcome.request.seed
                start = create_task(
                    self.workload,
                    template,
                    task_id,
                    number,
                    outcome.node_id,
                    self.stamp,
                    start_request.reason,
                    owner_task_id=self._owners[number].id if number in self._owners else "",
                    overlapped_task_id=start_request.overlapped_task_id,
                    required_pages=list_required_pages(self.view, self.workload.record, template.generation),
                )
                times_ms = find_folder_times(
                    self.view, self.workload.record, template.generation, template.spec.volumes
                )
                start = bind(self.view, start, self._binding(start_request.slot), times_ms)
                self.changes.append(assign_hostname(self.view, self.workload.record, start))
            else:
                self.unplaced.append((number, outcome.diagnosis))
                self._report_unavailable_volume(start_request.slot, outcome.request.volume_location)
                if outcome.request.generation not in preemption_failed and not self._try_preemption(
                    number, outcome.request
                ):
                    preemption_failed.add(outcome.request.generation)
            self._handle_lost_task(start_request, placed=isinstance(outcome, Placed))
        return frozenset(started)

    def _place(self, start_requests: Sequence[StartRequest]) -> list[Placed | Unplaced]:
        """Select a node for each request. For existing replicas, nodes under memory pressure are the last resort."""
        outcomes = list(place([self._build_request(request) for request in start_requests], self.view, self.capacity))
        unplaced = [index for index, outcome in enumerate(outcomes) if isinstance(outcome, Unplaced)]
        if unplaced and has_last_resort(self.capacity):
            retried = [index for index in unplaced if self._may_use_last_resort(start_requests[index].slot)]
            requests = [replace(outcomes[index].request, accepts_last_resort=True) for index in retried]
            for index, outcome in zip(retried, place(requests, self.view, self.capacity), strict=True):
                outcomes[index] = outcome
        return outcomes

    def _may_use_last_resort(self, slot: Slot) -> bool:
        """Return whether a slot's next task may start on a node under memory pressure.

        The slot must have had a task before. A task that is being moved gains nothing from such a node.
        """
        is_moving = any(occupant.draining and not occupant.lost for occupant in self._remaining_tasks(slot))
        return bool(self._newest_in(slot)) and not is_moving

    def _binding(self, slot: Slot) -> Binding:
        """Return the constraints that persistent volumes place on where and when a slot's next task may start."""
        template = self._template(slot.target)
        return find_slot_binding(self.view, self.workload.record, template, slot.number, self.inventory.unreachable_s)

    def _may_start(self, start_request: StartRequest) -> bool:
        """Return whether the volumes that a new task needs are ready for it to use.

        Only the first task that uses a shared volume may create it.
        """
        binding = self._binding(start_request.slot)
        being_created = sorted(self._volumes_being_created.intersection(binding.new_volumes))
        reason = binding.wait_reason
        if not reason and being_created:
            reason = WaitReason.VOLUME_BUSY.describe(f"volume {being_created[0]} is being created")
        if not reason and any(volume.exclusive for volume in self._template(start_request.slot.target).spec.volumes):
            reason = describe_blocking_task(self.view, binding)
        self.volume_conflict = self.volume_conflict or binding.conflict
        reason = reason or self._bind_to_owner(start_request.slot, binding)
        reason = reason or self._wait_for_freed_disk(start_request.slot, binding)
        if not reason:
            reason = (
                self._group_placement().wait_reason or self._choose_claim_node(start_request.slot, binding).wait_reason
            )
            self.unplaced_claims = self.unplaced_claims or reason
        allowed = self._proceed_unless_blocked(start_request.slot, reason)
        self._volumes_being_created.update(binding.new_volumes if allowed else ())
        return allowed and self._may_write(start_request.slot)

    def _wait_for_freed_disk(self, slot: Slot, binding: Binding) -> Wait:
        """Keep a replica from leaving the node that may store its data while that node removes a large container."""
        if not any(DISK_PRESSURE in node_class.conditions for node_class in self.capacity.groups_by_class):
            return NO_WAIT
        node_id = find_previous_node(self.view, self.workload.record, self._template(slot.target), slot.number, binding)
        if not disk_reclaim.is_being_freed(self.view, node_id):
            return NO_WAIT
        return WaitReason.NODE_CONDITION.describe(f"node {node_id} is removing a container to free its disk")

    def _bind_to_owner(self, slot: Slot, binding: Binding) -> Wait:
        """Choose the owner if a slot's next task is a sidecar. Return why the task must wait, or ""."""
        sidecar = self._template(slot.target).spec.container.sidecar_of
        if not sidecar.workload:
            return NO_WAIT
        choice = choose_owner(self.view, self.workload.record, sidecar, binding.place, self._owners.values())
        if choice.task is not None:
            self._owners[slot.number] = choice.task
        return choice.wait_reason

    def _may_write(self, slot: Slot) -> bool:
        """Return whether a new task would be the only writer to its network drives. Return True if the task uses no
        network drive.
        """
        spec, record = self._template(slot.target).spec, self.workload.record
        if not any(volume.on_drive for volume in spec.volumes):
            return True
        tasks = tasks_of(self.view, record.namespace, record.name)
        writers = find_writers(tasks, record.name, spec.volumes, slot.number)
        wait = find_wait(self.view, writers, self.inventory.unreachable_s)
        if wait is not None:
            self.deadlines.extend([] if wait.remaining_s is None else [wait.remaining_s])
            self.volume_conflict = self.volume_conflict or (wait.message if wait.needs_release else "")
            reason = WaitReason.VOLUME_LOST if wait.needs_release else WaitReason.VOLUME_BUSY
            return self._proceed_unless_blocked(slot, reason.describe(wait.message))
        places = find_exclusive_locations(spec, slot.number)
        if places and (unreported := list_stale_nodes(self.view)):
            nodes = ", ".join(unreported[:5])
            message = (
                f"waiting for node {nodes} to report its state after the cluster restore: a newer task on that node "
                "may be writing to the same network drive. If the node is permanently lost, run `cloudless node "
                "remove`"
            )
            return self._proceed_unless_blocked(slot, WaitReason.NODE_UNAVAILABLE.describe(message))
        if not self._reserved_drive_paths.isdisjoint(places):
            message = "the network drive allows only one writer, and another task is about to write to it"
            return self._proceed_unless_blocked(slot, WaitReason.VOLUME_BUSY.describe(message))
        self._reserved_drive_paths |= places
        return True

    def _report_unavailable_volume(self, slot: Slot, location: VolumeLocation | None) -> None:
        """Report that a replica is blocked by an unavailable volume. The message explains how to release the volume.

        A volume is never released automatically after a timeout.
        """
        if location is None:
            return
        node = self.view.nodes.get(location.node_id)
        volume = qualified(self.workload.record.namespace, location.volume)
        release = f"run `cloudless volume release {volume}` to abandon the data and start the task with an empty volume"
        if restore := suggest_restore(self.view, self.workload.record.namespace, location.volume):
            release = f"{restore}, or {release}"
        release = suggest_failover(self.view, self.workload.record.namespace, location.volume) or release
        if node is None or not node.reachable:
            reason = (WaitReason.VOLUME_LOST if node is None else WaitReason.NODE_UNAVAILABLE).describe(
                f"waiting for node {location.node_id}, which stores volume {location.volume}; if the node is "
                f"permanently lost, {release}"
            )
            self._proceed_unless_blocked(slot, reason)
        elif node.info is not None and node.info.agent_id != location.agent_id:
            message = f"node {location.node_id} has lost the disk that stored volume {location.volume}; {release}"
            self._proceed_unless_blocked(slot, WaitReason.VOLUME_LOST.describe(message))

    def _try_preemption(self, number: int, request: PlacementRequest) -> bool:
        """Try to free and reserve capacity for a request by preempting lower-priority tasks.

        Return False if preemption is disabled, has reached its limit for this plan, or would not help.
        """
        if not self.capacity.settings.preemption or self.preemptions >= PREEMPTIONS_MAX:
            return False
        preemption = find_preemption(request, self.capacity, self.view)
        if preemption is None:
            return False
        self.preemptions += 1
        self.capacity.reserve(request, preemption.node)
        for victim in preemption.victims:
            self.capacity.mark_stopping(victim)
            self.changes.append(stop_task(victim, self.stamp, describe_preemption(request, self.view, victim)))
        count = len(preemption.victims) + preemption.stopping
        self._wait(
            WaitReason.TASKS_STOPPING,
            f"waiting for {count} tasks on node {preemption.node.id} to terminate before scheduling the task for "
            f"slot {number} there",
        )
        return True

    def _handle_lost_task(self, start_request: StartRequest, *, placed: bool) -> None:
        old = start_request.replaces
        if old is None:
            return
        if placed and keeps_lost_task(self.workload.record, old):
            return
        if placed or old.absent_s == REMOVED_S:
            self._stop(old, describe_loss(old))
        else:
            node_id = old.task.desired.node_id
            self._wait(
                WaitReason.NODE_UNAVAILABLE,
                f"no other node can run task {old.task.id}, so the task remains assigned to node {node_id} in case "
                "the node reconnects",
            )

    def _build_request(self, start_request: StartRequest) -> PlacementRequest:
        last = start_request.slot.outcome.last
        avoid = (last.desired.node_id,) if last is not None and last.state is TaskState.FAILED else ()
        if self._contested is None:
            self._contested = list_contested_standby_nodes(self.view, self.capacity)
        task_id = build_task_id(
            self.view, self.workload, start_request.slot.number, self._newest_in(start_request.slot)
        )
        template, binding = self._template(start_request.slot.target), self._binding(start_request.slot)
        request = build_placement_request(self.workload.record, template, task_id, avoid + self._contested, binding)
        owner = self._owners.get(start_request.slot.number)
        if may_restart_in_place(self.view, binding, owner, self.stamp.now_ms) and self._newest_in(start_request.slot):
            request = replace(request, tolerates_cordon=not self._remaining_tasks(start_request.slot))
        if owner is not None:
            return pin_to_owner(request, owner)
        previous = find_previous_node(self.view, self.workload.record, template, start_request.slot.number, binding)
        inherits_data = previous and may_inherit_data(
            self.view, self.workload.record, template, start_request.slot.number
        )
        if (inherits_data or binding.place is not None) and self._may_use_last_resort(start_request.slot):
            request = replace(request, accepts_last_resort=True)  # the task's data is on one node
        if binding.place is None and (group_node := self._group_placement().node_id):
            return replace(request, group_node=group_node)
        if previous and (not self._contested or (previous in self.view.nodes and self.view.nodes[previous].reachable)):
            return replace(request, avoid=tuple(sorted(self.capacity.nodes.keys() - {previous})))
        if others := self._choose_claim_node(start_request.slot, binding).avoid:
            return replace(request, avoid=others)
        if binding.place is None and (
            node_id := self._prefetch.find_node_with_image(start_request.slot.number, template)
        ):
            return replace(request, avoid=tuple(sorted(self.capacity.nodes.keys() - {node_id})))
        return request

    def _group_placement(self) -> GroupPlacement:
        """Return the constraint that the workload's placement group puts on its new tasks."""
        if self.workload.record.spec.container.sidecar_of.workload:
            return GroupPlacement()  # A sidecar runs on the node of its owner.
        if self._group is None:
            record = self.workload.record
            self._group = plan_group_placement(self.view, record, self.capacity, self.inventory.unreachable_s)
        return self._group

    def _choose_claim_node(self, slot: Slot, binding: Binding) -> NodeChoice:
        """Choose the node for a task whose volume claims have not been created yet."""
        if binding.group is None:
            return _ANY_NODE
        if slot.target not in self._choices:
            request = build_placement_request(self.workload.record, self._template(slot.target), "")
            self._choices[slot.target] = choose_first_node(self.view, self.capacity, request, binding.group)
        return self._choices[slot.target]

    def _newest_in(self, slot: Slot) -> int:
        if self._newest is None:
            self._newest = newest_by_slot(self.view, self.workload)
        return self._newest.get(slot.number, 0)

    def _register_staying_tasks(self, kept: Sequence[Slot]) -> None:
        record = self.workload.record
        nodes_by_generation: dict[int, list[str]] = {record.task_generation: []}
        for occupant in (o for slot in kept for o in self._remaining_tasks(slot) if o.staying):
            nodes_by_generation.setdefault(occupant.target, []).append(occupant.task.desired.node_id)
        for generation, node_ids in nodes_by_generation.items():
            self.capacity.set_spread_counts((record.namespace, record.name, generation), node_ids)


def _is_drain_move(occupant: Occupant) -> bool:
    return occupant.draining and not occupant.outdated and not occupant.lost


def _must_stop_first(evicted: Occupant, *, run_once: bool) -> bool:
    """Return whether an evicted task must terminate before its replacement starts."""
    if evicted.displaced:
        return is_run_once_job(evicted.task) or _must_not_overlap(evicted)
    return run_once


def _must_not_overlap(occupant: Occupant) -> bool:
    """Return whether a task with `stopAfter` is on a failing node, so its replacement must wait for it to terminate."""
    return bool(occupant.task.desired.spec.stop_after_s) and (occupant.runtime_failed or occupant.displaced)


def _describe_unstoppable(occupant: Occupant) -> Wait:
    """Return why a task keeps running although it would have to stop before its replacement starts, or ""."""
    if not (occupant.displaced and occupant.runtime_failed and occupant.running):
        return NO_WAIT
    return WaitReason.NODE_CONDITION.describe(
        f"{occupant.eviction_reason}; task {occupant.task.id} is not replaced because it still serves and must not "
        "run at the same time as its replacement"
    )


def _is_update(occupant: Occupant) -> bool:
    return occupant.outdated and not occupant.lost
