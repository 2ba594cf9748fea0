"""Select the previous container whose files are carried over when a Compose container is recreated.

Docker Compose keeps a container, including the files that it wrote outside of volumes, until the service is updated or
recreated. In cloudless, files are therefore inherited when a task restarts. They are also inherited by a new task with
the same spec that either has the same generation (`compose stop` and `start`) or resumes its predecessor (`compose
restart`). With `TaskDesired.reuses_container`, a task that restarts keeps its container where possible, and needs no
copy.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cloudless.core.model import TaskDesired, TaskSpec
from cloudless.core.tasks.registry_digests import inline_digest
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.tasks.state_transitions import is_final


def list_predecessors(task: TaskDesired, tasks: Mapping[str, LocalTask]) -> tuple[str, ...]:
    """Return the IDs of the tasks from which a new container may inherit files.

    The preferred task comes first. Files are inherited from the last container of a task.
    """
    keeps_files = task.keeps_image_volumes and not task.discards_writable_layer
    if task.run or not keeps_files or task.spec.security_context.read_only_root:
        return ()
    earlier = (
        other
        for other in tasks.values()
        if (other.desired.workload_uid, other.desired.slot) == (task.workload_uid, task.slot)
        and other.desired.created_at_ms < task.created_at_ms
        and not other.desired.run
        and may_have_run(other)
    )
    previous = max(earlier, key=lambda other: (other.desired.created_at_ms, other.id), default=None)
    if previous is None or not is_final(previous.state) or not _is_same_spec(previous.desired.spec, task.spec):
        return (task.id,)
    if not set(task.protected_volume_ids) <= set(previous.desired.volume_ids.values()):
        # After a failover, move or revert, the files are outdated, and copying them would prolong the downtime.
        return (task.id,)
    continues = task.resumes or previous.desired.task_generation == task.task_generation
    return (task.id, previous.id) if continues else (task.id,)


def may_have_run(task: LocalTask) -> bool:
    """Return whether a container may have been created for a task. Its start time is reset with every attempt."""
    return task.attempt > 1 or task.started_at_ms > 0


def _is_same_spec(first: TaskSpec, second: TaskSpec) -> bool:
    """A workload can adopt its digest between two tasks, which does not change its image."""
    if inline_digest(first) == inline_digest(second):
        return True
    return first == replace(second, registry_digest="") or second == replace(first, registry_digest="")
