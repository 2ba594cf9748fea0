"""What the kernel's rules, the name server and the proxy have in common."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Protocol

from cloudless.agent.tasks.hooks import StartHook
from cloudless.core.model import NodeNetwork, Port
from cloudless.core.network.service_map import ProxySecrets, ServiceMap
from cloudless.core.tasks.local_task import LocalTask


class NetworkPart(Protocol):
    """Follows the service map. A fault of the machine is not raised: `describe` tells it, and `run` tries again."""

    async def apply(self, services: ServiceMap, secrets: ProxySecrets) -> None:
        """Return once no new connection or request goes by an earlier map. Calls do not overlap."""
        ...

    async def run(self) -> None:
        """Keep the last map in effect, until cancelled: repair what was flushed, start again what has ended."""
        ...

    def describe(self, told: NodeNetwork) -> NodeNetwork:
        """Return `told` with what this part has to say."""
        ...

    async def take_down(self) -> None:
        """Leave nothing behind: the node's tasks have ended with its agent."""
        ...


class PortLeader(Protocol):
    """What discovered ports need: see `TaskHooks`."""

    async def list_listening(self, task: LocalTask) -> list[Port]: ...

    async def after_discovery(self) -> None: ...


@dataclass(slots=True)
class NetworkParts:
    """The parts that a node has. `start_hooks` are called in their order.

    `begin_without_map` is called at a start with no kept map, and told whether there was a damaged one.
    """

    kernel: NetworkPart | None = None
    names: NetworkPart | None = None
    proxy: NetworkPart | None = None
    port_leader: PortLeader | None = None
    start_hooks: list[StartHook] = field(default_factory=list)
    begin_without_map: Callable[[bool], None] = lambda was_damaged: None

    def by_name(self) -> dict[str, NetworkPart]:
        """Return them in the order in which they get a map: a name leads to an address, the proxy asks for names."""
        parts = {"kernel": self.kernel, "names": self.names, "proxy": self.proxy}
        return {name: part for name, part in parts.items() if part is not None}
