"""What is done to Swarm and to cloudless alike, by their own command lines, and how it is timed."""

from __future__ import annotations

import subprocess
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import product
from typing import Protocol

from tests.bench.bench import Bench
from tests.bench.peers.engines import NODES, Engines, wait_until_idle

MANY = (30, 100)
SETTLE_S = 0.5
_ASK_AGAIN_S = 3.0
_MANY_ROUNDS = 3
_FAILOVERS = 3
_FAILOVER_S = 90.0

Taken = dict[str, list[float]]
"""What was measured, by name: seconds or megabytes, one value a round."""


@dataclass(frozen=True, slots=True)
class Command:
    """A program as a person starts it."""

    words: Sequence[str]
    environment: Mapping[str, str]

    def run(self, timeout_s: float | None = None) -> str:
        """Return what it prints. Raises RuntimeError if it fails, TimeoutExpired."""
        done = subprocess.run(
            self.words, env=self.environment, stdin=subprocess.DEVNULL, capture_output=True, text=True,
            timeout=timeout_s, check=False,
        )  # fmt: skip
        if done.returncode:
            raise RuntimeError(f"{' '.join(self.words)}: {done.stderr.strip()}")
        return done.stdout

    def time_s(self) -> float:
        began_s = time.perf_counter()
        self.run()
        return time.perf_counter() - began_s


class Peer(Protocol):
    """An orchestrator with three managers and three nodes."""

    name: str

    def deploy(self, workload: str, replicas: int) -> Command:
        """Return the command that asks for containers and does not wait for them."""

    def remove(self, workload: str) -> Command: ...

    def listing(self) -> Command: ...

    def kill(self, leader: str) -> None: ...

    def write_without(self, leader: str, number: int) -> Command:
        """Return a command that has the other managers label a node."""

    def revive(self, leader: str) -> None: ...

    def weigh(self) -> dict[str, float]:
        """Return the resident megabytes of the largest process of each kind."""


class Rounds:
    """The measurements of one peer; they gather in `taken`."""

    def __init__(self, bench: Bench, engines: Engines, peer: Peer) -> None:
        self.taken: Taken = {}
        self._bench = bench
        self._engines = engines
        self._peer = peer
        self._running: dict[str, int] = {}

    def wants(self, step: str) -> bool:
        return self._bench.wants(f"{self._peer.name} {step}")

    def note(self, name: str, value: float) -> None:
        self.taken.setdefault(name, []).append(value)
        self._bench.say(f"{self._peer.name}, {name}: {value:.3f}")

    def warm_up(self, workload: str) -> None:
        """Have every node make its network, which only the first container there waits for."""
        self.start(workload, len(NODES))

    def start(self, workload: str, replicas: int) -> tuple[int, int]:
        """Return when the command began and when the last container ran, in nanoseconds of the wall clock."""
        command = self._peer.deploy(workload, replicas)
        began_ns = time.time_ns()
        command.run()
        self._running[workload] = replicas
        ran_ns = self._engines.wait_for("start", workload, replicas)
        time.sleep(SETTLE_S)
        return began_ns, ran_ns

    def remove_all(self) -> None:
        """Return when the engines have no container any more."""
        for workload in self._running:
            self._peer.remove(workload).run()
        while self._running:
            self._engines.wait_for("destroy", *self._running.popitem())
        time.sleep(SETTLE_S)

    def time_one(self) -> None:
        for number in range(self._bench.rounds) if self.wants("one") else ():
            self._time_start("one", f"{self._peer.name}-one-{number}", 1)

    def time_many(self) -> None:
        """Start many containers at once on empty engines. Memory is recorded for the larger number."""
        for number, full in product(range(self._bench.size(_MANY_ROUNDS)), MANY) if self.wants("many") else ():
            self.remove_all()
            wait_until_idle()
            self._time_start(f"many_{full}", f"{self._peer.name}-many-{full}-{number}", self._bench.size(full))
            if full == MANY[-1]:
                for kind, size_mb in self._peer.weigh().items():
                    self.note(f"{kind}_memory", size_mb)

    def time_listing(self) -> None:
        if self.wants("list"):
            command = self._peer.listing()
            command.run()  # Warm up the caches.
            for _ in range(3 * self._bench.rounds):
                self.note("list", command.time_s())

    def time_failovers(self, name: str, find_leader: Callable[[], str]) -> None:
        for _ in range(self._bench.size(_FAILOVERS)) if self.wants("failover") else ():
            leader = find_leader()
            began_s = time.perf_counter()
            self._peer.kill(leader)
            self._write_without(leader)
            self.note(name, time.perf_counter() - began_s)
            self._peer.revive(leader)

    def _time_start(self, name: str, workload: str, replicas: int) -> None:
        began_ns, ran_ns = self.start(workload, replicas)
        self.note(name, (ran_ns - began_ns) / 1e9)

    def _write_without(self, leader: str) -> None:
        deadline_s = time.monotonic() + _FAILOVER_S
        while time.monotonic() < deadline_s:
            with suppress(RuntimeError, subprocess.TimeoutExpired):
                self._peer.write_without(leader, time.time_ns()).run(_ASK_AGAIN_S)
                return
        raise RuntimeError(f"{self._peer.name} accepted no write within {_FAILOVER_S:.0f} s of the leader failure")
