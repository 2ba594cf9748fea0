"""The host name of a replica's container, which programs such as message brokers store in their data.

The agent reports the name of each container, and uses it again when it restarts the task. The leader passes the name on
to the replica's next task (`core.orchestration.volumes.replica_hostnames`). The name is not part of the task template,
so recording it restarts nothing.
"""

from __future__ import annotations

from collections.abc import Iterable

from cloudless.core.model import ExecutorKind, TaskDesired, TaskState
from cloudless.core.tasks.state_machine_types import LocalTask

INITIAL_HOSTNAMES_ANNOTATION = "cloudless.io/initial-hostnames"
"""The host names of the containers that a workload has taken over, separated by commas and in slot order."""
INFERRED_HOSTNAME_ANNOTATION = "cloudless.io/inferred-hostname"
"""The value of `spec.hostname` if the Compose conversion has chosen it. An existing replica keeps its name instead."""

_CONTAINER_STATES = (TaskState.STARTING, TaskState.RUNNING, TaskState.STOPPING)


def keeps_hostname(task: TaskDesired) -> bool:
    """Return whether a task is a replica whose host name outlives its container.

    A program with access to Docker finds its own container by its host name, which must therefore be the container ID.
    """
    container = task.spec.container
    if task.run or task.spec.executor is not ExecutorKind.DOCKER:
        return False
    if container.host_network or container.sidecar_of.shares_network:
        return False
    return not any(volume.host_path.endswith("/docker.sock") for volume in task.spec.volumes)


def choose_container_hostname(task: LocalTask, tasks: Iterable[LocalTask]) -> str:
    """Return the host name for a task's next container, or "" for the default. `tasks` are the tasks of its node.

    The assigned name is not used while the task's predecessor still runs with it. The leader cannot decide this,
    because only the agent determines whether the two tasks overlap.
    """
    if not keeps_hostname(task.desired):
        return ""
    name = task.hostname or task.desired.hostname
    siblings = (other for other in tasks if other.desired.workload_uid == task.desired.workload_uid)
    is_taken = any(other.id != task.id and _is_using(other, name, task) for other in siblings)
    return "" if is_taken else name


def _is_using(other: LocalTask, name: str, starting: LocalTask) -> bool:
    """If two tasks with the same assigned name start concurrently, the older task gets the name."""
    if other.state not in _CONTAINER_STATES:
        return False
    if other.hostname:
        return other.hostname == name
    return other.desired.hostname == name and other.desired.created_at_ms < starting.desired.created_at_ms
