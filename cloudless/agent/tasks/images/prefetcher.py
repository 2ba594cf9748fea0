"""Fetch the image of a task's replacement while the task is still running.

The leader requests the image in `TaskDesired.prefetch`, and stops the task when the agent reports that the fetch is
complete (`core.orchestration.prefetch`). Nothing is journaled, so a restarted agent repeats the fetch.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from dataclasses import dataclass, replace
from itertools import count
from typing import Any

from loguru import logger

from cloudless.adapters.docker.executor import DockerExecutor
from cloudless.agent.state.registry_logins import RegistryLogins
from cloudless.agent.tasks.executor_registry import Executors
from cloudless.core.backoff import compute_backoff
from cloudless.core.model import ExecutorKind, ImagePullPolicy, PrefetchStatus, TaskDesired, TaskSpec
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final
from cloudless.errors import ExecutorError, ExecutorUnavailable, PermanentError
from cloudless.observability.secret_filter import redact_registered
from cloudless.ports import Clock, StartRequest

RETRY_FIRST_S = 1.0
RETRY_MAX_S = 60.0
TEMPORARY_FAILURES_MAX = 4
"""The number of consecutive temporary errors after which a fetch is reported as failed. It is still retried."""
MESSAGE_LENGTH_MAX = 1_000
PATHS_MAX = 32
_ID_SUFFIX = ".next"
"""Distinguishes a prefetch from the attempts of its task in the executor's requests and status messages."""


@dataclass(slots=True)
class _Prefetch:
    old_task: TaskDesired
    status: PrefetchStatus
    fetch_task: asyncio.Task[None] | None = None
    replacement_id: str = ""
    """The task that has used the fetched image, or "" if no task has used it yet."""


class ImagePrefetcher:
    """Runs the prefetches of the node's tasks. `report` sends a new status report for a task."""

    def __init__(
        self,
        executors: Executors,
        logins: RegistryLogins | None,
        clock: Clock,
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        report: Callable[[str], None],
    ) -> None:
        self._executors = executors
        self._logins = logins
        self._clock = clock
        self._spawn = spawn
        self._report = report
        self._prefetches: dict[str, _Prefetch] = {}

    def update(self, task: LocalTask) -> None:
        """Start or cancel a task's prefetch. A completed prefetch is kept for the task's replacement."""
        request, existing = task.desired.prefetch, self._prefetches.get(task.id)
        is_active = task.wanted and not is_final(task.state)
        if existing is not None and existing.old_task.prefetch == request and (is_active or existing.status.done):
            return
        self.forget(task.id)
        if request is not None and is_active:
            prefetch = self._prefetches[task.id] = _Prefetch(task.desired, PrefetchStatus(revision=request.revision))
            spec = TaskSpec(
                executor=ExecutorKind.DOCKER,
                image=request.image,
                image_digest=request.image_digest,
                image_pull_policy=request.image_pull_policy,
            )
            prefetch.fetch_task = self._spawn(self._run(prefetch, replace(task.desired, spec=spec)))

    def forget(self, task_id: str) -> None:
        if (prefetch := self._prefetches.pop(task_id, None)) is not None and prefetch.fetch_task is not None:
            prefetch.fetch_task.cancel()

    def find_status(self, task_id: str) -> PrefetchStatus | None:
        prefetch = self._prefetches.get(task_id)
        return prefetch.status if prefetch is not None else None

    def set_progress(self, executor_task_id: str, message: str) -> None:
        """Record a status message from the executor if it belongs to a prefetch. A failed prefetch keeps its error."""
        if not executor_task_id.endswith(_ID_SUFFIX):
            return
        prefetch = self._prefetches.get(executor_task_id.removesuffix(_ID_SUFFIX))
        if prefetch is not None and message and not (prefetch.status.done or prefetch.status.failed):
            self._set_status(prefetch, message)

    def avoid_second_pull(self, request: StartRequest, desired: TaskDesired) -> StartRequest:
        """Let the first attempt of a replacement use the prefetched image, even if the pull policy is ALWAYS.

        Only the first replacement may use the image. Later tasks in the same slot pull the image again.
        """
        if request.attempt > 1 or request.spec.image_pull_policy is not ImagePullPolicy.ALWAYS:
            return request
        matches = [p for p in self._prefetches.values() if p.status.done and _is_replacement(desired, p.old_task)]
        if not matches or any(prefetch.replacement_id not in ("", desired.id) for prefetch in matches):
            return request
        for prefetch in matches:
            prefetch.replacement_id = desired.id
        return replace(request, spec=replace(request.spec, image_pull_policy=ImagePullPolicy.IF_NOT_PRESENT))

    async def _run(self, prefetch: _Prefetch, replacement: TaskDesired) -> None:
        for failures in count(1):
            try:
                declared_paths = await self._fetch(replacement)
            except (ExecutorError, OSError) as error:
                level = "WARNING" if failures == 1 else "DEBUG"
                logger.log(level, "task {task}: prefetch failed: {}", error, task=replacement.id)
                is_persistent = failures >= TEMPORARY_FAILURES_MAX and not isinstance(error, ExecutorUnavailable)
                failed = is_persistent or isinstance(error, PermanentError)
                self._set_status(prefetch, str(error), failed=failed or prefetch.status.failed)
            else:
                prefetch.status = replace(prefetch.status, declared_paths=declared_paths[:PATHS_MAX])
                return self._set_status(prefetch, "", done=True)
            await self._clock.sleep(compute_backoff(failures, RETRY_FIRST_S, RETRY_MAX_S))

    async def _fetch(self, replacement: TaskDesired) -> tuple[str, ...]:
        """Fetch an image, and return its `VOLUME` paths."""
        request = StartRequest(
            task_id=replacement.id + _ID_SUFFIX,
            attempt=1,
            spec=replacement.spec,
            labels={"namespace": replacement.namespace},
            login=self._logins.find(replacement) if self._logins is not None else None,
        )
        executor = self._executors.get(LocalTask(desired=replacement))
        await executor.prepare(request)
        if not isinstance(executor, DockerExecutor):
            return ()
        return tuple(await executor.anonymous_volumes.list_declared_paths(request))

    def _set_status(self, prefetch: _Prefetch, message: str, *, done: bool = False, failed: bool = False) -> None:
        status = replace(
            prefetch.status, message=redact_registered(message)[:MESSAGE_LENGTH_MAX], done=done, failed=failed
        )
        if status != prefetch.status:
            prefetch.status = status
            self._report(prefetch.old_task.id)


def _is_replacement(replacement: TaskDesired, old_task: TaskDesired) -> bool:
    generation = old_task.prefetch.generation if old_task.prefetch is not None else 0
    is_same_slot = (replacement.workload_uid, replacement.slot) == (old_task.workload_uid, old_task.slot)
    return is_same_slot and replacement.task_generation == generation
