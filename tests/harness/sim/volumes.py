"""Persistent volumes of simulated agents, and how coordinators have them copied from one to another."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from itertools import count
from pathlib import Path
from random import Random
from typing import Any, Protocol

from cloudless.agent.state.volumes import VolumeMetadata, VolumeStore
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.coordinator.api.volumes.volume_transfers import DiskUsage
from cloudless.core.model import HeldVolume, Volume
from cloudless.core.volumes.moves import Transfer
from cloudless.errors import AgentUnreachable, CloudlessError, Conflict, TemporaryError
from tests.harness.sim.connections.network import Network
from tests.harness.sim.events import Copied, CopyBegan, Tell
from tests.harness.sim.loop import Process

SIZE_BYTES = 100 << 20
PARTS = 10
PART_MAX_S = 0.1
DISK_MAX_S = 0.004
SILENCE_MAX_S = 5.0
_numbers = count()


class SimVolumes(VolumeStore):
    """Notes on a simulated disk (`notes`), which outlives the agent."""

    def __init__(self, notes: dict[str, VolumeMetadata], random: Random, on_change: Callable[[], None]) -> None:
        super().__init__(Path("/nowhere"), on_change)
        self._disk = notes
        self._random = random

    async def load(self, agent_id: str) -> None:
        self._agent_id = agent_id
        self._metadata = dict(self._disk)

    async def record_created(self) -> None:
        return

    async def import_volume(self, held: HeldVolume, place: Path, *, created: bool = True) -> None:
        if held.id in self.deleted_ids:
            raise Conflict(f"volume {held.name} is not to be copied here any more")
        await self._save_metadata(VolumeMetadata(held, created=True))
        self._on_change()

    async def delete(self, volume_id: str) -> None:
        await asyncio.sleep(self._random.uniform(0, DISK_MAX_S))
        if self._disk.pop(volume_id, None) is not None:
            del self._metadata[volume_id]
            self._on_change()

    async def _require_directory(self, note: VolumeMetadata) -> None:
        return

    async def _ensure_data_directory(self, volume_id: str, volume: Volume) -> None:
        """A simulated volume is there once it is noted."""

    async def _save_metadata(self, note: VolumeMetadata) -> None:
        await asyncio.sleep(self._random.uniform(0, DISK_MAX_S))
        self._disk[note.volume.id] = self._metadata[note.volume.id] = note


class Agent(Protocol):
    """One life of an agent, as far as copies need it."""

    process: Process
    runner: TaskRunner | None
    volumes: SimVolumes | None


@dataclass(slots=True)
class _Copy:
    """The state of a volume copy on either side. `number` distinguishes copies of the same volume."""

    number: int
    sending: bool = False
    received: bool = False
    over: bool = False
    fault: CloudlessError | None = None


class SimTransfers:
    """What a coordinator does with two agents, over connections that break with the network and either process."""

    def __init__(
        self, own: Process, find_agent: Callable[[str], Agent | None], network: Network, random: Random, tell: Tell
    ) -> None:
        self._own = own
        self._find_agent = find_agent
        self._network = network
        self._random = random
        self._tell = tell

    async def measure(self, node_id: str, volume_ids: Iterable[str], timeout_s: float) -> DiskUsage:
        self._connect(node_id)
        return DiskUsage(dict.fromkeys(volume_ids, SIZE_BYTES), 1 << 40)

    async def copy(self, transfer: Transfer, on_copied: Callable[[int], None]) -> None:
        source, target = self._connect(transfer.source_node), self._connect(transfer.move.node_id)
        copy = _Copy(next(_numbers))
        try:
            source.process.spawn(self._send(source, transfer, copy))
            for part in range(1, PARTS + 1):
                await self._go_on(copy, lambda: copy.sending, {transfer.source_node: source})
                await asyncio.sleep(self._random.uniform(0, PART_MAX_S))
                on_copied(part * SIZE_BYTES // PARTS)
            await self._go_on(copy, lambda: True, {transfer.source_node: source})
            target.process.spawn(self._receive(target, transfer, copy))
            await self._go_on(copy, lambda: copy.received, {transfer.move.node_id: target})
        finally:
            copy.over = True

    async def _send(self, agent: Any, transfer: Transfer, copy: _Copy) -> None:
        """Lend the volume out for as long as the coordinator's call lasts."""
        try:
            if agent.runner is None or not agent.runner.tasks_loaded:
                raise TemporaryError("it cannot tell yet")
            with agent.runner.volume_locks.lock_for_copy(transfer.source_id):
                self._tell(CopyBegan(copy.number, transfer.source_id, transfer.source_node))
                copy.sending = True
                while not copy.over and self._own.alive:
                    await asyncio.sleep(PART_MAX_S)
        except CloudlessError as error:
            copy.fault = error

    async def _receive(self, agent: Any, transfer: Transfer, copy: _Copy) -> None:
        move = transfer.move
        held = HeldVolume(
            id=move.id, namespace=transfer.namespace, name=transfer.name, created_at_ms=move.ordered_at_ms
        )
        try:
            if agent.runner is None or not agent.runner.tasks_loaded:
                raise TemporaryError("it cannot tell yet")
            if not agent.volumes.has(held.id):
                self._tell(Copied(copy.number, held.id, move.node_id))
                await agent.volumes.import_volume(held, Path("/nowhere"))
            copy.received = True
        except CloudlessError as error:
            copy.fault = error

    async def _go_on(self, copy: _Copy, is_done: Callable[[], bool], agents: dict[str, Agent]) -> None:
        """Return when `is_done`. Raises what either side says, and AgentUnreachable when one has gone."""
        for _ in self._tries():
            if copy.fault is not None:
                raise copy.fault
            reached = [self._connect(node_id) is agent for node_id, agent in agents.items()]
            if not all(reached):
                raise AgentUnreachable("the agent has begun anew")
            if is_done() and all(agent.process.running for agent in agents.values()):
                return
            await asyncio.sleep(PART_MAX_S)
        raise AgentUnreachable("the agent is silent")

    def _tries(self) -> Iterator[int]:
        return iter(range(round(SILENCE_MAX_S / PART_MAX_S)))

    def _connect(self, node_id: str) -> Agent:
        agent = self._find_agent(node_id)
        own = self._own.name
        whole = self._network.reaches(own, node_id) and self._network.reaches(node_id, own)
        if agent is None or not agent.process.alive or not whole:
            raise AgentUnreachable(f"{node_id} does not answer")
        return agent
