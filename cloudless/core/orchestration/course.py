"""What a rollout lets the planner do just now, and which slots it holds back for that.

A course follows from what is written: the workload's record and the leader's notes (`rollout`). What the leader is
about to note permits nothing yet, so that no step is taken that a new leader would not know of.

Slots that are held back aim at the generation they have; an empty one at the one before, whose template is in the
history. So a workload keeps all its replicas however long a canary is tried or a rollout is paused.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, replace

from cloudless.core.model import (
    Rollout,
    RolloutPhase,
    RolloutRecord,
    RolloutStrategy,
    WorkloadMode,
    WorkloadRecord,
    WorkloadSpec,
)
from cloudless.core.orchestration.census import Census, Slot
from cloudless.core.orchestration.revisions import find_template
from cloudless.core.orchestration.slots import is_second_server
from cloudless.core.state.view import View
from cloudless.core.tasks import network_drives


@dataclass(frozen=True, slots=True)
class Course:
    """`open_max` slots may be of the new template (None: all); empty ones of the others get that of `fallback`.

    `beside`: all new tasks start beside the old ones, and no old one is stopped for a new one. `trial`: what is open is
    tried before the others follow. `stalled`: it has come no further for `PATIENCE_S`; `failed`: not in time either.
    `awaits`: no task of the newest template starts, for another workload has to come first (`start_order`).
    """

    open_max: int | None = None
    fallback: int = 0
    beside: bool = False
    trial: bool = False
    stalled: bool = False
    failed: bool = False
    awaits: bool = False


OPEN = Course()
PATIENCE_S = 30.0
"""For how long the emptying of a node waits for a rollout that comes no further."""


def build_course(record: WorkloadRecord, notes: RolloutRecord, replicas: int) -> Course:
    """Return what the notes on the workload's present rollout permit."""
    if notes.phase is RolloutPhase.COMPLETED:
        return OPEN
    rollout, fallback = record.spec.rollout, notes.stable_generation
    trying = trial_size(record, replicas) > 0 and not notes.promoted
    beside = trying and rollout.strategy is RolloutStrategy.BLUE_GREEN
    if notes.phase is RolloutPhase.PAUSED:
        return Course(0, fallback, beside)
    if beside:
        return Course(None, fallback, beside)
    if trying:
        return Course(trial_size(record, replicas), fallback, trial=True)
    return Course(notes.allowed, fallback) if batch_size(record, replicas) else OPEN


def writes_alone(spec: WorkloadSpec) -> bool:
    """Return whether a task and its successor would write to one directory: both at a time could destroy its data."""
    return any(
        network_drives.writes_alone(volume)
        if volume.on_drive
        else volume.exclusive or (volume.host_path and not volume.read_only)
        for volume in spec.volumes
    )


def pace_of(spec: WorkloadSpec) -> Rollout:
    """Return the bounds of a rolling update. Tasks that write to a directory that stays get no other beside them."""
    return without_surge(spec.rollout) if writes_alone(spec) else spec.rollout


def without_surge(rollout: Rollout) -> Rollout:
    """Return the bounds of a rolling update that stops each task before it starts the replacement."""
    return replace(rollout, max_surge=0, max_surge_percent=0)


def trial_size(record: WorkloadRecord, replicas: int) -> int:
    """Return how many new tasks are tried before the others follow, 0 if none: a rollback is no experiment."""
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
    """Return how many slots are begun at a time, 0 if the bounds alone say that. A rollback does not dawdle."""
    rollout = pace_of(record.spec)
    if record.rollback_of or rollout.strategy not in (RolloutStrategy.ROLLING_UPDATE, RolloutStrategy.CANARY):
        return 0
    if rollout.batch_size:
        return rollout.batch_size
    return max(1, _at_once(rollout, replicas)) if rollout.pause_s else 0


def hold_back(
    view: View, record: WorkloadRecord, census: Census, course: Course, slots: Sequence[Slot], now_ms: int
) -> None:
    """Let those of `slots` that may not change yet aim at what they have; empty ones among them are to be filled.

    A blocked second database server changes last, because its task cannot prove the new template.
    Otherwise the first to change are those that serve nobody. Of tasks that belong to their nodes, those on nodes out
    of reach are the last, and no trial: they are given up when it is their turn, so all would be over before anything
    was tried.
    """
    if course.open_max is None:
        return
    begun = sum(1 for slot in slots if slot.begun)
    rest = [slot for slot in slots if not slot.begun]
    bound = record.spec.mode is WorkloadMode.PER_NODE
    away = [slot for slot in rest if bound and slot.away]
    within = [slot for slot in rest if not (bound and slot.away)]
    within.sort(key=lambda slot: (is_second_server(slot), _serves(slot), slot.number))
    open_max = max(0, course.open_max - begun)
    held = [*within[open_max:], *away] if course.trial else [*within, *away][open_max:]
    for slot in held:
        generation = slot.occupants[-1].task.desired.task_generation if slot.occupants else course.fallback
        template = find_template(view, record, generation) if generation else None
        if template is not None:
            slot.aim(generation, template.restart_policy, now_ms)
        elif slot.occupants:
            slot.aim(generation, record.spec.restart_policy, now_ms)
        census.slots[slot.number] = slot


def let_leave(view: View, record: WorkloadRecord, course: Course, slots: Sequence[Slot], now_ms: int) -> None:
    """Let old tasks that have to leave their nodes move as they are, if the rollout does not get to them.

    Else a drain would wait for a template that never becomes ready. A slot whose new task is being tried is left to the
    rollout until that has failed.
    """
    busy = any(slot.begun and not slot.updated for slot in slots)
    for slot in slots:
        old = next((o for o in slot.occupants if o.outdated and o.draining and o.available), None)
        if old is None or slot.updated or not (course.failed or (course.stalled and busy and not slot.begun)):
            continue
        generation = old.task.desired.task_generation
        template = find_template(view, record, generation)
        if template is not None:
            slot.aim(generation, template.restart_policy, now_ms)


def _serves(slot: Slot) -> bool:
    return any(occupant.available for occupant in slot.occupants)


def _at_once(rollout: Rollout, replicas: int) -> int:
    return rollout.surge_of(replicas) + replicas - rollout.available_least(replicas)
