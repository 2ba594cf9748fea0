"""Carry out the active conversions, failovers and reverts. `core.standbys.switch_steps` makes the decisions."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from cloudless.coordinator.standbys.context import StandbyContext
from cloudless.coordinator.standbys.retries import retry
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.coordinator.state.job_runner import Job, describe_failure
from cloudless.core.backups.volumes.replay_result import ReplayResult
from cloudless.core.backups.wal.failover import find_failover_stream
from cloudless.core.model import HeldVolume, SwitchKind, SwitchPhase, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.standbys.failover_replays import needs_replay
from cloudless.core.standbys.groups import VolumeGroup
from cloudless.core.standbys.switch_records import abort_switch, find_reserved_id, get_switch
from cloudless.core.standbys.switch_steps import SwitchFacts, plan_switch_step
from cloudless.core.standbys.undo_snapshots import find_source_id
from cloudless.errors import Unavailable

REPORT_TIMEOUT_S = 60.0


class SwitchRunner:
    def __init__(self, context: StandbyContext, observe: Callable[[VolumeGroup], SwitchFacts]) -> None:
        self._context = context
        self._observe = observe
        self._jobs: dict[tuple[str, str, SwitchPhase], Job] = {}
        self._replays: dict[str, ReplayResult] = {}

    def reconcile(self, switches: Sequence[VolumeGroup]) -> list[Change | None]:
        """Start and cancel the calls to agents, and return the changes to commit."""
        active = {_build_key(group): group for group in switches}
        for key in [key for key in self._jobs if key not in active]:
            self._jobs.pop(key).cancel()
        if not switches:
            self._replays.clear()
        return [self._advance(group) for group in switches]

    def _advance(self, group: VolumeGroup) -> Change | None:
        context, job = self._context, self._jobs.get(_build_key(group))
        error = describe_failure(job) if job is not None else ""
        facts = replace(
            self._observe(group), prepared=job is not None and job.done() and not error, replays=self._replays
        )
        step = plan_switch_step(context.view, group, facts)
        if job is not None and not step.needs_agent and get_switch(group.records[0]).with_release:
            self._jobs.pop(_build_key(group)).cancel()  # A node that returns gets new attempts.
        if step.needs_agent and error:
            return abort_switch(context.view, group, error)
        if step.needs_agent and job is None:
            self._jobs[_build_key(group)] = context.jobs.start(f"preparing {group.describe()}", self._prepare(group))
        return step.change

    async def _prepare(self, group: VolumeGroup) -> None:
        for record in group.records:
            await retry(self._context.clock, partial(self._call_agent, record))
        switch = get_switch(group.records[0])
        if switch.kind is not SwitchKind.CONVERT or switch.phase is SwitchPhase.STOPPING:
            await self._context.clock.sleep(REPORT_TIMEOUT_S)  # The node's report ends the phase, and cancels this job.
            raise Unavailable(f"node {switch.node_id} has not reported the new directory")

    async def _call_agent(self, record: VolumeRecord) -> None:
        view, storage, switch = self._context.view, self._context.storage, get_switch(record)
        disk = Disk(switch.node_id, switch.agent_id)
        if switch.kind is SwitchKind.CONVERT:
            await storage.convert(disk, record.id, final=switch.phase is SwitchPhase.STOPPING)
            return
        directory = HeldVolume(
            id=switch.id,
            namespace=record.namespace,
            name=record.name,
            created_at_ms=switch.ordered_at_ms,
            database=record.database,
            pooled=not find_reserved_id(record, switch),
        )
        source_id = find_source_id(record, switch.snapshot_id)
        if not needs_replay(switch):
            await storage.clone(disk, source_id, switch.snapshot_id, directory)
            return
        if stream := find_failover_stream(view, record, switch.node_id):
            result = await storage.clone_and_replay(disk, source_id, switch.snapshot_id, directory, stream)
        else:
            await storage.clone(disk, source_id, switch.snapshot_id, directory)
            result = ReplayResult(error="streaming has ended")
        self._replays[switch.id] = result
        self._context.jobs.wake()


def _build_key(group: VolumeGroup) -> tuple[str, str, SwitchPhase]:
    switch = get_switch(group.records[0])
    return switch.order, switch.id, switch.phase
