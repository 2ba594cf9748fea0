"""Create the task of a run, and stop the replicas whose volumes the run needs.

A run uses the volumes of slot 0. Both classes extend the slot reconciler, so that runs follow the same rules for
volumes, placement groups, preemption and image prefetches as replicas.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

from cloudless.core.model import TaskDesired, WorkloadRecord
from cloudless.core.model.run import Run
from cloudless.core.orchestration.rollout_limits import needs_exclusive_writes
from cloudless.core.orchestration.runs.run_template import build_run_spec
from cloudless.core.orchestration.sidecars.owner_binding import choose_owner
from cloudless.core.orchestration.slot_reconciler import SlotReconciler
from cloudless.core.orchestration.task_inventory import Occupant, Slot
from cloudless.core.orchestration.task_start_requests import OutgoingTask, StartRequest
from cloudless.core.orchestration.task_transactions import Template, build_task_id
from cloudless.core.orchestration.volumes.image_volumes import has_database
from cloudless.core.plan import Change
from cloudless.core.scheduling import PlacementRequest
from cloudless.core.state.cluster_view import View
from cloudless.core.volumes.task_binding import Binding
from cloudless.core.waits import NO_WAIT, Wait

RUN_SLOT = 0


def has_exclusive_data(view: View, record: WorkloadRecord) -> bool:
    """Return whether a run would write to data that only one task of the workload may use at a time."""
    return needs_exclusive_writes(record.spec) or has_database(view, record.namespace, record.name, RUN_SLOT)


@dataclass(slots=True)
class RunStarter(SlotReconciler):
    """Places the task of one pending run."""

    run: Run = field(default_factory=Run)

    def plan_start(self, overlapped_task_id: str) -> tuple[TaskDesired, Change] | None:
        """Return the run's task and the change that creates it, or None if the run must wait."""
        record = self.workload.record
        generation = record.task_generation
        self._templates[generation] = Template(generation, build_run_spec(record.spec, self.run))
        reason = f"run {self.run.number}" + (f" (pre-deploy step {self.run.step})" if self.run.step else "")
        if not self._start([StartRequest(Slot(RUN_SLOT, generation), reason, overlapped_task_id=overlapped_task_id)]):
            return None
        change = self.changes.pop()
        put, *volume_puts = change.puts
        assert isinstance(put.record, TaskDesired)
        task = replace(put.record, run=self.run.number, step=self.run.step)
        return task, replace(change, puts=(put._replace(record=task), *volume_puts))

    def describe_wait(self) -> str:
        return self.waiting[0].removeprefix(f"slot {RUN_SLOT}: ") if self.waiting else self.unplaced[0][1].text

    def _build_request(self, start_request: StartRequest) -> PlacementRequest:
        request = SlotReconciler._build_request(self, start_request)
        if self.workload.record.spec.schedule is None:  # The replicas may already occupy every permitted node.
            request = replace(request, placement=replace(request.placement, workload_anti_affinity=()))
        return replace(
            request,
            # A negative slot keeps the ID distinct from the IDs of replicas.
            seed=build_task_id(self.view, self.workload, -self.run.number, self.run.created_at_ms),
        )

    def _bind_to_owner(self, slot: Slot, binding: Binding) -> Wait:
        record = self.workload.record
        if not record.spec.container.sidecar_of.workload:
            return NO_WAIT
        choice = choose_owner(self.view, record, record.spec.container.sidecar_of, binding.place, (), for_run=True)
        if choice.task is not None:
            self._owners[slot.number] = choice.task
        return choice.wait_reason


class ReplicaStopper(SlotReconciler):
    """Stops the old replicas for a pre-deploy step."""

    def plan_stops(self, replicas: Sequence[Occupant]) -> None:
        """Stop all replicas together, once they can be replaced and their nodes have the new image."""
        outgoing = (OutgoingTask(self.inventory.slot(replica.task.desired.slot), replica) for replica in replicas)
        if all(map(self._can_replace_in_place, outgoing)) and not self._request_images(replicas):
            self._stop_all(replicas, "the pre-deploy hook needs exclusive access to the task's volumes")
        self.plan_prefetches()
