"""What `hosts` and `trust` may do to the world that they are part of."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from random import Random
from typing import Any, Protocol

from cloudless.core.state import StateMachine
from cloudless.ports import Put
from tests.harness.sim.agent import AgentLife
from tests.harness.sim.clock import SimClock
from tests.harness.sim.connections.network import Network
from tests.harness.sim.coordinator import CoordinatorLife
from tests.harness.sim.etcd.store import StoreHost
from tests.harness.sim.loop import SimLoop
from tests.harness.sim.options import Options
from tests.harness.sim.trace import Trace


class SharedWorld(Protocol):
    """See `world.World`, which is one."""

    options: Options
    loop: SimLoop
    trace: Trace
    network: Network
    host: StoreHost
    truth: StateMachine
    coordinator_ids: tuple[str, ...]
    node_ids: tuple[str, ...]
    clocks: dict[str, SimClock]
    coordinators: dict[str, CoordinatorLife]

    def tell(self, happening: Any) -> None: ...

    def address_of(self, coordinator_id: str) -> str: ...

    def life(self, name: str) -> CoordinatorLife | AgentLife | None: ...

    def start(self, name: str) -> None: ...

    def kill(self, name: str, *, told: bool) -> None: ...

    def plant(self, put: Put) -> None: ...

    def build_clock(self, random: Random) -> SimClock: ...

    @property
    def call_between(self) -> Callable[[str, str, str, str, Any, float], Awaitable[Any]]: ...
