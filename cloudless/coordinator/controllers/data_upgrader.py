"""Rehearse and run the conversions that `core.backups.restores.data_upgrades` plans. A new leader repeats the step."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from functools import partial

from cloudless.coordinator.controllers.volume_restorer import MESSAGE_LENGTH_MAX
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.group_commit import Committer
from cloudless.coordinator.state.job_runner import Job, JobRunner, describe_failure
from cloudless.core.backups.restores import data_upgrades, steps
from cloudless.core.keys import Kind
from cloudless.core.model import RestorePhase, VolumeRecord
from cloudless.core.plan import Change
from cloudless.core.volumes.volume_lookup import StoredVolume
from cloudless.errors import Unavailable
from cloudless.ports import Clock

POLL_PERIOD_S = 1.0
REPORT_TIMEOUT_S = 60.0

Convert = Callable[[VolumeRecord], Awaitable[float]]
"""Runs the current step on the volume's node, and returns its duration in seconds."""


class DataUpgrader:
    def __init__(self, replica: Replica, convert: Convert, clock: Clock) -> None:
        self._replica = replica
        self._convert = convert
        self._clock = clock
        self._jobs: dict[tuple[str, RestorePhase], Job] = {}
        self._rehearsals_s: dict[str, float] = {}

    async def run(self, term: int, committer: Committer) -> None:
        self._jobs.clear()
        runner = JobRunner(self._replica, committer, self._clock)
        await runner.run(
            partial(self._reconcile, runner), lambda applied: bool(self._jobs) or Kind.VOLUME in applied.kinds
        )

    async def _reconcile(self, runner: JobRunner) -> float | None:
        view, changes, needed = self._replica.machine, [], set()
        for volume in (volumes := data_upgrades.list_upgrading(view)):
            step, restore = (
                data_upgrades.plan_upgrade_step(view, volume, self._clock.wall_ms()),
                steps.get_restore(volume),
            )
            changes.append(self._follow(runner, volume) if step.needs_agent else step.change)
            if step.needs_agent:
                needed.add((restore.id, restore.phase))
        for key in self._jobs.keys() - needed:
            self._jobs.pop(key).cancel()
            self._rehearsals_s.pop(key[0], None)
        await runner.commit(*changes)
        return POLL_PERIOD_S if volumes else None

    def _follow(self, runner: JobRunner, volume: StoredVolume) -> Change | None:
        restore = steps.get_restore(volume)
        if (job := self._jobs.get((restore.id, restore.phase))) is None:
            self._jobs[restore.id, restore.phase] = runner.start(
                f"upgrading volume {volume.record.name}", self._call_agent(volume)
            )
            return None
        if error := describe_failure(job):
            return steps.abort_restore(self._replica.machine, [volume], error[:MESSAGE_LENGTH_MAX])
        return data_upgrades.record_rehearsal(volume, self._rehearsals_s[restore.id]) if job.done() else None

    async def _call_agent(self, volume: StoredVolume) -> None:
        restore, duration_s = steps.get_restore(volume), await self._convert(volume.record)
        if restore.phase is RestorePhase.DOWNLOADING:
            self._rehearsals_s[restore.id] = duration_s
            return
        await self._clock.sleep(REPORT_TIMEOUT_S)  # The node's report cancels this job.
        raise Unavailable(f"node {restore.node_id} has not reported the converted data")
