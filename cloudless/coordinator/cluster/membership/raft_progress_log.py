"""Share each etcd member's Raft progress with the other coordinators and save it on disk.

Progress is sent with every peer heartbeat and is used to detect an outdated copy of a data directory
(`core.cluster.membership.stale_member_detection`). The index reported for the local member is one period old, which
ensures that it is in the local log, because etcd may apply an entry shortly before writing it to disk. If the disk
hangs for longer and the node crashes, the member may be replaced unnecessarily, but no write is lost.

Heartbeats also carry the sender's state digest. A coordinator whose digest differs from the majority's twice in a row
exits, because its database is damaged. Its member is replaced at the next start.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.etcd_process.raft_progress import LogProgress
from cloudless.coordinator.cluster.membership.members import Members
from cloudless.coordinator.cluster.peers.raft_progress import ProgressTable
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core.cluster.membership.address_change import MemberAddress
from cloudless.core.cluster.membership.stale_member_detection import MemberProgress, find_divergence
from cloudless.errors import DataDamaged
from cloudless.ports import Clock

SAVE_PERIOD_S = 2.0
INDEX_SAVE_PERIOD_S = 30.0
"""The period if only Raft indexes have changed. Running coordinators still report the current indexes."""


class ProgressRecorder:
    """Saves the members' Raft progress and addresses to disk if they have changed."""

    def __init__(self, own_id: str, path: Path, table: ProgressTable, members: Members, replica: Replica) -> None:
        self._own_id = own_id
        self._path = path
        self._table = table
        self._members = members
        self._replica = replica
        self._seen: MemberProgress | None = None
        self._written: LogProgress | None = None
        self._checks_since_write = 0
        self._divergence = ""

    async def run(self, clock: Clock) -> None:
        """Periodically save the Raft progress to disk, and check that the coordinators have the same cluster state
        checksum.

        Raises DataDamaged if the local state differs from the majority's state.
        """
        save_failed = False
        while True:
            try:
                await self._save()
                save_failed = False
            except OSError as error:  # e.g. a full disk; the other coordinators still have the progress
                if not save_failed:
                    logger.warning("cannot save the Raft progress of the etcd members: {}", error)
                save_failed = True
            await self._compare()
            await clock.sleep(SAVE_PERIOD_S)

    async def _compare(self) -> None:
        """Compare the local state digest with the digests of the other coordinators. Also publish the latest local
        digest.
        """
        replica, peer_digests = self._replica, dict(self._table.states)
        local_digests = {revision: replica.find_digest(revision) for revision, _ in peer_digests.values()}
        previous_divergence = self._divergence
        self._divergence = find_divergence(local_digests, peer_digests, self._members.voters())
        if previous_divergence and self._divergence:
            written = self._written or LogProgress()
            await asyncio.to_thread(replace(written, doubt=self._divergence).write, self._path)
            raise DataDamaged(
                f"the etcd data of coordinator {self._own_id} is corrupted: {self._divergence}",
                hint="restart the coordinator; it will archive its data and replace its etcd member",
            )
        if replica.loaded.is_set():
            self._table.own_state = replica.machine.revision, replica.machine.digest

    async def _save(self) -> None:
        status = self._members.status
        own = next((m for m in self._members.list if status and m.id == status.member_id), None)
        if status is None or own is None:
            return
        reached = self._seen
        self._seen = MemberProgress(f"{status.member_id:x}", status.raft_applied_index)
        progress = LogProgress(
            reached=reached or self._table.own,
            peer_url=own.peer_urls[0] if own.peer_urls else "",
            heard=dict(self._table.reached),
            addresses={
                record.id: record.api_address
                for record in self._replica.machine.coordinators.values()
                if record.id != self._own_id and record.api_address
            },
            members={
                member.name: MemberAddress(f"{member.id:x}", member.peer_urls[0].partition("://")[2], member.is_learner)
                for member in self._members.list
                if member.name and member.peer_urls
            },
        )
        self._table.own = reached or self._table.own
        self._checks_since_write += 1
        if self._is_write_due(progress):
            await asyncio.to_thread(progress.write, self._path)
            self._written, self._checks_since_write = progress, 0

    def _is_write_due(self, progress: LogProgress) -> bool:
        if self._written is None or _drop_indexes(progress) != _drop_indexes(self._written):
            return True
        return progress != self._written and self._checks_since_write * SAVE_PERIOD_S >= INDEX_SAVE_PERIOD_S


def _drop_indexes(progress: LogProgress) -> LogProgress:
    reached = progress.reached and replace(progress.reached, raft_index=0)
    heard = {name: replace(position, raft_index=0) for name, position in progress.heard.items()}
    return replace(progress, reached=reached, heard=heard)
