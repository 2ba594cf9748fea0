"""Determine which slots a rollout may update now and which slots must wait.

The limits depend only on stored state: the workload record and the rollout record (see `rollout`). A pending write to
the rollout record does not permit anything yet, so the planner never takes a step that a new leader could not see.

A slot that is held back targets the generation that it already runs. An empty slot targets the previous generation,
whose template is in the history. A workload therefore keeps all its replicas for as long as a canary is tested or a
rollout is paused.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core.model import (
    RestartCondition,
    Rollout,
    RolloutPhase,
    RolloutRecord,
    RolloutStrategy,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.orchestration.prefetch.prefetch_status import is_awaiting_prefetch
from cloudless.core.orchestration.revisions import find_template
from cloudless.core.orchestration.slot_selection import is_second_server
from cloudless.core.orchestration.task_inventory import Slot, TaskInventory
from cloudless.core.orchestration.volumes.image_volumes import needs_single_writer
from cloudless.core.state.cluster_view import View
from cloudless.core.tasks import network_drives


@dataclass(frozen=True, slots=True)
class RolloutLimits:
    """The limits that a rollout currently imposes on the planner.

    - `max_updated_slots`: how many slots may use the new template, or None for all slots.
    - `fallback`: the generation with which the other slots are filled if they are empty.
    - `side_by_side`: all new tasks start alongside the old tasks, and no old task is stopped for a new task.
    - `trial`: the updated slots are tested before the remaining slots are updated.
    - `stalled`: the rollout has made no progress for `STALL_TIMEOUT_S`.
    - `failed`: the rollout has also missed its progress deadline.
    - `awaits_dependencies`: no task of the newest template starts, because it must wait for another workload (see
      `start_order`).
    """

    max_updated_slots: int | None = None
    fallback: int = 0
    side_by_side: bool = False
    trial: bool = False
    stalled: bool = False
    failed: bool = False
    awaits_dependencies: bool = False


NO_LIMITS = RolloutLimits()
STALL_TIMEOUT_S = 30.0
"""How long a node drain waits for a rollout that makes no progress."""


def build_rollout_limits(record: WorkloadRecord, status: RolloutRecord, replicas: int) -> RolloutLimits:
    """Return the limits that determine how many tasks a rollout may update in its current phase."""
    if status.phase is RolloutPhase.COMPLETED:
        return NO_LIMITS
    rollout, fallback = record.spec.rollout, status.stable_generation
    in_trial = trial_size(record, replicas) > 0 and not status.promoted
    beside = in_trial and rollout.strategy is RolloutStrategy.BLUE_GREEN
    if status.phase is RolloutPhase.PAUSED:
        return RolloutLimits(0, fallback, beside)
    if beside:
        return RolloutLimits(None, fallback, beside)
    if in_trial:
        return RolloutLimits(trial_size(record, replicas), fallback, trial=True)
    return RolloutLimits(status.allowed, fallback) if batch_size(record, replicas) else NO_LIMITS


def needs_exclusive_writes(spec: WorkloadSpec) -> bool:
    """Return whether a task and its replacement would write to the same directory.

    Running both tasks at the same time could corrupt the data.
    """
    return any(
        network_drives.is_single_writer(volume)
        if volume.on_drive
        else volume.exclusive or (volume.host_path and not volume.read_only)
        for volume in spec.volumes
    )


def is_exclusive(spec: WorkloadSpec) -> bool:
    """Return whether a task and its replacement would compete for a directory or for their owner's ports."""
    return needs_exclusive_writes(spec) or bool(spec.container.sidecar_of.workload)


def may_overlap(spec: WorkloadSpec) -> bool:
    """Return whether an update may start a new task while the old task still writes to the same volumes."""
    return (
        spec.rollout.overlap_volumes
        and not spec.container.sidecar_of.workload
        and not any(map(network_drives.is_single_writer, spec.volumes))
    )


def effective_rollout(spec: WorkloadSpec) -> Rollout:
    """Return the rolling update settings, with surge disabled if a task must stop before its replacement starts."""
    return without_surge(spec.rollout) if is_exclusive(spec) and not may_overlap(spec) else spec.rollout


def without_surge(rollout: Rollout) -> Rollout:
    """Return rolling update settings that stop each task before its replacement starts."""
    return replace(rollout, max_surge=0, max_surge_percent=0)


def trial_size(record: WorkloadRecord, replicas: int) -> int:
    """Return how many new tasks a canary or blue-green rollout starts before it waits to be promoted to a full rollout.

    Return 0 if there is no trial phase. A rollback never has a trial phase.
    """
    if record.rollback_of:
        return 0
    match record.spec.rollout.strategy:
        case RolloutStrategy.CANARY:
            return min(record.spec.rollout.canary, replicas)
        case RolloutStrategy.BLUE_GREEN:
            return replicas
        case _:
            return 0


def batch_size(record: WorkloadRecord, replicas: int) -> int:
    """Return how many slots are updated per batch, or 0 if the rollout does not use batches.

    Without batches, only the surge and availability limits apply. A rollback never uses batches, so that it finishes
    quickly.
    """
    rollout = effective_rollout(record.spec)
    if record.rollback_of or rollout.strategy not in (RolloutStrategy.ROLLING_UPDATE, RolloutStrategy.CANARY):
        return 0
    if rollout.batch_size:
        return rollout.batch_size
    return max(1, _max_concurrent_updates(rollout, replicas)) if rollout.pause_s else 0


def hold_back_slots(
    view: View,
    record: WorkloadRecord,
    inventory: TaskInventory,
    limits: RolloutLimits,
    slots: Sequence[Slot],
    now_ms: int,
) -> None:
    """Postpone the update of the replica slots that the rollout may not update yet. These slots keep their current
    template generation.

    Empty slots that are held back are filled with the fallback generation.

    A blocked second database server is updated last, because its task cannot show that the new template works.
    Otherwise, slots without an available task are updated first. In a per-node workload, slots on unreachable nodes are
    updated last and never take part in a trial. Their tasks are abandoned when their update is due, so the trial would
    end before any new task was tested.
    """
    if limits.max_updated_slots is None:
        return
    started = sum(1 for slot in slots if slot.update_started)
    pending = [slot for slot in slots if not slot.update_started]
    per_node = record.spec.mode is WorkloadMode.PER_NODE
    unreachable = [slot for slot in pending if per_node and slot.unreachable]
    reachable = [slot for slot in pending if not (per_node and slot.unreachable)]
    reachable.sort(key=lambda slot: (is_second_server(slot), _is_serving(slot), slot.number))
    allowed = max(0, limits.max_updated_slots - started)
    held_back = [*reachable[allowed:], *unreachable] if limits.trial else [*reachable, *unreachable][allowed:]
    for slot in held_back:
        generation = slot.occupants[-1].task.desired.task_generation if slot.occupants else limits.fallback
        template = find_template(view, record, generation) if generation else None
        if template is not None:
            slot.set_target(generation, template.restart_policy, now_ms)
        elif slot.occupants:
            slot.set_target(generation, record.spec.restart_policy, now_ms)
        inventory.slots[slot.number] = slot


def allow_drain_moves(
    view: View, record: WorkloadRecord, limits: RolloutLimits, slots: Sequence[Slot], now_ms: int
) -> None:
    """Allow tasks that the rollout has not updated yet to move off a draining node if the rollout has stalled or
    failed. The moved tasks keep their old template.

    Otherwise a drain would wait for a template that never becomes ready. A slot whose new task is being tested is left
    to the rollout until the rollout has failed.

    A rollout that waits for a prefetch can also stall. This permits only moves that start the replacement first. A slot
    that a move left empty would get the new template, whose image may be unavailable.
    """
    busy = any(slot.update_started and not slot.updated for slot in slots)
    if limits.stalled and not busy and any(is_awaiting_prefetch(o) for slot in slots for o in slot.occupants):
        busy = _moves_start_first(view, record, slots)
    for slot in slots:
        old = next((o for o in slot.occupants if o.outdated and o.draining and o.available), None)
        if old is None or slot.updated or not (limits.failed or (limits.stalled and busy and not slot.update_started)):
            continue
        generation = old.task.desired.task_generation
        template = find_template(view, record, generation)
        if template is not None:
            slot.postpone_update(generation, template.restart_policy, now_ms)


def _moves_start_first(view: View, record: WorkloadRecord, slots: Sequence[Slot]) -> bool:
    spec = record.spec
    return not (
        spec.rollout.strategy is RolloutStrategy.RECREATE
        or spec.restart_policy.condition is RestartCondition.NEVER
        or is_exclusive(spec)
        or any(needs_single_writer(view, record, slot.number) for slot in slots)
    )


def _is_serving(slot: Slot) -> bool:
    return any(occupant.available for occupant in slot.occupants)


def _max_concurrent_updates(rollout: Rollout, replicas: int) -> int:
    return rollout.surge_of(replicas) + replicas - rollout.available_least(replicas)
