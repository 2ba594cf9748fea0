"""Keep two tasks from writing to the database in a declared path at the same time."""

from __future__ import annotations

from pathlib import Path

from cloudless.agent.tasks.image_volumes.databases import find_database
from cloudless.agent.tasks.image_volumes.ledger import name_destination, slot_key_of
from cloudless.agent.tasks.image_volumes.state import ImageVolumeState
from cloudless.agent.tasks.volume_use import MAY_RUN
from cloudless.core.model import TaskDesired, TaskState
from cloudless.core.tasks.image_paths import Cover, find_cover
from cloudless.core.tasks.local_task import LocalTask
from cloudless.core.volumes.databases import SERVER_MARKERS
from cloudless.errors import ExecutorAway


class Exclusion:
    """The checks raise ExecutorAway, so that the task tries again without counting a failure."""

    def __init__(self, state: ImageVolumeState) -> None:
        self._state = state
        self._admitted: dict[str, int] = {}

    def admit(self, task_id: str, attempt: int) -> None:
        """Record that a starting attempt has passed the checks, and counts as a writer from now on."""
        self._admitted[task_id] = attempt

    def forget(self, task_id: str) -> None:
        """Forget a task that has been removed."""
        self._admitted.pop(task_id, None)

    async def require_turn(self, task: TaskDesired, path: str, directory: Path, owner_id: str = "") -> None:
        """Wait for the slot's other tasks and for the task `owner_id`.

        Two tasks may overlap in a rollout that starts the new task first, if the directory contains no database.
        """
        for other in self._list_writers(task):
            is_related = other.id == owner_id or slot_key_of(other.desired) == slot_key_of(task)
            if is_related and (not other.wanted or await find_database(directory)):
                raise ExecutorAway(f"waiting for task {other.id} to stop because it uses the data in {path}")

    async def require_single_server(self, task: TaskDesired, path: str, cover: Cover, directory: Path) -> None:
        """Wait while another replica uses the directory of a database server inside the same volume or host path."""
        if cover.volume.shared:
            return
        for other in self._list_writers(task):
            theirs = find_cover(other.desired.spec, path)
            if theirs is None or other.desired.workload_uid != task.workload_uid or theirs.path != cover.path:
                continue
            if name_destination(other.desired, theirs) != name_destination(task, cover):
                continue
            has_docker_volume = any(entry.path == path for entry in self._state.list_entries(other.id))
            if not has_docker_volume and (database := await find_database(directory)) in SERVER_MARKERS.values():
                raise ExecutorAway(
                    f"waiting for task {other.id} to stop because it uses the {database} data in {path}; "
                    "run one replica, or give each replica a persistent volume"
                )

    def _list_writers(self, task: TaskDesired) -> list[LocalTask]:
        return [
            other
            for other in self._state.list_tasks().values()
            if other.id != task.id
            and other.state in MAY_RUN
            and (other.state is not TaskState.STARTING or self._admitted.get(other.id) == other.attempt)
        ]
