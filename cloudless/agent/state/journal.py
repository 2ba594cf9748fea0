"""Store the agent's state on disk. The state consists of the tasks and the latest leader term and store revision that
the agent has seen.

There is one file per task and one file for the agent's own state (`head`). Each file is synced and then renamed into
place, so a crash leaves either the old or the new content. Every file has a checksum. A corrupt file is moved to
`quarantine/` and logged, and the other files are still loaded. A lost entry therefore affects only one task, which the
executor and the coordinator still track, and never prevents the agent from starting.

Every write raises OSError if the disk is not writable or hangs, and the caller must handle that error.
"""

from __future__ import annotations

import asyncio
import functools
import zlib
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any, TypeVar

from google.protobuf.message import DecodeError, Message
from loguru import logger

from cloudless.adapters.host.durable_files import write_durably
from cloudless.agent.state.bounded_writes import WriteTimeout
from cloudless.agent.state.migration import migrate_head
from cloudless.core.cluster.seeds.address_cache import KnownCoordinator
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators
from cloudless.core.model import IdentityRecord, TaskDesired, TaskObserved
from cloudless.core.record_migration import migrate_report
from cloudless.core.tasks.disconnect_timeout import LastContact
from cloudless.core.tasks.state_machine import observe
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.rpc.codec import Malformed, from_message, to_message
from cloudless.rpc.v1 import agent_pb2, objects_pb2

FORMAT = 1
WRITE_TIMEOUT_S = 20.0
_MAGIC = b"CLJ1"

T = TypeVar("T")
M = TypeVar("M", bound=Message)


@dataclass(frozen=True, slots=True, kw_only=True)
class AgentState:
    """The agent's own persistent state, which is stored separately from its tasks.

    `incarnation` increases with every agent start. `coordinators` lists the coordinators that the cluster has
    announced. `place` identifies where the agent was running when a coordinator last admitted it (see `StartGuard`).
    """

    cluster_id: str = ""
    term_seen: int = 0
    revision_seen: int = 0
    incarnation: int = 0
    coordinators: tuple[KnownCoordinator, ...] = ()
    agent_id: str = ""
    last_contact: LastContact = field(default_factory=LastContact)
    fence_lease: LastContact = field(default_factory=LastContact)
    place: str = ""
    enrolled: EnrolledCoordinators = field(default_factory=EnrolledCoordinators)


class Journal:
    """Reads and writes the journal files in the data directory.

    The async methods use a dedicated thread pool. Call `close` when finished.
    """

    def __init__(self, data_dir: Path, *, threads_max: int) -> None:
        self._data_dir = data_dir
        self._tasks_dir = data_dir / "journal"
        self._threads = ThreadPoolExecutor(threads_max, thread_name_prefix="journal")
        self._head_lock = asyncio.Lock()
        self._timeout = WriteTimeout(WRITE_TIMEOUT_S)

    async def load(self) -> tuple[AgentState, tuple[LocalTask, ...]]:
        """Load the agent's state and tasks. Unreadable files are quarantined and logged."""
        return await asyncio.get_running_loop().run_in_executor(self._threads, self._load)

    async def save(self, task: LocalTask) -> None:
        """Write a task to disk durably. Raises OSError. Must not be called concurrently for the same task."""
        entry = _to_entry(task)
        await self._run(_write, self._tasks_dir / task.id, entry)

    async def delete(self, task_id: str) -> None:
        """Delete a task's journal entry if it exists. Raises OSError."""
        await self._run(functools.partial((self._tasks_dir / task_id).unlink, missing_ok=True))

    async def save_head(self, head: AgentState) -> None:
        """Durably write the agent-wide state, such as the cluster ID and agent ID, to the journal. Raises OSError."""
        entry = agent_pb2.JournalHead(
            format=FORMAT,
            cluster_id=head.cluster_id,
            term_seen=head.term_seen,
            revision_seen=head.revision_seen,
            incarnation=head.incarnation,
            agent_id=head.agent_id,
            heard_s=head.last_contact.heard_s,
            heard_boot_id=head.last_contact.boot_id,
            lease_renewed_s=head.fence_lease.heard_s,
            lease_boot_id=head.fence_lease.boot_id,
            place=head.place,
            coordinators=[
                agent_pb2.LearnedCoordinator(
                    id=coordinator.id, address=coordinator.address, confirmed_ms=coordinator.confirmed_ms
                )
                for coordinator in head.coordinators
            ],
            enrolled=encode_enrolled(head.enrolled),
        )
        # Shielded because a canceled session would release the lock while a thread is still writing the file.
        await asyncio.shield(self._write_head(entry))

    async def _write_head(self, entry: agent_pb2.JournalHead) -> None:
        async with self._head_lock:
            await self._run(_write, self._data_dir / "head", entry)

    def close(self) -> None:
        self._threads.shutdown(wait=False)

    def _load(self) -> tuple[AgentState, tuple[LocalTask, ...]]:
        with suppress(OSError):
            self._tasks_dir.mkdir(mode=0o700, exist_ok=True)
        tasks = []
        for path in sorted(self._tasks_dir.iterdir()) if self._tasks_dir.is_dir() else ():
            if path.name.startswith("."):
                # This is a temporary file from an interrupted write.
                with suppress(OSError):
                    path.unlink()
                continue
            task = self._read_or_quarantine(path, lambda path: _from_entry(path.name, _read(path, _ENTRY)))
            if task is not None:
                tasks.append(task)
        head = self._read_or_quarantine(self._data_dir / "head", _read_head)
        return head or AgentState(), tuple(tasks)

    def _read_or_quarantine(self, path: Path, read: Callable[[Path], T]) -> T | None:
        try:
            return read(path)
        except FileNotFoundError:
            return None
        except (OSError, Malformed) as error:
            logger.error("cannot read journal file {}, moving it to quarantine: {}", path.name, error)
            with suppress(OSError):
                quarantine = self._data_dir / "quarantine"
                quarantine.mkdir(mode=0o700, exist_ok=True)
                path.replace(quarantine / path.name)
            return None

    async def _run(self, function: Callable[..., T], *arguments: Any) -> T:
        loop = asyncio.get_running_loop()
        return await self._timeout.run(lambda: loop.run_in_executor(self._threads, function, *arguments))


_ENTRY = agent_pb2.JournaledTask


def _read_head(path: Path) -> AgentState:
    entry = _read(path, agent_pb2.JournalHead)
    migrate_head(entry)
    return AgentState(
        cluster_id=entry.cluster_id,
        term_seen=entry.term_seen,
        revision_seen=entry.revision_seen,
        incarnation=entry.incarnation,
        coordinators=tuple(
            KnownCoordinator(known.id, known.address, known.confirmed_ms) for known in entry.coordinators
        ),
        agent_id=entry.agent_id,
        last_contact=LastContact(entry.heard_s, entry.heard_boot_id),
        fence_lease=LastContact(entry.lease_renewed_s, entry.lease_boot_id),
        place=entry.place,
        enrolled=decode_enrolled(entry.enrolled),
    )


def decode_enrolled(message: agent_pb2.EnrolledCoordinators) -> EnrolledCoordinators:
    """Decode the list of enrolled coordinators from its protobuf message. Raises Malformed."""
    return EnrolledCoordinators(
        message.revision, tuple(from_message(record, IdentityRecord) for record in message.records)
    )


def encode_enrolled(enrolled: EnrolledCoordinators) -> agent_pb2.EnrolledCoordinators:
    records = [to_message(record, objects_pb2.IdentityRecord) for record in enrolled.records]
    return agent_pb2.EnrolledCoordinators(revision=enrolled.revision, records=records)


def _to_entry(task: LocalTask) -> agent_pb2.JournaledTask:
    return agent_pb2.JournaledTask(
        format=FORMAT,
        desired=to_message(task.desired, objects_pb2.TaskDesired),
        observed=to_message(observe(task, node_id=task.desired.node_id, host=""), objects_pb2.TaskObserved),
        retries=task.retries,
        listed=task.listed,
        backoff_until_s=task.backoff_until_s,
        ailing=task.unhealthy,
        unready=task.unready,
        held_up=task.held_up,
        fence_expired=task.fence_expired,
    )


def _from_entry(name: str, entry: agent_pb2.JournaledTask) -> LocalTask:
    desired = from_message(entry.desired, TaskDesired)
    observed = migrate_report(from_message(entry.observed, TaskObserved))
    if desired.id != name or observed.task_id != name:
        raise Malformed(
            f"the journal entry for task {desired.id!r} is invalid: its task IDs do not match the entry name"
        )
    return LocalTask(
        desired=desired,
        state=observed.state,
        attempt=observed.attempt,
        retries=entry.retries,
        sequence=observed.sequence,
        listed=entry.listed,
        ports=observed.ports,
        backoff_until_s=entry.backoff_until_s,
        pid=observed.pid,
        exit_code=observed.exit_code,
        signal=observed.signal,
        message=observed.message,
        reason_code=observed.reason_code,
        started_at_ms=observed.started_at_ms,
        finished_at_ms=observed.finished_at_ms,
        ready=observed.ready,
        ready_since_ms=observed.ready_since_ms,
        probe_failures=observed.probe_failures,
        unhealthy=entry.ailing,
        unready=entry.unready,
        readiness_failure=observed.readiness_failure,
        crash_history=observed.crash_history,
        down_since_ms=observed.down_since_ms,
        hostname=observed.hostname,
        page_error=observed.page_error,
        held_up=entry.held_up,
        fence_expired=entry.fence_expired,
        repeated=max(0, observed.attempt - 1 - observed.restarts),
    )


def _read(path: Path, message_class: type[M]) -> M:
    content = path.read_bytes()
    payload = content[8:]
    if content[:4] != _MAGIC or int.from_bytes(content[4:8], "big") != zlib.crc32(payload):
        raise Malformed("the checksum does not match")
    message = message_class()
    try:
        message.ParseFromString(payload)
    except (DecodeError, ValueError) as error:
        raise Malformed(str(error)) from error
    if not 1 <= getattr(message, "format", 0) <= FORMAT:
        raise Malformed("the file was written by a newer version of cloudless")
    return message


def _write(path: Path, message: Message) -> None:
    payload = message.SerializeToString()
    content = _MAGIC + zlib.crc32(payload).to_bytes(4, "big") + payload
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    write_durably(path, content)


async def start_incarnation(head: AgentState, journal: Journal, wall_ms: int, new_agent_id: str) -> AgentState:
    """Increment the agent's restart counter (the incarnation number), and save it in the journal.

    The new number is at least the wall clock time, so it increases even if the previous number was never written to
    disk.
    """
    incarnation = max(head.incarnation + 1, wall_ms)
    head = replace(head, incarnation=incarnation, agent_id=head.agent_id or new_agent_id)
    try:
        await journal.save_head(head)
    except OSError as error:
        logger.error("cannot write to the data directory: {}; no tasks will be started", error.strerror or error)
    return head
