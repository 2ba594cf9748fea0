"""What is mounted for a task that has a folder, a part of a volume (`subPath`), or an image with `VOLUME`.

::

    <data>/volume-mounts/<task>.<volume>/   where that part is found while the task starts (`adapters.host.pins`)
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host import pins
from cloudless.adapters.host.beneath import open_beneath
from cloudless.agent.tasks.folders import TaskFolders
from cloudless.agent.tasks.image_volumes.mounts import ImageVolumeMounts
from cloudless.core.model import TaskDesired, TaskObserved, Volume
from cloudless.errors import Permanent
from cloudless.ports import StartRequest

PINS = "volume-mounts"


class TaskMounts:
    """Finds what tasks mount of the volumes in `data_dir`. `remarks`: what there is to say of that, by task."""

    def __init__(self, data_dir: Path, folders: TaskFolders, images: ImageVolumeMounts | None = None) -> None:
        self.folders = folders
        self.images = images
        self.remarks: dict[str, str] = {}
        self._pins = data_dir.absolute() / PINS

    async def load(self) -> None:
        """Take away what a crash has left."""
        await self.folders.load()
        for place in await asyncio.to_thread(lambda: list(self._pins.glob("*"))):
            await asyncio.to_thread(pins.release, place)

    @asynccontextmanager
    async def add_to(self, request: StartRequest, desired: TaskDesired) -> AsyncIterator[StartRequest]:
        """Give the request with its sources, which hold until the task has started. Raises ExecutorError, OSError."""
        parts = [volume for volume in desired.spec.volumes if volume.sub_path]
        read = (volume for volume in desired.spec.volumes if volume.folder and not volume.persistent)
        sources = {volume.name: self.folders.path_of(desired, volume) for volume in read}
        if remark := await self.folders.bring(desired):
            self.remarks[desired.id] = remark
        try:
            for volume in parts:
                top = sources.get(volume.name) or request.volumes[volume.name]
                sources[volume.name] = await asyncio.to_thread(self._pin, desired, volume, top)
            request = replace(request, sources=sources)
            async with (
                self.images.add_to(request, desired, self._pins) if self.images else nullcontext(request) as complete
            ):
                yield complete
        finally:
            for volume in parts:
                await asyncio.to_thread(pins.release, self._place(desired, volume))

    def annotate(self, report: TaskObserved) -> TaskObserved:
        """Add what there is to say about a task's mounts to its report."""
        if remark := self.remarks.get(report.task_id):
            report = replace(report, message="; ".join(filter(None, (report.message, remark))))
        return self.images.state.annotate(report) if self.images is not None else report

    async def forget(self, desired: TaskDesired) -> None:
        """Remove what a task that has ended had. Raises OSError."""
        self.remarks.pop(desired.id, None)
        for volume in (volume for volume in desired.spec.volumes if volume.sub_path):
            await asyncio.to_thread(pins.remove, self._place(desired, volume))
        if self.images is not None:
            await self.images.forget(desired.id, self._pins)

    def _place(self, desired: TaskDesired, volume: Volume) -> Path:
        return self._pins / f"{desired.id}.{volume.name}"

    def _pin(self, desired: TaskDesired, volume: Volume, top: Path) -> Path:
        self._pins.mkdir(mode=0o700, exist_ok=True)
        try:
            with open_beneath(top, volume.sub_path, "directory" if volume.persistent else None) as found:
                return pins.pin(self._place(desired, volume), top, found)
        except FileNotFoundError as error:
            raise Permanent(f"volume {volume.name}: there is no {volume.sub_path} in it, its subPath") from error
        except NotADirectoryError as error:
            raise Permanent(f"volume {volume.name}: subPath {volume.sub_path} goes through a file") from error
