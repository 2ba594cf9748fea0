"""Report whether the tasks that may be migrating data are making progress.

Only pre-deploy steps, awaited jobs and tasks that have never been ready are observed. Most tasks are ready before the
first sample, so the code that takes the samples is loaded on demand.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Coroutine, Mapping
from contextlib import aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from cloudless.agent.tasks.probes import Prober
from cloudless.core.model import TaskProgress, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.ports import Clock

FIRST_SAMPLE_S = 1.0


@dataclass(slots=True)
class _Watch:
    attempt: int
    progress: TaskProgress = TaskProgress.MEASURING
    loop: asyncio.Task[None] | None = None


class ProgressWatch:
    """Observes the attempts that may be migrating. `on_change` receives the ID of a task that needs a new report."""

    def __init__(
        self,
        clock: Clock,
        tasks: Mapping[str, LocalTask],
        data_dir: Path,
        probes: Prober,
        list_declared_paths: Callable[[LocalTask], Collection[str]],
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        on_change: Callable[[str], None],
        *,
        is_enabled: bool,
    ) -> None:
        self._is_enabled = is_enabled
        self._clock = clock
        self._tasks = tasks
        self._data_dir = data_dir
        self._probes = probes
        self._list_declared_paths = list_declared_paths
        self._spawn = spawn
        self._on_change = on_change
        self._watches: dict[str, _Watch] = {}

    def find(self, task: LocalTask) -> TaskProgress:
        watch = self._watches.get(task.id)
        if watch is None:
            return TaskProgress.MEASURING if self._may_be_migrating(task) else TaskProgress.NONE
        return watch.progress

    def is_working(self, task: LocalTask) -> bool:
        return self.find(task).is_working

    def update(self, task: LocalTask) -> None:
        """Start or stop observing a task, depending on its current state."""
        watch = self._watches.get(task.id)
        if watch is not None and (watch.attempt != task.attempt or task.state is not TaskState.RUNNING):
            self.forget(task.id)
        elif watch is not None and watch.loop is not None and not self._may_be_migrating(task):
            self.forget(task.id)
            if task.ready and watch.progress.is_working:
                self._watches[task.id] = _Watch(task.attempt, TaskProgress.FINISHED)
        if self._may_be_migrating(task) and task.id not in self._watches:
            watch = self._watches[task.id] = _Watch(task.attempt)
            watch.loop = self._spawn(self._run(task.id, watch))

    def forget(self, task_id: str) -> None:
        watch = self._watches.pop(task_id, None)
        if watch is not None and watch.loop is not None:
            watch.loop.cancel()

    def _may_be_migrating(self, task: LocalTask) -> bool:
        is_starting = not (task.ready or task.down_since_ms)
        is_running = task.state is TaskState.RUNNING and task.wanted
        return self._is_enabled and is_running and (is_starting or task.desired.step > 0 or task.desired.is_awaited_job)

    async def _run(self, task_id: str, watch: _Watch) -> None:
        await self._clock.sleep(FIRST_SAMPLE_S)
        from cloudless.agent.tasks.progress_sampler import ProgressSampler

        declared_paths = self._list_declared_paths(self._tasks[task_id])
        sampler = ProgressSampler(self._clock, self._tasks, self._data_dir, self._probes, task_id, declared_paths)
        async with aclosing(sampler.follow()) as results:
            async for progress in results:
                if progress is not watch.progress:
                    watch.progress = progress
                    self._on_change(task_id)
