"""Data types for service map entries. Coordinators send the service map to agents one entry at a time.

Each entry depends on only a few records, so one state change produces one small message regardless of the size of the
service. Information that combines several entries, such as which tasks are on an unresponsive node, is computed in
`service_map_builder`.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from cloudless.core.model import Port
from cloudless.core.model.unknown_fields import Evolving
from cloudless.core.network.service_map import MappedNode, MappedService, MappedTask, ServiceMap

SETTINGS = "settings"
COORDINATORS = "coordinator/"
NODES = "node/"
SERVICES = "service/"
TASKS = "task/"
STOPPING_TASKS = "stopping/"


@dataclass(frozen=True, slots=True, kw_only=True)
class EarlierRoutePorts(Evolving):
    """Maps the current port names of a service's routes to the names that they had in the template `generation`."""

    generation: int = 0
    names: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class MapEntry(Evolving):
    """One entry of the service map: the settings, a coordinator, a node, a service without its tasks, or a task.

    An entry that has only a `key` represents a deletion. `unsure` means that an underlying record is unreadable, so the
    agent keeps its existing entry for the key. `silent` means that the node is unreachable.

    A task belongs to the service at `service_key` if both have the same `workload_uid`. While a blue-green rollout is
    waiting for promotion, the service's `trial_generation` is the new generation, and `generation` is the generation
    that serves traffic (0 means any other generation). `declared_ports` come from the template of the service or of the
    task, which may use different names for the same ports. `replica` is the task's slot plus one, or 0 if unknown.

    `stopping` is a task that was asked to stop or to restart and may still have connections. Its entry has a separate
    key, because agents wait for the removal of the task's regular entry before they stop the task. `starts_gap` means
    that the stop is planned and the task has a volume (see `planned_gaps`). A failover from a reachable node stops
    tasks in the same way, so their service has `is_failing_over`.

    A running task that is not ready is stored in `unready_task` instead of `task`.

    If a service has `prefers_old_tasks`, a task receives no traffic while its slot has a ready task of another
    generation with an earlier `created_at_ms`.
    """

    key: str
    unsure: bool = False
    settings: ServiceMap | None = None
    trusted: tuple[str, ...] = ()
    node: MappedNode | None = None
    silent: bool = False
    service: MappedService | None = None
    task: MappedTask | None = None
    service_key: str = ""
    workload_uid: str = ""
    generation: int = 0
    trial_generation: int = 0
    declared_ports: tuple[Port, ...] = ()
    replica: int = 0
    stopping: MappedTask | None = None
    unready_task: MappedTask | None = None
    prefers_old_tasks: bool = False
    created_at_ms: int = 0
    earlier_route_ports: tuple[EarlierRoutePorts, ...] = ()
    starts_gap: bool = False
    is_failing_over: bool = False

    @property
    def gone(self) -> bool:
        content = self.task or self.stopping or self.service or self.node or self.settings or self.trusted
        return not (content or self.unready_task or self.unsure or self.unknown_fields)


def service_key(namespace: str, name: str) -> str:
    return f"{SERVICES}{namespace}/{name}"
