"""Sample the writes and the connections of one attempt, which `core.tasks.migration_progress` evaluates."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, Collection, Mapping
from pathlib import Path

from cloudless.adapters.host.task_activity.connections import observe_sockets
from cloudless.adapters.host.task_activity.writes import DirectoryScan, MountWatch
from cloudless.agent.state.volumes import data_path
from cloudless.agent.tasks.port_checks import is_visible
from cloudless.agent.tasks.probes import Prober
from cloudless.core.model import ExecutorKind, TaskProgress, TaskState
from cloudless.core.tasks.migration_progress import (
    CHECK_MARGIN_S,
    Check,
    ProgressTracker,
    Sample,
    list_database_ports,
)
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import Clock

SAMPLE_PERIOD_S = 1.0
IDLE_SAMPLE_PERIOD_S = 2.0
CHECK_WAITS_MAX = 10


class ProgressSampler:
    def __init__(
        self,
        clock: Clock,
        tasks: Mapping[str, LocalTask],
        data_dir: Path,
        probes: Prober,
        task_id: str,
        declared_paths: Collection[str],
    ) -> None:
        self._clock = clock
        self._tasks = tasks
        self._probes = probes
        self._task = task = tasks[task_id]
        desired = task.desired
        writable = [volume for volume in desired.spec.volumes if not volume.read_only]
        self._mount_paths = [v.mount_path for v in writable if v.persistent or v.host_path or v.on_drive]
        self._mount_paths += declared_paths
        self._scans = {
            volume_id: DirectoryScan(data_path(data_dir, volume_id, volume) / volume.sub_path, volume.mount_path)
            for volume in writable
            if (volume_id := desired.volume_ids.get(volume.name))
        }
        self._ports = list_database_ports(desired.spec.env)
        self._mounts: MountWatch | None = None

    async def follow(self) -> AsyncGenerator[TaskProgress, None]:
        """Yield the progress after each sample."""
        task = self._task
        is_server = bool(task.desired.step or task.desired.is_awaited_job or task.desired.spec.ports)
        tracker = ProgressTracker(task.attempt_started_s, self._clock.monotonic_s(), is_server=is_server)
        while True:
            await self._await_end_of_check()
            offset_s = self._clock.monotonic_s() - time.monotonic()
            sample = await asyncio.to_thread(self._take_sample, self._list_shared_volume_ids(), offset_s)
            log = self._probes.get_check_log(task.id)
            checks = [Check(*check) for check in log.ended]
            checks += [Check(started_s, sample.at_s, has_timed_out=True) for started_s in log.running]
            progress = tracker.update(sample, checks, log.granted_until_s)
            yield progress
            await self._await_next_sample(IDLE_SAMPLE_PERIOD_S if progress is TaskProgress.NONE else SAMPLE_PERIOD_S)

    async def _await_next_sample(self, period_s: float) -> None:
        """A sample has only the time of the latest activity, so one is taken before each check can hide it."""
        now_s = self._clock.monotonic_s()
        due_times_s = self._probes.get_check_log(self._task.id).due_s.values()
        waits_s = [due_s - now_s - CHECK_MARGIN_S for due_s in due_times_s if due_s - now_s > 2 * CHECK_MARGIN_S]
        await self._clock.sleep(min([period_s, *waits_s]))

    async def _await_end_of_check(self) -> None:
        """The activity of a check can be attributed to it only after it has ended."""
        for _ in range(CHECK_WAITS_MAX):
            if self._probes.get_check_log(self._task.id).is_idle(self._clock.monotonic_s() - 2 * CHECK_MARGIN_S):
                return
            await self._clock.sleep(CHECK_MARGIN_S)

    def _list_shared_volume_ids(self) -> set[str]:
        others = (task for task in self._tasks.values() if task.id != self._task.id)
        running = (task.desired for task in others if task.state in (TaskState.RUNNING, TaskState.STOPPING))
        return {
            desired.volume_ids[volume.name]
            for desired in running
            for volume in desired.spec.volumes
            if volume.name in desired.volume_ids and not volume.read_only
        }

    def _take_sample(self, shared_ids: Collection[str], offset_s: float) -> Sample:
        """Runs in a thread, where `offset_s` converts the system's monotonic time to the time of the agent's clock."""

        def read_clock() -> float:
            return time.monotonic() + offset_s

        task, spec = self._task, self._task.desired.spec
        writes = {}
        for volume_id, scan in self._scans.items():
            found = scan.list_writes(read_clock())
            writes.update({write.path: write for write in found if volume_id not in shared_ids})
        if not is_visible(task):
            return Sample(read_clock(), list(writes.values()))
        self._mounts = self._mounts or MountWatch(task.pid, self._mount_paths)
        writes.update({write.path: write for write in self._mounts.list_writes(read_clock())})
        has_own_network = spec.executor is ExecutorKind.DOCKER and not spec.container.host_network
        connections, is_listening = observe_sockets(task.pid, self._ports, read_clock, has_own_network=has_own_network)
        return Sample(read_clock(), list(writes.values()), connections, is_listening)
