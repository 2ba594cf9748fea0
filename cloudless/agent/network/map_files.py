"""Keep the service map and, sealed, the proxy's secrets on disk, for a start without any coordinator.

A change is written at once while changes are few. A cluster that never rests would wear an SD card out, so writes have
a budget. That does not count when the disk is about to be needed: the coordinator is lost, or the agent stops.
For an agent that crashes meanwhile there is `map_in_memory`; where that cannot be written, there is no budget.
"""

from __future__ import annotations

import asyncio
import zlib
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

from google.protobuf.message import DecodeError
from loguru import logger

from cloudless.adapters.host.durable import write_durably
from cloudless.agent.network.held_map import Arrived, HeldMap, decode_secrets
from cloudless.agent.network.map_in_memory import MapInMemory
from cloudless.agent.state.sealed_files import SealedFiles
from cloudless.core.network.service_map import ProxySecrets
from cloudless.errors import BadCredentials
from cloudless.ports import Clock
from cloudless.rpc.codec import Malformed, to_message
from cloudless.rpc.v1 import service_map_pb2 as pb

MAP_FILE = "service-map"
SECRETS_DIRECTORY = "proxy-secrets"
SECRETS_FILE = "secrets"
PAUSE_S = 0.5
RETRY_S = 5.0
BYTES_A_SECOND = 1_200
"""100 MB a day."""
BURST_S = 3_600.0
"""So much of the budget is saved up."""
WRITE_BYTES_LEAST = 32 * 1024
"""What a small file costs, with the file system's journal."""
WAIT_MAX_S = 600.0


class MapFiles:
    """The files of the agent `agent_id`. `fault` says why they are out of date, "" if that is by no fault.

    `was_damaged`: `load` has found a map on disk that cannot be read.
    """

    def __init__(self, data_dir: Path, memory_dir: Path | None, agent_id: str, held: HeldMap, clock: Clock) -> None:
        self.fault = ""
        self.was_damaged = False
        self._memory = MapInMemory(memory_dir) if memory_dir is not None else None
        self._in_memory: object = None
        self._path = data_dir / MAP_FILE
        self._sealed = SealedFiles(data_dir / SECRETS_DIRECTORY)
        self._agent_id = agent_id
        self._held = held
        self._clock = clock
        self._digest = 0
        self._secrets = ProxySecrets()
        self._changed = asyncio.Event()
        self._urgent = asyncio.Event()
        self._writing: asyncio.Task[None] | None = None
        self._paid_until_s = float("-inf")

    async def load(self) -> None:
        """Read what was kept. What is damaged, or of an earlier agent, waits for a coordinator."""
        with suppress(Malformed):
            sealed = await asyncio.to_thread(self._sealed.read)
            self._held.secrets = self._secrets = decode_secrets(sealed.get(SECRETS_FILE, b""))
        try:
            self._take(await asyncio.to_thread(self._read_map), [])
            self._digest = self._held.entries.digest
        except FileNotFoundError:
            pass
        except (OSError, zlib.error, DecodeError, Malformed) as error:
            self.was_damaged = True
            logger.warning("the service map on disk cannot be read: {}", error)
        if self._memory is not None and (found := self._memory.read()):
            with suppress(DecodeError, Malformed):
                self._take(pb.KeptMap.FromString(found[0]), [found[1]])
                self.note_change()

    def keep_for_crash(self) -> None:
        """Put the held map where the next agent finds it, before a part goes by it."""
        now = (self._held.revision, self._held.entries.digest, self._held.secrets)
        if not self._held.revision or now == self._in_memory:
            return
        self._in_memory = now
        if self._memory is None or not self._memory.write(self._build_kept(), self._held.secrets):
            self.note_change(urgent=True)

    async def leave(self) -> None:
        """Save, and free the memory if the disk has it all."""
        await self.save()
        if self._memory is not None and not self.fault:
            self._memory.remove()

    def note_change(self, *, urgent: bool = False) -> None:
        self._changed.set()
        if urgent or self._find_secrets() != self._secrets:
            self._urgent.set()

    async def run(self) -> None:
        while True:
            await self._changed.wait()
            with suppress(TimeoutError):
                async with asyncio.timeout(max(0.0, self._paid_until_s - self._clock.monotonic_s())):
                    await self._urgent.wait()
            self._changed.clear()
            self._urgent.clear()
            await self.save()
            await self._clock.sleep(RETRY_S if self.fault else PAUSE_S)

    async def save(self) -> None:
        """Write what has changed. A write goes on when its caller is cancelled, and the next one waits for it."""
        while self._writing is not None and not self._writing.done():
            await asyncio.shield(self._writing)
        self._writing = asyncio.create_task(self._save(), name="service-map-save")
        await asyncio.shield(self._writing)

    def _take(self, kept: pb.KeptMap, secrets: list[bytes]) -> None:
        if kept.agent_id == self._agent_id:
            arrived = Arrived(secrets=secrets)
            arrived.add_entries(kept.entries)
            self._held.take(arrived, pb.MapUpdate(revision=kept.revision, complete=True))

    def _build_kept(self) -> pb.KeptMap:
        entries = self._held.entries.by_key.values()
        return pb.KeptMap(agent_id=self._agent_id, revision=self._held.revision, entries=entries)

    async def _save(self) -> None:
        fault = ""
        for save in (self._save_secrets, self._save_map):
            try:
                await save()
            except (OSError, BadCredentials) as error:
                fault = str(error)
                self._changed.set()
        if fault and not self.fault:
            logger.warning("the service map is followed, but cannot be kept for the next start: {}", fault)
        self.fault = fault

    def _find_secrets(self) -> ProxySecrets:
        """Return what is worth keeping: a challenge is of no use without the leader that waits for it."""
        return replace(self._held.secrets, challenges={})

    async def _save_secrets(self) -> None:
        secrets = self._find_secrets()
        if secrets == self._secrets:
            return
        if encoded := to_message(secrets, pb.ProxySecrets).SerializeToString():
            await asyncio.to_thread(self._sealed.write, SECRETS_FILE, encoded)
        else:
            await asyncio.to_thread(self._sealed.delete_others, ())
        self._secrets = secrets

    async def _save_map(self) -> None:
        digest = self._held.entries.digest
        if digest == self._digest:
            return
        kept = self._build_kept()
        cost_s = max(WRITE_BYTES_LEAST, await asyncio.to_thread(self._write_map, kept)) / BYTES_A_SECOND
        self._digest = digest
        now_s = self._clock.monotonic_s()
        self._paid_until_s = min(max(self._paid_until_s, now_s - BURST_S) + cost_s, now_s + WAIT_MAX_S)

    def _read_map(self) -> pb.KeptMap:
        for leftover in self._path.parent.glob(f".{MAP_FILE}.*.tmp"):
            with suppress(OSError):
                leftover.unlink()
        return pb.KeptMap.FromString(zlib.decompress(self._path.read_bytes()))

    def _write_map(self, kept: pb.KeptMap) -> int:
        packed = zlib.compress(kept.SerializeToString())  # its checksum tells damage
        write_durably(self._path, packed)
        return len(packed)
