"""The ports that this node's own tasks have just now, and which of them are closed."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass

from cloudless.core.model import TaskState
from cloudless.core.network.kernel.host import HostPort
from cloudless.core.network.service_map import ServiceMap
from cloudless.core.tasks.discovered_ports import is_discovered, list_discovered
from cloudless.core.tasks.local_task import LocalTask

LIVING = (TaskState.STARTING, TaskState.RUNNING, TaskState.STOPPING)


@dataclass(frozen=True, slots=True, kw_only=True)
class TaskPort:
    """A port of a living task. `container` are the addresses at which it has the number `inside`, if any."""

    task_id: str
    service: tuple[str, str]
    name: str
    port: HostPort
    fixed: bool = False
    container: tuple[str, ...] = ()
    inside: int = 0

    @property
    def discovered(self) -> bool:
        """Whether only our rules lead from it to the container: Docker knows nothing of it."""
        return is_discovered(self.name)


def attempt_key(task_id: str, attempt: int) -> str:
    return f"{task_id}/{attempt}"


def list_task_ports(
    tasks: Iterable[LocalTask], chosen: Mapping[str, Mapping[str, int]], containers: Mapping[str, tuple[str, ...]]
) -> list[TaskPort]:
    """Return the ports of living tasks. `chosen` has those of attempts that are starting; both are by `attempt_key`."""
    found = []
    for task in (task for task in tasks if task.state in LIVING):
        key = attempt_key(task.id, task.attempt)
        numbers = {**({} if task.state is TaskState.STARTING else task.ports), **chosen.get(key, {})}
        found += [
            TaskPort(
                task_id=task.id,
                service=(task.desired.namespace, task.desired.workload),
                name=port.name,
                port=HostPort(port.protocol.value, numbers[port.name]),
                fixed=bool(port.host_port),
                container=containers.get(key, ()),
                inside=port.container_port or numbers[port.name],
            )
            for port in (*task.desired.spec.ports, *list_discovered(numbers))
            if port.name in numbers
        ]
    return found


def list_closed(services: ServiceMap, ports: Iterable[TaskPort]) -> list[TaskPort]:
    """Return the ports that outsiders do not reach: also those of a service that the map does not know yet."""
    left_open = {(service.namespace, service.name) for service in services.services if service.open_ports}
    return [port for port in ports if port.discovered or not (port.fixed or port.service in left_open)]
