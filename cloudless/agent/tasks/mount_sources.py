"""Resolve the mount sources for folders, `subPath` mounts and the `VOLUME` paths of images.

::

    <data>/volume-mounts/<task>.<volume>/   the pinned subPath while the task starts (`adapters.host.bind_mounts`)
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path

from cloudless.adapters.host import bind_mounts
from cloudless.adapters.host.safe_paths import open_beneath
from cloudless.agent.tasks.folder_downloads import TaskFolders
from cloudless.agent.tasks.image_volumes.mounts import ImageVolumeMounts
from cloudless.core.model import TaskDesired, TaskObserved, Volume
from cloudless.errors import PermanentError
from cloudless.ports import StartRequest

PINS = "volume-mounts"


class TaskMounts:
    """Resolves the host paths that tasks mount from `data_dir`. `warnings` maps task IDs to warnings about their
    mounts.
    """

    def __init__(self, data_dir: Path, folders: TaskFolders, images: ImageVolumeMounts | None = None) -> None:
        self.folders = folders
        self.images = images
        self.warnings: dict[str, str] = {}
        self._copy_warnings: dict[str, str] = {}
        self._pins = data_dir.absolute() / PINS

    async def load(self) -> None:
        """Clean up the partially downloaded folders and the bind mounts that remain after an agent crash."""
        await self.folders.load()
        for pin_path in await asyncio.to_thread(lambda: list(self._pins.glob("*"))):
            await asyncio.to_thread(bind_mounts.release, pin_path)

    @asynccontextmanager
    async def add_to(self, request: StartRequest, desired: TaskDesired) -> AsyncIterator[StartRequest]:
        """Resolve the host path of each mount in a task's start request, and yield the updated request.

        The sources are valid only inside the context, so start the task there. Raises ExecutorError, OSError.
        """
        sub_path_volumes = [volume for volume in desired.spec.volumes if volume.sub_path]
        read_only_folders = (volume for volume in desired.spec.volumes if volume.folder and not volume.persistent)
        sources = {volume.name: self.folders.path_of(desired, volume) for volume in read_only_folders}
        if warning := await self.folders.sync_claims(desired):
            self.warnings[desired.id] = warning
        try:
            for volume in sub_path_volumes:
                top = sources.get(volume.name) or request.volumes[volume.name]
                sources[volume.name] = await asyncio.to_thread(self._pin, desired, volume, top)
            request = replace(request, sources=sources)
            async with (
                self.images.add_to(request, desired, self._pins) if self.images else nullcontext(request) as complete
            ):
                yield complete
        finally:
            for volume in sub_path_volumes:
                await asyncio.to_thread(bind_mounts.release, self._pin_path(desired, volume))

    def add_warning(self, task_id: str, text: str) -> None:
        """Add a warning about a task's files to all future reports of the task."""
        self._copy_warnings[task_id] = text

    def annotate(self, report: TaskObserved) -> TaskObserved:
        """Add any mount warnings to a task report, and return the new report."""
        warnings = (self._copy_warnings.get(report.task_id), self.warnings.get(report.task_id))
        if warning := "; ".join(filter(None, warnings)):
            report = replace(report, message="; ".join(filter(None, (report.message, warning))), folder_warning=warning)
        return self.images.state.annotate(report) if self.images is not None else report

    async def forget(self, desired: TaskDesired) -> None:
        """Release the bind mounts of a finished task, and discard its mount warnings. Raises OSError."""
        self.warnings.pop(desired.id, None)
        self._copy_warnings.pop(desired.id, None)
        for volume in (volume for volume in desired.spec.volumes if volume.sub_path):
            await asyncio.to_thread(bind_mounts.remove, self._pin_path(desired, volume))
        if self.images is not None:
            await self.images.forget(desired.id, self._pins)

    def _pin_path(self, desired: TaskDesired, volume: Volume) -> Path:
        return self._pins / f"{desired.id}.{volume.name}"

    def _pin(self, desired: TaskDesired, volume: Volume, top: Path) -> Path:
        self._pins.mkdir(mode=0o700, exist_ok=True)
        try:
            with open_beneath(top, volume.sub_path, "directory" if volume.persistent else None) as target:
                return bind_mounts.pin(self._pin_path(desired, volume), top, target)
        except FileNotFoundError as error:
            raise PermanentError(f"subPath {volume.sub_path} does not exist in volume {volume.name}") from error
        except NotADirectoryError as error:
            raise PermanentError(
                f"cannot mount subPath {volume.sub_path} of volume {volume.name}: a path component is not a directory"
            ) from error
