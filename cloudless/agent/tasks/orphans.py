"""Track and remove orphans: the processes and containers whose task has no journal entry.

An orphan may belong to a task that is still assigned, so it is removed only after the complete list of assignments has
arrived. Files that an orphan may be using are kept until it has stopped.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Coroutine, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from loguru import logger

from cloudless.agent.config import AgentLimits
from cloudless.agent.tasks.executor_registry import Executors
from cloudless.agent.tasks.file_injection import TaskFiles
from cloudless.agent.tasks.mount_sources import TaskMounts
from cloudless.core.model import Instance
from cloudless.core.tasks.state_machine_types import LocalTask


@dataclass(slots=True)
class Orphans:
    """The orphans of a node. The runner updates `tasks`."""

    tasks: Mapping[str, LocalTask]
    executors: Executors
    files: TaskFiles
    mounts: TaskMounts | None
    limits: AgentLimits
    spawn: Callable[[Coroutine[Any, Any, None]], object]
    listed: set[str] | None = None
    """The IDs of the assigned tasks, or None until the first complete list has arrived."""
    found: dict[str, Instance] = field(default_factory=dict)
    """The orphans that can still be adopted, by task ID."""
    _stopping: set[str] = field(default_factory=set)

    def list_ids(self) -> list[str]:
        return sorted(self._stopping | self.found.keys())

    def may_run(self, task_id: str) -> bool:
        """Return whether a task may still be using its resources, even if its journal entry was lost."""
        return any(task_id in known for known in (self.tasks, self.found, self._stopping, self.listed or ()))

    def match(self, instances: Iterable[Instance], executors: Collection[str]) -> dict[str, Instance | None]:
        """Return the latest instance of each task that uses one of `executors`, and record the rest as orphans."""
        latest: dict[str, Instance] = {}
        for instance in instances:
            if instance.task_id not in latest or latest[instance.task_id].attempt < instance.attempt:
                latest[instance.task_id] = instance
        tasks = (task for task in self.tasks.values() if task.desired.spec.executor.value in executors)
        matches = {task.id: latest.pop(task.id, None) for task in tasks}
        self.found.update(latest)
        if self.tasks or latest:
            logger.info(
                "recovered {} tasks from the journal, of which {} are still running; also found {} orphaned tasks",
                len(self.tasks),
                sum(match is not None and match.running for match in matches.values()),
                len(latest),
            )
        return matches

    def remove_unlisted(self) -> None:
        if self.listed is not None:
            for task_id in sorted(self.found.keys() - self.listed - self.tasks.keys()):
                self._stopping.add(task_id)
                self.spawn(self._remove(self.found.pop(task_id)))

    def sweep_folders(self) -> None:
        """Start deleting the downloaded folders that no task mounts, unless an orphan may be using them."""
        if self.mounts is not None and self.listed is not None and not self.found and not self._stopping:
            self.spawn(self.mounts.folders.sweep())

    async def _remove(self, orphan: Instance) -> None:
        await self.executors.remove_orphan(orphan, self.limits.exit_margin_s, self.limits.remove_retry_s)
        self._stopping.discard(orphan.task_id)
        await self.files.sweep(self.may_run)
        self.sweep_folders()
