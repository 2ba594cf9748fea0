"""Take a snapshot of each protected group before a release, and delete the snapshots that are no longer retained."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.storage_interface import Disk, PoolSnapshot
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.core.model import UndoSnapshot, WorkloadRecord
from cloudless.core.plan import Change
from cloudless.core.standbys.groups import VolumeGroup, is_pooled
from cloudless.core.standbys.pending_releases import list_pending_releases, list_snapshot_dependents
from cloudless.core.standbys.snapshot_cleanup import index_by_volume
from cloudless.core.standbys.snapshot_ids import build_snapshot_id
from cloudless.core.standbys.standby_choice import check_pool
from cloudless.core.standbys.undo_snapshots import (
    admit_after_failure,
    admit_releases,
    build_undo_snapshots,
    describe_release,
)
from cloudless.core.volumes.volume_lookup import find_copies
from cloudless.errors import CloudlessError, Unavailable

CAPTURE_TIMEOUT_S = 20.0
RETRY_DELAY_S = 1.0
REQUIRED_RETRY_PERIOD_S = 10.0
"""The time between the captures for a workload that a failed snapshot blocks."""


@dataclass(frozen=True, slots=True)
class _Capture:
    release_ids: frozenset[str]
    snapshots: Mapping[str, UndoSnapshot]
    job: Job
    started_s: float


class UndoSnapshotter:
    def __init__(self, context: StandbyContext) -> None:
        self._context = context
        self._captures: dict[tuple[str, ...], _Capture] = {}

    def reconcile(self, groups: Sequence[VolumeGroup]) -> list[Change | None]:
        """Start and cancel the calls to agents, and return the changes to commit."""
        for ids in sorted(self._captures.keys() - {group.ids for group in groups}):
            self._captures.pop(ids).job.cancel()
        namespaces = {group.namespace for group in groups}
        pending = {namespace: list_pending_releases(self._context.view, namespace) for namespace in namespaces}
        return [self._advance(group, pending[group.namespace]) for group in groups]

    def _advance(self, group: VolumeGroup, pending: Mapping[str, WorkloadRecord]) -> Change | None:
        view = self._context.view
        admitted = [set(record.admitted_releases) for record in group.records]
        waiting = {id: record for id, record in pending.items() if not any(id in ids for ids in admitted)}
        capture = self._captures.get(group.ids)
        is_retry = not waiting and any(record.snapshot_error for record in group.records)
        if capture is not None and not (capture.release_ids <= waiting.keys() if capture.release_ids else is_retry):
            self._captures.pop(group.ids).job.cancel()
            self._context.jobs.start(f"deleting old undo snapshots of {group.describe()}", self._prune(group))
            capture = None
        if is_retry:
            return self._retry(group, pending)
        if all(pending.keys() <= ids for ids in admitted):
            return None
        pooled = tuple(volume for volume in group.volumes if is_pooled(view, volume.record))
        if not waiting or not pooled:  # The volumes are new, or their protection has only just started.
            return admit_releases(group, pending, {})
        label = describe_release(view, group.namespace, waiting.values())
        if error := check_pool(view, group.node_id, group.agent_id) or (capture and describe_failure(capture.job)):
            is_required = bool(list_snapshot_dependents(view, group.namespace))
            return admit_after_failure(
                group, pending, label, error, self._context.clock.wall_ms(), is_required=is_required
            )
        if capture is None:
            capture = self._captures[group.ids] = self._start_capture(VolumeGroup(pooled), frozenset(waiting), label)
        return admit_releases(group, pending, capture.snapshots) if capture.job.done() else None

    def _retry(self, group: VolumeGroup, pending: Mapping[str, WorkloadRecord]) -> Change | None:
        """Repeat a failed snapshot while a workload requires it. Further failures are not recorded."""
        view, capture = self._context.view, self._captures.get(group.ids)
        if not (dependents := list_snapshot_dependents(view, group.namespace)):
            return admit_releases(group, pending, {})
        if capture is not None:
            if not describe_failure(capture.job):
                return admit_releases(group, pending, capture.snapshots) if capture.job.done() else None
            if self._context.clock.monotonic_s() < capture.started_s + REQUIRED_RETRY_PERIOD_S:
                return None
        pooled = tuple(volume for volume in group.volumes if is_pooled(view, volume.record))
        if pooled and not check_pool(view, group.node_id, group.agent_id):
            # The other workloads of the release may have started already.
            label = f"the migration of {describe_release(view, group.namespace, dependents)}"
            self._captures[group.ids] = self._start_capture(VolumeGroup(pooled), frozenset(), label)
        return None

    def _start_capture(self, group: VolumeGroup, release_ids: frozenset[str], label: str) -> _Capture:
        context, now_ms = self._context, self._context.clock.wall_ms()
        snapshot_id = build_snapshot_id(context.term, context.clock.monotonic_s(), "undo")
        snapshots = [
            PoolSnapshot(volume_id=id, id=snapshot_id, captured_at_ms=now_ms, undo=True, label=label)
            for id in group.ids
        ]
        job = context.jobs.start(f"taking an undo snapshot of {group.describe()}", self._capture(group, snapshots))
        return _Capture(
            release_ids, build_undo_snapshots(group, snapshot_id, label, now_ms), job, context.clock.monotonic_s()
        )

    async def _capture(self, group: VolumeGroup, snapshots: Sequence[PoolSnapshot]) -> None:
        reason = f"node {group.node_id} did not take the snapshot within {CAPTURE_TIMEOUT_S:g} s"
        try:
            async with asyncio.timeout(CAPTURE_TIMEOUT_S):
                while True:
                    try:
                        return await self._context.storage.capture(Disk(group.node_id, group.agent_id), snapshots)
                    except CloudlessError as error:
                        if not error.retryable:
                            raise
                        reason = error.message
                    await self._context.clock.sleep(RETRY_DELAY_S)
        except TimeoutError as error:
            raise Unavailable(reason) from error

    async def _prune(self, group: VolumeGroup) -> None:
        """Delete the unrecorded snapshots that are older than a recorded snapshot. The next release retries."""
        view, storage, disk = self._context.view, self._context.storage, Disk(group.node_id, group.agent_id)
        retained_ids = {snapshot.id for record in group.records for snapshot in record.undo_snapshots}
        newest_id = max(retained_ids, default="")
        directory_ids = {copy.held.id for name in group.names for copy in find_copies(view, group.namespace, name)}
        listed = await storage.list_snapshots(disk)
        owned = (snapshot for snapshot in listed if snapshot.undo and snapshot.volume_id in directory_ids)
        if expired := [snapshot for snapshot in owned if snapshot.id < newest_id and snapshot.id not in retained_ids]:
            await storage.delete_snapshots(disk, index_by_volume(expired))
