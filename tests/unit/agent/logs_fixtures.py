"""The setup that `test_logs` shares with other test modules."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any

from tests.harness.builders import TestCluster


@dataclass
class Replica:
    listeners: list[Callable[[Any], None]] = field(default_factory=list)

    async def linearize(self, *, timeout_s: float) -> None:
        return

    def listen(self, listener: Callable[[Any], None]) -> Callable[[], None]:
        self.listeners.append(listener)
        return lambda: self.listeners.remove(listener)


@dataclass
class Access:
    cluster: TestCluster
    replica: Replica = field(default_factory=Replica)

    @property
    def view(self) -> Any:
        return self.cluster.machine
