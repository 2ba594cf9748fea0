"""The pieces in which the service map travels.

Each follows from a few records, so that one change of the state is one small message however large its service is.
What needs several of them, such as which tasks are on a silent node, is left to `assembly`.
"""

from __future__ import annotations

from dataclasses import dataclass

from cloudless.core.model import Port
from cloudless.core.model.evolving import Evolving
from cloudless.core.network.service_map import MappedNode, MappedService, MappedTask, ServiceMap

SETTINGS = "settings"
COORDINATORS = "coordinator/"
NODES = "node/"
SERVICES = "service/"
TASKS = "task/"


@dataclass(frozen=True, slots=True, kw_only=True)
class MapEntry(Evolving):
    """The settings, a coordinator, a node, a service without its tasks, or a task. Only a `key`: it is no more.

    `unsure`: a record behind it cannot be read, so an agent keeps what it has under this key. `silent`: the node is
    unreachable. A task is of the service `service_key` if their `workload_uid` is the same. While a blue-green rollout
    awaits promotion, its service has `trial_generation`, and the `generation` that serves meanwhile (0: any other).
    `declared_ports` are those of the service's template, or of the task's, which may have other names for them.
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

    @property
    def gone(self) -> bool:
        held = self.task or self.service or self.node or self.settings or self.trusted
        return not (held or self.unsure or self.unknown_fields)


def service_key(namespace: str, name: str) -> str:
    return f"{SERVICES}{namespace}/{name}"
