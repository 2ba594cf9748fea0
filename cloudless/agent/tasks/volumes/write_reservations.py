"""Track which tasks on this node are allowed to write to each volume claim.

A task stays admitted across all its restarts. When the task ends, its slot keeps a reservation, so that a blocked task
cannot acquire the claim before the replacement starts. Nothing is stored on disk: after an agent restart, the journal
shows which tasks have run.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.core.volumes.write_conflicts import Overlap, find_overlaps, list_writable_claims
from cloudless.ports import Clock

RESERVATION_S = 15.0
"""How long the slot of a finished task stays reserved while the leader has not assigned a replacement."""

SlotId = tuple[str, str, int]
"""Namespace, workload and slot number."""
Peer = tuple[SlotId, str]
"""The slot of another writer, and the name of the claim that both tasks write to."""


@dataclass(slots=True)
class Writer:
    """A task that is allowed to write to a claim.

    - `found_empty`: a claim was empty when the task was admitted, so the task may be about to create a database.
    - `peers`: other instances of the same server that were seen running alongside this task or its predecessor.
    - `unconfirmed_attempt`: the previous agent process was starting this attempt, and may not have admitted it.
    - `has_exited`: the task has exited without being stopped.
    """

    desired: TaskDesired
    found_empty: bool = False
    peers: set[Peer] = field(default_factory=set)
    unconfirmed_attempt: int = 0
    ended_s: float | None = None
    has_exited: bool = False


class ClaimWriters:
    """Tracks which of the node's tasks write to claims. The runner updates `tasks`."""

    def __init__(self, tasks: Mapping[str, LocalTask], clock: Clock) -> None:
        self._tasks = tasks
        self._clock = clock
        self._writers: dict[str, Writer] = {}

    def recover(self) -> None:
        """Rebuild the list of tasks that write to volume claims, using the agent's journal."""
        for task in self._tasks.values():
            if list_writable_claims(task.desired.spec.volumes):
                if _has_run(task):
                    self._writers[task.id] = Writer(task.desired)
                elif task.state is TaskState.STARTING:
                    self._writers[task.id] = Writer(task.desired, found_empty=True, unconfirmed_attempt=task.attempt)

    def add(self, desired: TaskDesired, peers: set[Peer], *, found_empty: bool) -> None:
        """Record that a task may write to its volume claims. The task takes over the reservation of its slot."""
        self.release_slot(desired)
        self._writers[desired.id] = Writer(desired, found_empty, peers)

    def release_slot(self, desired: TaskDesired) -> None:
        """Release the volume claims that are still reserved for finished tasks of the same replica."""
        for predecessor in self.list_predecessors(desired):
            if predecessor.ended_s is not None:
                del self._writers[predecessor.desired.id]

    def confirm(self, task_id: str) -> bool:
        """Return whether a task that is about to start is already registered as a writer of its volume claims."""
        if task_id in self._writers and self._writers[task_id].unconfirmed_attempt:
            del self._writers[task_id]
        return task_id in self._writers

    def refresh(self) -> list[Writer]:
        """Update and return the list of tasks that write to volume claims."""
        for task in self._tasks.values():
            if not is_final(task.state) and _has_run(task) and list_writable_claims(task.desired.spec.volumes):
                self._writers.setdefault(task.id, Writer(task.desired)).unconfirmed_attempt = 0
        self._writers = {task_id: writer for task_id, writer in self._writers.items() if self._update(writer)}
        slots = {_slot_of(writer.desired) for writer in self._writers.values()}
        for writer in self._writers.values():
            writer.peers = {peer for peer in writer.peers if peer[0] in slots}
        return list(self._writers.values())

    def list_predecessors(self, desired: TaskDesired) -> list[Writer]:
        """List the other tasks of the same replica that have write access to volume claims."""
        same_slot = (writer for writer in self._writers.values() if _slot_of(writer.desired) == _slot_of(desired))
        return [writer for writer in same_slot if writer.desired.id != desired.id]

    def list_conflicts(self, desired: TaskDesired, *, was_blocked: bool) -> list[tuple[Writer, Overlap]]:
        """List the tasks of other replicas that write to the same volume directories as this task.

        The result includes the reservations that apply to the task. A reservation without a replacement applies only to
        a task that `was_blocked`, so that a new workload can start immediately after the old workload is stopped. No
        reservation applies to a task whose own slot has a writer, because two replacements would block each other.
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
        """Return whether a task still holds write access to its volume claims. If the task has finished, also record
        its end time.

        A finished task keeps its access for `RESERVATION_S` seconds, or for as long as its replacement is waiting.
        """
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
        """Return whether a replacement for the given task is waiting for write access to its volumes."""
        pending = (task for task in self._tasks.values() if task.id not in self._writers and not is_final(task.state))
        return any(
            _slot_of(task.desired) == _slot_of(writer.desired) and list_overlaps(task.desired, writer.desired)
            for task in pending
        )


def list_overlaps(desired: TaskDesired, other: TaskDesired) -> list[Overlap]:
    """Return the directories that both tasks write to. Directories that `desired` mounts with `shared: true` are
    excluded.
    """
    overlaps = find_overlaps(desired.spec.volumes, other.spec.volumes) if desired.namespace == other.namespace else ()
    return [overlap for overlap in overlaps if desired.volume_ids.get(overlap.mount.name) in other.volume_ids.values()]


def identify_peer(writer: Writer, overlap: Overlap) -> Peer:
    """Return the replica slot and the claim name that identify a task that shares a volume directory with another task.
    The result is stored in `Writer.peers`.
    """
    return _slot_of(writer.desired), overlap.mount.claim


def _has_run(task: LocalTask) -> bool:
    return task.state is TaskState.RUNNING or task.started_at_ms > 0 or task.exit_code >= 0 or task.signal > 0


def _slot_of(desired: TaskDesired) -> SlotId:
    return desired.namespace, desired.workload, desired.slot
