"""Periodically report where the data of `VOLUME` paths is stored, and remove unneeded Docker volumes."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import replace

from loguru import logger

from cloudless.agent.state.volumes import VolumeStore
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.image_volumes.database_scanner import DatabaseScanner
from cloudless.agent.tasks.image_volumes.docker_volume_ledger import Entry, Phase, needs_image_volume
from cloudless.core.model import TaskState
from cloudless.errors import ExecutorError
from cloudless.ports import StartRequest

PERIOD_S = 3.0


class ImageVolumeReconciler:
    """Reconciles image volumes in the background. `report_again` makes the agent send a new report for a task."""

    def __init__(self, state: ImageVolumeState, volumes: VolumeStore, report_again: Callable[[str], None]) -> None:
        self._state = state
        self._volumes = volumes
        self.databases = DatabaseScanner(state, volumes)
        self._report_again = report_again
        self._reported: set[Entry] = set()
        self._fault = ""

    async def run(self) -> None:
        """Call `reconcile` in a loop until canceled, waiting `PERIOD_S` seconds between calls."""
        while True:
            await self.reconcile()
            await asyncio.sleep(PERIOD_S)

    async def reconcile(self) -> None:
        """Choose migration destinations, scan for databases, detect `VOLUME` paths, and remove unneeded Docker volumes.
        A failed step does not block the other steps and is retried in the next round.
        """
        faults = []
        steps = (self._assign_destinations, self.databases.scan, self._find_declared_paths, self._remove_unwanted)
        for step in (*steps, self._state.ledger.flush):
            try:
                await step()
            except (ExecutorError, OSError) as error:
                faults.append(str(error))
        if (fault := "; ".join(faults)) and fault != self._fault:
            logger.warning("cannot maintain image volumes: {}", fault)
        self._fault = fault
        entries = set(self._state.ledger.entries)
        for task_id in sorted({entry.task_id for entry in entries ^ self._reported}):
            self._report_again(task_id)
        self._reported = entries

    async def _find_declared_paths(self) -> None:
        """Look up the `VOLUME` paths of the running tasks that keep image volumes, and report them to the coordinator.
        This covers the tasks that were already running when the agent started.
        """
        docker, known = self._state.docker, self._state.declared_paths
        for task in list(self._state.list_tasks().values()):
            if docker is None or task.id in known or not task.desired.keeps_image_volumes:
                continue
            if task.state is TaskState.RUNNING:
                request = StartRequest(task_id=task.id, attempt=task.attempt, spec=task.desired.spec)
                known[task.id] = tuple(await docker.list_declared_paths(request))
                if known[task.id]:
                    self._report_again(task.id)

    async def _assign_destinations(self) -> None:
        """Choose a persistent volume as the migration destination for each anonymous Docker volume of a task that
        keeps image volumes. This lets the leader locate the data.
        """
        state = self._state
        for name, slot_key in [(entry.name, entry.slot_key) for entry in state.ledger.entries if not entry.destination]:
            if not (lock := state.lock(slot_key)).locked():
                async with lock:
                    await self._assign_destination(name)

    async def _assign_destination(self, name: str) -> None:
        state = self._state
        entry = next((entry for entry in state.ledger.entries if entry.name == name and not entry.destination), None)
        if entry is None:
            return
        task = state.list_tasks().get(entry.task_id)
        if task is not None and needs_image_volume(task.desired, entry.path):
            entry = state.ledger.put(replace(entry, survives_updates=True))
        if entry.survives_updates:
            volume_id = await (state.store.open(task.desired) if task is not None else state.store.open_for(entry))
            state.ledger.put(replace(entry, destination=volume_id))

    async def _remove_unwanted(self) -> None:
        docker, ledger = self._state.docker, self._state.ledger
        if docker is None:
            return
        await ledger.flush()  # persist the migration status before any Docker volume is removed
        for entry in ledger.entries:
            if await self._is_unwanted(entry) and not (lock := self._state.lock(entry.slot_key)).locked():
                async with lock:
                    if entry in ledger.entries and await docker.remove(entry.name):
                        ledger.drop(entry)

    async def _is_unwanted(self, entry: Entry) -> bool:
        if entry.phase is Phase.MIGRATED:
            return True
        if entry.is_ephemeral:
            return entry.task_id not in self._state.list_tasks()
        return await self._volumes.was_purged(entry.destination)
