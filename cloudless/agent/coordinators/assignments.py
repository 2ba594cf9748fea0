"""Validate assignments from a coordinator before applying them.

An agent must never revert to older state. It rejects assignments from a lagging coordinator, from an earlier term or
from another cluster. It also rejects incremental changes to a task list that it does not have.

`AssignmentGate` persists the cluster ID and the highest term and revision before it applies a message, unless the disk
fails or hangs. A crash between the two steps is harmless, because each session starts with a complete task list.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, replace
from typing import Protocol

from loguru import logger

from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.agent.state.journal import AgentState, Journal, decode_enrolled
from cloudless.core.cluster.seeds.address_cache import KnownCoordinator
from cloudless.core.identity.trusted_coordinators import choose_newer_list as follow_enrolled
from cloudless.core.model import TaskDesired
from cloudless.core.model.storage.standby_download import StandbyDownload
from cloudless.core.tasks.disconnect_timeout import LastContact
from cloudless.rpc.codec import Malformed, from_message
from cloudless.rpc.v1.agent_pb2 import Assignments, EnrolledCoordinators


class MessageRejected(Exception):
    """Raised when a coordinator's message is rejected, which also invalidates the session's task list.

    `kind` is used as a metric label.
    """

    def __init__(self, kind: str, message: str) -> None:
        self.kind = kind
        super().__init__(message)


class AssignmentHandler(Protocol):
    """Applies validated assignments. Implemented by `tasks.runner.TaskRunner`."""

    def assign(self, desired: TaskDesired) -> None:
        """Apply the desired state of one task."""
        ...

    def unassign(self, task_id: str) -> None:
        """Stop and remove a task that is no longer assigned to this node."""
        ...

    def unassign_others(self, listed: set[str]) -> None:
        """Stop and remove all tasks on this node except the tasks with the given IDs."""
        ...


@dataclass(slots=True)
class Cursor:
    """A session's position in the assignment stream.

    `next_sequence` is the next expected sequence number, or 0 if a complete task list is expected.
    """

    next_sequence: int = 0


class AssignmentGate:
    """Validates coordinator messages against the cluster ID, term and revision that the agent has already seen.

    `head` is the journal head, which stores these values.
    """

    def __init__(self, head: AgentState, journal: Journal, node_id: str) -> None:
        self.head = head
        self._journal = journal
        self._writer = CacheWriter(self._write_head)
        self._write_error = ""
        self._node_id = node_id
        self.is_standby_downloading = False
        self.delete_volumes: Callable[..., None] = lambda volume_ids, purge: None
        self.on_ca_pins: Callable[[Sequence[str], int], None] = lambda pins, revision: None
        self.on_standby_downloads: Callable[[Collection[StandbyDownload]], None] = lambda downloads: None

    def check_cluster(self, cluster_id: str) -> None:
        """Raise MessageRejected if the coordinator and this agent belong to different clusters."""
        if self.head.cluster_id and cluster_id != self.head.cluster_id:
            raise MessageRejected(
                "foreign-cluster",
                f"the coordinator belongs to cluster {cluster_id or '?'}, but this agent belongs to "
                f"cluster {self.head.cluster_id}",
            )

    def check_coordinator(self, coordinator_id: str) -> None:
        """Raise MessageRejected if the coordinator's identity has been revoked."""
        if self.head.enrolled.is_revoked(coordinator_id):
            raise MessageRejected("revoked", f"{coordinator_id} was revoked")

    def check(self, message: Assignments, cursor: Cursor) -> None:
        """Validate a task assignment message, and store the next expected sequence number in `cursor`.

        Raises MessageRejected if the message is stale or out of sequence.
        """
        if 0 < message.term < self.head.term_seen:  # term 0 means no leader yet, after all coordinators restarted
            raise MessageRejected(
                "stale-term",
                f"received task assignments from a stale leader: leader term {message.term} is older than term "
                f"{self.head.term_seen}",
            )
        if message.revision < self.head.revision_seen:
            raise MessageRejected(
                "stale-revision",
                f"received stale task assignments: store revision {message.revision} is older than revision "
                f"{self.head.revision_seen}",
            )
        if message.kind == Assignments.COMPLETE:
            cursor.next_sequence = message.sequence + 1
        elif message.kind != Assignments.INCREMENTAL:
            raise MessageRejected(
                "unknown-kind",
                f"received a task assignment message of type {message.kind}, which this agent version does not support",
            )
        elif message.sequence != cursor.next_sequence or cursor.next_sequence == 0:
            raise MessageRejected(
                "sequence-gap",
                f"received an assignment message out of order: expected sequence number {cursor.next_sequence}, got "
                f"{message.sequence}",
            )
        else:
            cursor.next_sequence += 1

    async def apply(self, message: Assignments, cursor: Cursor, runner: AssignmentHandler) -> None:
        """Apply a message with task assignments from the coordinator. The message is validated, its term and revision
        are persisted, and its tasks are passed to `runner`.

        Raises MessageRejected if the message is stale or out of sequence.
        """
        self.check(message, cursor)
        await self._save_head(
            replace(self.head, term_seen=max(message.term, self.head.term_seen), revision_seen=message.revision)
        )
        listed = set()
        for item in message.tasks:
            listed.add(item.id)
            desired = self._decode_task(item)
            if desired is not None:
                runner.assign(desired)
        for task_id in message.removed_task_ids:
            runner.unassign(task_id)
        if message.kind == Assignments.COMPLETE:
            runner.unassign_others(listed | set(message.unreadable_task_ids))
        if message.deleted_volume_ids:
            self.delete_volumes(message.deleted_volume_ids, purge=True)
        if message.trashed_volume_ids:
            self.delete_volumes(message.trashed_volume_ids, purge=False)
        self.is_standby_downloading = message.is_standby_downloading
        try:
            self.on_standby_downloads([from_message(item, StandbyDownload) for item in message.standby_downloads])
        except Malformed as error:
            logger.error("cannot decode the list of standby downloads; keeping the previous list: {}", error)

    async def join_cluster(self, cluster_id: str, location: str = "") -> None:
        await self._save_head(replace(self.head, cluster_id=cluster_id, place=location or self.head.place))

    async def save_last_contact(self, contact: LastContact) -> None:
        await self._save_head(replace(self.head, last_contact=contact))

    async def save_fence_lease(self, renewal: LastContact) -> None:
        await self._save_head(replace(self.head, fence_lease=renewal))

    async def learn_coordinators(self, known: tuple[KnownCoordinator, ...]) -> None:
        await self._save_head(replace(self.head, coordinators=known))

    async def learn_enrolled(self, message: EnrolledCoordinators) -> None:
        """Update the agent's list of authorized coordinators and their identities. A malformed list is logged and
        ignored.
        """
        self.on_ca_pins(message.ca_pins, message.revision)
        try:
            enrolled = follow_enrolled(self.head.enrolled, decode_enrolled(message))
        except Malformed as error:
            logger.error("cannot decode the list of enrolled coordinators; keeping the previous list: {}", error)
            return
        if enrolled.records != self.head.enrolled.records:
            await self._save_head(replace(self.head, enrolled=enrolled))

    def _decode_task(self, item: object) -> TaskDesired | None:
        """Decode an assigned task, or return None if the task is malformed or belongs to another node.

        In both cases, any running attempt of the task is left untouched.
        """
        try:
            desired = from_message(item, TaskDesired)  # type: ignore[arg-type]
        except Malformed as error:
            logger.error("cannot decode a task assignment; leaving the task unchanged: {}", error)
            return None
        if desired.node_id != self._node_id or not desired.id:
            logger.error(
                "ignoring task {task} because it is assigned to node {}, not to this node",
                desired.node_id,
                task=desired.id,
            )
            return None
        return desired

    async def _save_head(self, head: AgentState) -> None:
        if head == self.head:
            return
        # Update the in-memory copy first, because it must take effect even if the disk write fails.
        self.head = head
        await self._writer.flush()

    async def _write_head(self) -> None:
        try:
            await self._journal.save_head(self.head)
        except OSError as error:
            if str(error) != self._write_error:
                logger.warning("cannot save the agent's cluster state to the journal: {}", error.strerror or error)
            self._write_error = str(error)
        else:
            self._write_error = ""
