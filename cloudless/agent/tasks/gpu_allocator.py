"""Allocate GPUs exclusively to tasks, and record the allocations in a file.

The file is written before the task starts, so the allocation survives an agent crash. It does not need to survive a
host crash, which stops all tasks. If only the file is lost, no GPUs are allocated until all tasks that might be using a
GPU have ended.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path

from loguru import logger

from cloudless.adapters.host.durable_files import atomic_writer
from cloudless.agent.tasks.volumes.locks import MAY_RUN
from cloudless.core.model import ExecutorKind, TaskDesired
from cloudless.core.tasks.gpus import Gpu, build_gpu_variables, choose_gpus, count_assigned_gpus
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import ExecutorUnavailable
from cloudless.ports import StartRequest


class GpuAllocator:
    """Tracks which GPUs are allocated to the node's tasks.

    The runner updates `tasks`. `find` returns the node's GPUs. `may_run` returns whether a task that is not in `tasks`
    may still be running.
    """

    def __init__(
        self,
        path: Path,
        tasks: Mapping[str, LocalTask],
        find: Callable[[], tuple[Gpu, ...]],
        may_run: Callable[[str], bool],
    ) -> None:
        self._path = path
        self._tasks = tasks
        self._find = find
        self._may_run = may_run
        self._allocations: dict[str, tuple[str, ...]] = {}
        self._untracked: dict[str, int] = {}
        self._saving = asyncio.Lock()

    def recover(self) -> None:
        """Load the GPU allocations that the previous agent process saved."""
        try:
            saved = json.loads(self._path.read_text(encoding="utf-8"))
            self._allocations = {str(task_id): tuple(map(str, ids)) for task_id, ids in saved.items()}
        except FileNotFoundError:
            pass
        except (OSError, ValueError, TypeError, AttributeError) as error:
            logger.warning("cannot read the GPU allocations from {}: {}", self._path, error)
        self._untracked = {
            task.id: task.attempt
            for task in self._tasks.values()
            if count_assigned_gpus(task.desired.spec)
            and self._may_be_running(task)
            and task.id not in self._allocations
        }

    def find_blocker(self, desired: TaskDesired) -> str:
        """Return the reason why the task must wait for GPUs, or "" if it does not have to wait."""
        count = count_assigned_gpus(desired.spec)
        if not count:
            return ""
        if untracked_id := self._find_untracked_task(desired.id):
            return (
                f"waiting for task {untracked_id} to stop because the agent cannot determine which GPUs that task uses"
            )
        free, all_gpus = self._find_free(desired.id), self._find()
        return (
            ""
            if len(free) >= count
            else f"waiting for free GPUs: the task needs {count}, but only {len(free)} of the node's "
            f"{len(all_gpus)} GPUs are free"
        )

    async def allocate(self, desired: TaskDesired) -> None:
        """Allocate the requested number of GPUs to a task.

        Raises ExecutorUnavailable if too few GPUs are free, and OSError if the allocation cannot be saved.
        """
        if blocker := self.find_blocker(desired):
            raise ExecutorUnavailable(blocker)
        if count := count_assigned_gpus(desired.spec):
            free = self._find_free(desired.id)
            if self._has_unallocated_gpu_task():
                free.reverse()  # a program without an allocation uses the first GPU by default
            chosen = choose_gpus(free, count, self._allocations.get(desired.id, ()))
            others = {task_id: ids for task_id, ids in self._allocations.items() if self._holds(task_id)}
            self._allocations = {**others, desired.id: tuple(gpu.id for gpu in chosen)}
            async with self._saving:
                await asyncio.to_thread(self._save, dict(self._allocations))

    def get_allocated(self, task: LocalTask) -> tuple[str, ...]:
        """Return the IDs of the GPUs that are allocated to a task."""
        return () if is_final(task.state) or not task.attempt else self._allocations.get(task.id, ())

    def add_to(self, request: StartRequest, desired: TaskDesired) -> StartRequest:
        """Add the task's allocated GPUs to a start request, and return the new request."""
        ids = self._allocations.get(desired.id, ()) if count_assigned_gpus(desired.spec) else ()
        if not ids:
            return request
        gpus = tuple(gpu for gpu in self._find() if gpu.id in ids)
        # A container sees only its own GPUs and may renumber them, so it needs no variables to select them.
        gpu_env = {} if desired.spec.executor is ExecutorKind.DOCKER else build_gpu_variables(gpus)
        return replace(request, gpus=gpus, env={**request.env, **gpu_env})

    def _find_free(self, task_id: str) -> list[Gpu]:
        """Return the GPUs that are not allocated to any other task."""
        others = (ids for other, ids in self._allocations.items() if other != task_id and self._holds(other))
        taken = {gpu_id for ids in others for gpu_id in ids}
        return [gpu for gpu in self._find() if gpu.id not in taken]

    def _has_unallocated_gpu_task(self) -> bool:
        """Return whether any task uses GPUs that are only counted, and therefore has no allocation."""
        specs = (task.desired.spec for task in self._tasks.values() if not is_final(task.state))
        return any(spec.requests.gpus > 0 and not spec.gives_gpus for spec in specs)

    def _holds(self, task_id: str) -> bool:
        task = self._tasks.get(task_id)
        return self._may_run(task_id) if task is None else not is_final(task.state)

    def _find_untracked_task(self, other_than: str) -> str:
        tasks: Iterable[LocalTask] = (self._tasks[task_id] for task_id in self._untracked if task_id in self._tasks)
        # A task that has started a new attempt no longer holds its old GPUs. Without this check, two tasks that were
        # starting before a crash would wait for each other.
        untracked = {task.id: task.attempt for task in tasks if task.attempt == self._untracked[task.id]}
        self._untracked = {
            task_id: attempt for task_id, attempt in untracked.items() if self._may_be_running(self._tasks[task_id])
        }
        return min(self._untracked.keys() - {other_than}, default="")

    @staticmethod
    def _may_be_running(task: LocalTask) -> bool:
        return task.attempt > 0 and task.state in MAY_RUN

    def _save(self, allocations: Mapping[str, tuple[str, ...]]) -> None:
        with atomic_writer(self._path, sync=False) as file:
            file.write(json.dumps(allocations).encode())
