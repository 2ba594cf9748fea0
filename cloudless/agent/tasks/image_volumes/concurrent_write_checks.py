"""Prevent two tasks from writing to the same database files at the same time. The checks cover the paths that an image
declares with `VOLUME`.
"""

from __future__ import annotations

from pathlib import Path

from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.image_volumes.database_scanner import find_database
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import get_destination_key, slot_key_of
from cloudless.agent.tasks.volumes.locks import MAY_RUN
from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.image_volume_paths import Cover, find_enclosing_mount
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.core.volumes.database_detection import SERVER_MARKERS
from cloudless.errors import ExecutorUnavailable


class WriterChecks:
    """Checks for conflicting writers before a task mounts a `VOLUME` path.

    The checks raise ExecutorUnavailable, so the start is retried without counting as a failure.
    """

    def __init__(self, state: ImageVolumeState) -> None:
        self._state = state
        self._admitted: dict[str, int] = {}

    def admit(self, task_id: str, attempt: int) -> None:
        """Record that a task attempt has permission to write to its `VOLUME` paths."""
        self._admitted[task_id] = attempt

    def forget(self, task_id: str) -> None:
        """Discard the state of a task that has been removed."""
        self._admitted.pop(task_id, None)

    async def require_exclusive_access(self, task: TaskDesired, path: str, directory: Path, owner_id: str = "") -> None:
        """Raise ExecutorUnavailable if the directory of a `VOLUME` path is still used by a related task, such as the
        task that is being replaced. Related tasks are the tasks in the same slot and the task `owner_id`.

        If the directory contains no database, two tasks may overlap during a rollout that starts the new task first.
        """
        for other in self._list_writers(task):
            is_related = other.id == owner_id or slot_key_of(other.desired) == slot_key_of(task)
            if is_related and (not other.wanted or await find_database(directory)):
                raise ExecutorUnavailable(
                    f"the data in {path} is in use by task {other.id}; waiting for that task to stop"
                )

    async def require_single_server(self, task: TaskDesired, path: str, cover: Cover, directory: Path) -> None:
        """Raise ExecutorUnavailable if another replica uses the same database directory. The directory can be in a
        volume or in a host path.
        """
        if cover.volume.shared:
            return
        for other in self._list_writers(task):
            other_cover = find_enclosing_mount(other.desired.spec, path)
            if other_cover is None or other.desired.workload_uid != task.workload_uid or other_cover.path != cover.path:
                continue
            if get_destination_key(other.desired, other_cover) != get_destination_key(task, cover):
                continue
            has_docker_volume = any(entry.path == path for entry in self._state.list_entries(other.id))
            if not has_docker_volume and (database := await find_database(directory)) in SERVER_MARKERS.values():
                raise ExecutorUnavailable(
                    f"waiting for task {other.id} to stop because it is using the {database} database in {path}; run "
                    "only one replica, or give each replica its own persistent volume"
                )

    def _list_writers(self, task: TaskDesired) -> list[LocalTask]:
        return [
            other
            for other in self._state.list_tasks().values()
            if other.id != task.id
            and other.state in MAY_RUN
            and (other.state is not TaskState.STARTING or self._admitted.get(other.id) == other.attempt)
        ]
