"""Find the task behind an upstream address in the request log, even if the task has since left the service map."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from cloudless.core.network.proxy.in_flight_requests import find_busy_tasks
from cloudless.core.network.service_map import MappedTask, ServiceMap

FORMER_TASKS_MAX = 32
"""The number of tasks that are remembered for a workload after they have left the map."""


class Tenure(NamedTuple):
    """A task has had its addresses since `since_ms`."""

    task: MappedTask
    since_ms: int


@dataclass(frozen=True, slots=True)
class TaskAddresses:
    """An immutable history, so that a thread can read it. The tenures of each NAMESPACE/WORKLOAD are oldest first."""

    tenures: Mapping[str, tuple[Tenure, ...]] = field(default_factory=dict)

    def update(self, services: ServiceMap, now_ms: int) -> TaskAddresses:
        routed = {f"{service.namespace}/{service.name}": service for service in services.services if service.routes}
        return TaskAddresses(
            {owner: _extend(self.tenures.get(owner, ()), service.tasks, now_ms) for owner, service in routed.items()}
        )

    def list_tenures(self, owner: str, address: str) -> list[Tenure]:
        return [tenure for tenure in self.tenures.get(owner, ()) if find_busy_tasks([tenure.task], [address])]


def find_task_id(tenures: list[Tenure], sent_ms: float) -> str:
    """Return the task that had an address when a request was sent. The first one also covers the time before it."""
    for tenure in reversed(tenures):
        if tenure.since_ms <= sent_ms:
            return tenure.task.id
    return tenures[0].task.id if tenures else ""


def _extend(tenures: tuple[Tenure, ...], tasks: tuple[MappedTask, ...], now_ms: int) -> tuple[Tenure, ...]:
    current, known = set(map(_identify, tasks)), {_identify(tenure.task) for tenure in tenures}
    former = [_identify(tenure.task) for tenure in tenures if _identify(tenure.task) not in current]
    forgotten = set(former[:-FORMER_TASKS_MAX])
    kept = (tenure for tenure in tenures if _identify(tenure.task) not in forgotten)
    return (*kept, *(Tenure(task, now_ms) for task in tasks if _identify(task) not in known))


def _identify(task: MappedTask) -> tuple[object, ...]:
    return (task.id, task.host, *task.ports.values(), *task.route_ports.values())
