"""Volumes on their way to another node: this agent sends one, or takes one in, and a coordinator hands the bytes on.

One that is sent is lent out: no task of this node starts with it meanwhile. One that is taken in is a volume of this
node when all of it is on the disk, and nothing before that. The last call for a copy wins: whoever made the one before
may be gone without a word.
"""

from __future__ import annotations

import asyncio
import fcntl
import hashlib
import os
import shutil
from collections.abc import AsyncGenerator, AsyncIterator, Iterator
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Any

from cloudless.adapters.host.archive import measure, pack, unpack
from cloudless.adapters.host.disk import measure_space
from cloudless.adapters.host.durable import sync_filesystem
from cloudless.adapters.host.foreign_archive import unpack_foreign
from cloudless.agent.state.trash import VolumeTrash
from cloudless.agent.state.volumes import CLAIM_DATA, VolumeStore, volume_path
from cloudless.agent.tasks.image_volumes.state import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core import keys
from cloudless.core.model import HeldVolume
from cloudless.core.volumes.names import is_claim, is_valid_name
from cloudless.errors import Conflict, InvalidSpec, NotFound, Problem, Temporary, Unavailable
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_pb2 as pb

SERVICE = pb.DESCRIPTOR.services_by_name["AgentVolumeService"]
LOOK_EVERY_BYTES = 32 << 20
MEASURE_WAIT_S = 4.0


class AgentVolumes:
    """Implements AgentVolumeService on the volumes in `data_dir`, whose disk keeps `reserve_mb` free."""

    def __init__(
        self,
        data_dir: Path,
        reserve_mb: int,
        volumes: VolumeStore,
        runner: TaskRunner,
        trash: VolumeTrash,
        images: ImageVolumeState | None = None,
    ) -> None:
        self._data_dir = data_dir
        self._reserve_bytes = reserve_mb << 20
        self._volumes = volumes
        self._runner = runner
        self._trash = trash
        self._images = images
        self._receiving: dict[str, asyncio.Task[Any]] = {}
        self._measuring: dict[str, asyncio.Task[int]] = {}

    async def MeasureVolumes(self, request: pb.MeasureVolumesRequest, context: Any) -> pb.MeasureVolumesResponse:
        self._require_ready()
        held = [id for id in request.volume_ids if self._volumes.has(id) or self._trash.has(id)]
        paths = {volume_id: volume_path(self._data_dir, volume_id) for volume_id in held}
        sizes = {volume_id: await self._measure(volume_id, path) for volume_id, path in paths.items() if path.is_dir()}
        return pb.MeasureVolumesResponse(size_bytes=sizes, free_bytes=max(0, await self._find_free()))

    async def _measure(self, volume_id: str, path: Path) -> int:
        """Return what a volume takes. Raises Unavailable if that takes long; it goes on, and who asks later gets it."""
        measuring = self._measuring.get(volume_id)
        if measuring is None:
            measuring = self._measuring[volume_id] = asyncio.create_task(self._measure_all(volume_id, path))
        await asyncio.wait({measuring}, timeout=MEASURE_WAIT_S)
        if not measuring.done():
            raise Unavailable(f"volume {volume_id} has many files and is still being measured", hint="try again later")
        self._measuring.pop(volume_id, None)
        return measuring.result()

    async def _measure_all(self, volume_id: str, path: Path) -> int:
        """Return the size of a volume, including its data that is still in Docker volumes."""
        unmigrated = (await self._images.locate_unmigrated(volume_id)).values() if self._images is not None else ()
        visible = [directory for directory in unmigrated if directory and os.access(directory, os.R_OK)]
        return sum([await measure(directory) for directory in (path, *visible)])

    async def RestoreVolume(self, request: pb.RestoreVolumeRequest, context: Any) -> pb.RestoreVolumeResponse:
        self._require_ready()
        restored = codec.from_message(request.restored, HeldVolume)
        if not keys.NAME_PATTERN.fullmatch(restored.id) or not is_valid_name(restored.name):
            raise InvalidSpec([Problem("restored", "must have the id and the name of a volume")])
        try:
            if self._images is not None and self._trash.has(request.volume_id):
                await self._images.ledger.redirect(request.volume_id, restored.id)
            # A cancelled call must not interrupt the restore between its changes on disk and in memory.
            await asyncio.shield(self._trash.restore(request.volume_id, restored))
        except OSError as error:
            raise Temporary(f"volume {restored.name} cannot be restored: {error.strerror or error}") from error
        return pb.RestoreVolumeResponse()

    async def SendVolume(self, request: pb.SendVolumeRequest, context: Any) -> AsyncGenerator[pb.VolumePart, None]:
        self._require_ready()
        volume_id = request.volume_id
        path = volume_path(self._data_dir, volume_id)
        if not self._volumes.has(volume_id):
            raise NotFound(f"there is no volume {volume_id} on this node")
        if not path.is_dir():
            raise Conflict(f"the directory of volume {volume_id} is missing: {path}")
        if self._images is not None:
            await self._images.require_complete(volume_id)
        with self._runner.lend_volume(volume_id), _locked(path):
            checksum = hashlib.sha256()
            async with aclosing(pack(path)) as archive:
                async for chunk in archive:
                    await asyncio.to_thread(checksum.update, chunk)
                    yield pb.VolumePart(data=chunk)
            yield pb.VolumePart(sha256=checksum.digest())

    async def ReceiveVolume(
        self, requests: AsyncIterator[pb.VolumePart], context: Any
    ) -> AsyncGenerator[pb.ReceiveVolumeResponse, None]:
        self._require_ready()
        first = await anext(requests, pb.VolumePart())
        held = codec.from_message(first.begin, HeldVolume)
        if not all(map(keys.NAME_PATTERN.fullmatch, (held.id, held.namespace))):
            raise InvalidSpec([Problem("begin", "must be the first message and name a volume")])
        if not self._volumes.has(held.id):
            await self._take_turn(held.id)
            own = self._receiving[held.id] = asyncio.create_task(self._receive(held, requests, first.imported))
            try:
                await own
            finally:
                own.cancel()
                await asyncio.gather(own, return_exceptions=True)
                if self._receiving.get(held.id) is own:
                    del self._receiving[held.id]
        yield pb.ReceiveVolumeResponse()

    def _require_ready(self) -> None:
        """Raise Temporary before the agent has read which volumes it has, and who may use them."""
        if not self._runner.knows_tasks:
            raise Temporary("this node cannot tell yet which volumes it has")

    async def _take_turn(self, volume_id: str) -> None:
        """End an earlier call for the same copy."""
        while (before := self._receiving.get(volume_id)) is not None:
            before.cancel()
            await asyncio.gather(before, return_exceptions=True)
            if self._receiving.get(volume_id) is before:
                del self._receiving[volume_id]

    async def _receive(self, held: HeldVolume, requests: AsyncIterator[pb.VolumePart], imported: bool) -> None:
        place = await asyncio.to_thread(self._volumes.begin_copy, held.id)
        try:
            parts = self._read_parts(requests)
            await (unpack_foreign(place / CLAIM_DATA, parts) if imported else unpack(place, parts))
            await asyncio.to_thread(sync_filesystem, place)
            top = place / CLAIM_DATA if imported and not is_claim(held.name) else place
            # Whoever breaks off now waits for it: half of this would be a volume without its data.
            taking = asyncio.create_task(self._volumes.take_in(held, top))
            try:
                await asyncio.shield(taking)
            finally:
                await asyncio.wait({taking})
        except OSError as error:
            raise Temporary(f"volume {held.name} cannot be written: {error.strerror or error}") from error
        finally:
            await asyncio.to_thread(shutil.rmtree, place, ignore_errors=True)

    async def _read_parts(self, requests: AsyncIterator[pb.VolumePart]) -> AsyncIterator[bytes]:
        """Yield the data if all of them come, as they were sent, and fit. Raises Temporary, Conflict."""
        checksum, unseen = hashlib.sha256(), LOOK_EVERY_BYTES
        async for part in requests:
            if part.WhichOneof("body") == "sha256":
                if part.sha256 != checksum.digest():
                    raise Temporary("the volume has changed on its way: its checksum is another")
                return
            await asyncio.to_thread(checksum.update, part.data)
            unseen += len(part.data)
            if unseen >= LOOK_EVERY_BYTES:
                unseen = 0
                if await self._find_free() < LOOK_EVERY_BYTES:
                    raise Conflict("the disk of the node is full, except for what is kept free on it")
            yield part.data
        raise Temporary("the volume was cut off on its way")

    async def _find_free(self) -> int:
        return (await asyncio.to_thread(measure_space, self._data_dir)).free_bytes - self._reserve_bytes


@contextmanager
def _locked(path: Path) -> Iterator[None]:
    """Keep out the supervisor of a process that is to have the volume to itself. Raises Temporary while one has it."""
    handle = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fcntl.flock(handle, fcntl.LOCK_SH | fcntl.LOCK_NB)
        yield
    except BlockingIOError as error:
        raise Temporary("a process still has the volume") from error
    finally:
        os.close(handle)
