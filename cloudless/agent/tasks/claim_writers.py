"""Track the tasks on this node that were admitted to write to a claim.

A task stays admitted through all its restarts. When it ends, its slot keeps a reservation, so that a blocked task
cannot take the claim in the gap between a task and its replacement. Nothing is stored: after a restart of the agent,
the journal shows which tasks have run.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.local_task import LocalTask
from cloudless.core.tasks.states import is_final
from cloudless.core.volumes.writers import Overlap, find_overlaps, list_writable_claims
from cloudless.ports import Clock

RESERVATION_S = 15.0
"""How long the slot of an ended task stays reserved while the leader has not assigned a replacement."""

SlotId = tuple[str, str, int]
"""Namespace, workload and slot number."""
Peer = tuple[SlotId, str]
"""Another writer's slot, and the claim that both write to."""


@dataclass(slots=True)
class Writer:
    """An admitted task.

    `found_empty`: a claim was empty at the admission, so the task may be about to create a database.
    `peers`: the instances of the same server beside which the task, or its predecessor, was seen running.
    `unconfirmed_attempt`: the previous agent process was starting this attempt, and may not have admitted it.
    `has_exited`: the task has ended without being stopped.
    """

    desired: TaskDesired
    found_empty: bool = False
    peers: set[Peer] = field(default_factory=set)
    unconfirmed_attempt: int = 0
    ended_s: float | None = None
    has_exited: bool = False


class ClaimWriters:
    """The writers among the node's `tasks`, which the runner updates."""

    def __init__(self, tasks: Mapping[str, LocalTask], clock: Clock) -> None:
        self._tasks = tasks
        self._clock = clock
        self._writers: dict[str, Writer] = {}

    def recover(self) -> None:
        """Rebuild the writers from the tasks in the journal."""
        for task in self._tasks.values():
            if list_writable_claims(task.desired.spec.volumes):
                if _has_run(task):
                    self._writers[task.id] = Writer(task.desired)
                elif task.state is TaskState.STARTING:
                    self._writers[task.id] = Writer(task.desired, found_empty=True, unconfirmed_attempt=task.attempt)

    def add(self, desired: TaskDesired, peers: set[Peer], *, found_empty: bool) -> None:
        """Admit a task. It takes over the reservation of its slot."""
        self.release_slot(desired)
        self._writers[desired.id] = Writer(desired, found_empty, peers)

    def release_slot(self, desired: TaskDesired) -> None:
        """End the reservation of the task's slot."""
        for predecessor in self.list_predecessors(desired):
            if predecessor.ended_s is not None:
                del self._writers[predecessor.desired.id]

    def confirm(self, task_id: str) -> bool:
        """Return whether a task that is about to start was admitted before."""
        if task_id in self._writers and self._writers[task_id].unconfirmed_attempt:
            del self._writers[task_id]
        return task_id in self._writers

    def refresh(self) -> list[Writer]:
        """Reconcile the writers with the state of the tasks, and return them."""
        for task in self._tasks.values():
            if not is_final(task.state) and _has_run(task) and list_writable_claims(task.desired.spec.volumes):
                self._writers.setdefault(task.id, Writer(task.desired)).unconfirmed_attempt = 0
        self._writers = {task_id: writer for task_id, writer in self._writers.items() if self._update(writer)}
        slots = {_slot_of(writer.desired) for writer in self._writers.values()}
        for writer in self._writers.values():
            writer.peers = {peer for peer in writer.peers if peer[0] in slots}
        return list(self._writers.values())

    def list_predecessors(self, desired: TaskDesired) -> list[Writer]:
        """Return the other writers in the task's slot."""
        same_slot = (writer for writer in self._writers.values() if _slot_of(writer.desired) == _slot_of(desired))
        return [writer for writer in same_slot if writer.desired.id != desired.id]

    def list_rivals(self, desired: TaskDesired, *, was_blocked: bool) -> list[tuple[Writer, Overlap]]:
        """Return the writers of other slots that overlap with the task, including the reservations that apply to it.

        A reservation without a replacement applies only to a task that `was_blocked`, so that you can start a new
        workload directly after you stop the old workload. No reservation applies to a task whose own slot has a
        writer, because two replacements would block each other.
        """
        has_predecessor = bool(self.list_predecessors(desired))

        def applies(writer: Writer) -> bool:
            return writer.ended_s is None or (not has_predecessor and (was_blocked or self._has_replacement(writer)))

        others = (writer for writer in self._writers.values() if _slot_of(writer.desired) != _slot_of(desired))
        return [
            (writer, overlap)
            for writer in filter(applies, others)
            for overlap in list_overlaps(desired, writer.desired)
        ]

    def _update(self, writer: Writer) -> bool:
        """Record when a writer has ended, and return whether to keep it."""
        task = self._tasks.get(writer.desired.id)
        if writer.unconfirmed_attempt:
            starting = task is not None and task.state in (TaskState.STARTING, TaskState.STOPPING)
            return starting and task is not None and task.attempt == writer.unconfirmed_attempt
        if task is not None and not is_final(task.state):
            return True
        if writer.ended_s is None:
            writer.ended_s = self._clock.monotonic_s()
            writer.has_exited = task is not None and task.state is not TaskState.STOPPED
        return self._clock.monotonic_s() - writer.ended_s < RESERVATION_S or self._has_replacement(writer)

    def _has_replacement(self, writer: Writer) -> bool:
        """Return whether a task in the writer's slot is assigned and not admitted yet."""
        pending = (task for task in self._tasks.values() if task.id not in self._writers and not is_final(task.state))
        return any(
            _slot_of(task.desired) == _slot_of(writer.desired) and list_overlaps(task.desired, writer.desired)
            for task in pending
        )


def list_overlaps(desired: TaskDesired, other: TaskDesired) -> list[Overlap]:
    """Return where a task writes without `shared: true` to a directory that the other task writes to as well."""
    overlaps = find_overlaps(desired.spec.volumes, other.spec.volumes) if desired.namespace == other.namespace else ()
    return [overlap for overlap in overlaps if desired.volume_ids.get(overlap.mount.name) in other.volume_ids.values()]


def identify_peer(writer: Writer, overlap: Overlap) -> Peer:
    """Return the entry of `Writer.peers` for a rival."""
    return _slot_of(writer.desired), overlap.mount.claim


def _has_run(task: LocalTask) -> bool:
    return task.state is TaskState.RUNNING or task.started_at_ms > 0 or task.exit_code >= 0 or task.signal > 0


def _slot_of(desired: TaskDesired) -> SlotId:
    return desired.namespace, desired.workload, desired.slot
