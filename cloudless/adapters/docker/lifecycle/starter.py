"""Start one attempt of a task, in its previous container or in a new one."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import replace
from typing import Any

from loguru import logger

from cloudless.adapters.docker.container_config import (
    LABEL_SETTINGS,
    LABEL_TASK,
    LABEL_VOLUME,
    build_container_config,
    container_name,
    exclusive_volumes,
)
from cloudless.adapters.docker.container_restarts import hash_settings
from cloudless.adapters.docker.container_state import (
    Container,
    is_restarted,
    read_attempt,
    row_name,
)
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError, classify_start_error
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.docker.healthcheck import require_healthcheck
from cloudless.adapters.docker.host_paths import HostPaths
from cloudless.adapters.docker.injected_files import write_task_files
from cloudless.adapters.docker.lifecycle.inventory import ACTIVE_STATES, ContainerInventory
from cloudless.adapters.docker.lifecycle.monitor import ContainerMonitor
from cloudless.adapters.docker.lifecycle.start_gates import StartGates
from cloudless.adapters.docker.networks import join_networks
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.docker.storage.mount_points import create_mount_points
from cloudless.adapters.docker.storage.mount_targets import resolve_mount_targets
from cloudless.adapters.docker.storage.overlay_layer import ChangedFiles, list_changed_files
from cloudless.adapters.docker.storage.volume_initializer import EmptyClaims, create_volumes
from cloudless.adapters.docker.storage.writable_layer import check_space, inherit_files, measure_layer
from cloudless.adapters.docker.volume_drivers import check_named_volumes
from cloudless.core.model import Instance
from cloudless.errors import ExecutorUnavailable, TemporaryError
from cloudless.observability import tracing
from cloudless.ports import StartRequest

ATTEMPTS_KEPT = 2


class ContainerStarter:
    """The caller must not start two attempts of one task concurrently."""

    def __init__(
        self,
        containers: ContainerInventory,
        monitor: ContainerMonitor,
        features: EngineFeatures,
        *,
        add_warning: Callable[[str, str], None],
        id_files: ContainerIdFiles | None,
        disk_reserve_bytes: int,
    ) -> None:
        self._containers = containers
        self._engine = containers.engine
        self._agent_id = containers.agent_id
        self._restarts = containers.restarts
        self._monitor = monitor
        self._features = features
        self._host_paths = HostPaths(containers.engine)
        self._empty_claims = EmptyClaims()
        self._disk_reserve_bytes = disk_reserve_bytes
        self._id_files = id_files
        self._gates = StartGates(id_files, self._host_paths) if id_files and id_files.is_in_memory else None
        self._add_warning = add_warning
        self.unanswered_starts: set[str] = set()
        """The tasks with volumes whose container the engine may still start."""

    async def start(self, request: StartRequest, name: str) -> Instance:
        existing = await self._containers.find_owned(name)
        self.unanswered_starts.discard(request.task_id)  # The engine locks a container while it starts.
        if existing is not None and existing.started:
            self._containers.clear_abandoned(name)
            return await self._monitor.resolve_exit_reason(name, existing)
        volumes, sources = [await self._host_paths.find_all(paths) for paths in (request.volumes, request.sources)]
        on_host = replace(request, volumes=volumes, sources=sources)
        document = build_container_config(on_host, self._agent_id)
        if existing is not None and existing.restarted:
            existing = None  # `_restart_container` completes or reverts the interrupted restart.
        if existing is None:
            await self._features.check_limits(request.spec.limits)
            await require_healthcheck(self._engine, document["Image"], request.spec)
            if request.spec.init:
                await self._features.add_init(document)
        await self._remove_earlier_attempts(request)
        await write_task_files(self._engine, request, self._agent_id)
        await self._require_unused(request)
        await create_volumes(self._engine, request, self._agent_id, self._empty_claims)
        await create_mount_points(request, document)
        await self._features.adapt_to_host(request, document)
        await check_named_volumes(self._engine, request)
        if self._gates is not None:
            await self._gates.add_mount(request, document)
        if request.reuses_container:
            document["Labels"][LABEL_SETTINGS] = hash_settings(document, request.networks)
        self._require_wanted(request)
        if self._gates is not None:
            self._gates.open(request)
        self._containers.clear_abandoned(name)
        try:
            if existing is not None or not await self._restart_container(request, document):
                await self._start_new_container(request, name, document, existing)
            started = await self._containers.find_owned(name)
        except EngineUnavailableError:
            self._containers.mark_abandoned(name)
            raise
        if started is None or not started.started:
            raise TemporaryError(f"the container of task {request.task_id} disappeared right after it was started")
        return await self._monitor.resolve_exit_reason(name, started)

    async def _restart_container(self, request: StartRequest, document: dict[str, Any]) -> bool:
        """Start the task's previous container again, and return whether that was possible."""
        if self._restarts is None or not request.reuses_container or request.attempt == 1:
            return False
        if (previous := _find_last_exited(await self._containers.list_rows(request.task_id))) is None:
            return False
        self._monitor.forget_external_stop(previous["Id"])
        await self._record_container_id(request, previous["Id"])
        with self._track_start(request):
            return await self._restarts.restart(request, previous["Id"], document)

    async def _start_new_container(
        self, request: StartRequest, name: str, document: dict[str, Any], created: Container | None
    ) -> None:
        if created is None:
            with tracing.child("create container"):
                await self._create(request, name, document)
        else:
            await self._record_container_id(request, created.id)
        await self._inherit_files(request, name, document)
        with self._track_start(request):
            await self._start_container(name, document, request.networks)

    @contextmanager
    def _track_start(self, request: StartRequest) -> Iterator[None]:
        self._require_wanted(request)
        try:
            with tracing.child("start container"):
                yield
        except EngineUnavailableError:
            if request.volumes:
                self.unanswered_starts.add(request.task_id)
            raise

    def _require_wanted(self, request: StartRequest) -> None:
        """The preparation may have waited for a hung disk, and the task's volume may have failed over since."""
        name = container_name(request.task_id, request.attempt)
        if name in self._containers.starting and self._containers.starting[name].is_set():
            self._containers.mark_abandoned(name)
            raise TemporaryError("the task was stopped before it started")

    async def _record_container_id(self, request: StartRequest, container_id: str) -> None:
        """Record every container for the watchdog, because a task can get a volume fence while it is running."""
        if self._id_files is None:
            return
        is_required = request.has_protected_volume
        try:
            await asyncio.to_thread(self._id_files.write, request.task_id, container_id, is_required=is_required)
        except OSError as error:
            self._containers.mark_abandoned(container_name(request.task_id, request.attempt))
            raise ExecutorUnavailable(
                f"cannot record the container's ID, which the agent needs to stop it if Docker fails: {error}",
                hint="check the node's free memory and its limit of open files",
            ) from error

    async def _inherit_files(self, request: StartRequest, name: str, document: dict[str, Any]) -> None:
        """Copy the files that a task wrote in its previous container into its new container. If the copy does not fit
        or fails, the container starts without the files, and the task's status has a warning.
        """
        rows = [_find_last_exited(await self._containers.list_rows(task_id)) for task_id in request.inherits_from]
        if (source := next(filter(None, rows), None)) is None:
            return
        files = await self._list_changed_files(source, document)
        if files is not None and not files.paths:
            return
        size_bytes = files.size_bytes if files is not None else await measure_layer(self._engine, source["Id"])
        data_dirs = (await self._features.describe()).data_dirs
        shortage = await check_space(size_bytes, data_dirs, self._disk_reserve_bytes)
        if error := shortage or await self._copy_files(request, source["Id"], name, document, files):
            warning = (
                "cannot copy files from the previous container to the new container (volumes are not affected): "
                f"{error}"
            )
            logger.warning("task {task}: {}", warning, task=request.task_id)
            self._add_warning(request.task_id, warning)

    async def _list_changed_files(self, source: dict[str, Any], document: dict[str, Any]) -> ChangedFiles | None:
        """Return None if only the engine can read the files of the listed container `source`."""
        layer = self._containers.layers.find(source["Labels"][LABEL_TASK], source["Id"])
        if layer is None:
            return None
        targets = [mount["Target"] for mount in document["HostConfig"]["Mounts"]]
        return await asyncio.to_thread(list_changed_files, layer, targets)

    async def _copy_files(
        self, request: StartRequest, source_id: str, name: str, document: dict[str, Any], files: ChangedFiles | None
    ) -> str:
        """Return an error message, or "" on success. After an error, the container has only the files of its image."""
        if not (error := await inherit_files(self._engine, source_id, name, files)):
            return ""
        await self._containers.remove(name)
        if resolved := await resolve_mount_targets(self._engine, request, self._agent_id, document):
            await self._create(request, name, resolved)
            if not (error := await inherit_files(self._engine, source_id, name, files)):
                return ""
            await self._containers.remove(name)
        await self._create(request, name, document)
        return error

    async def _create(self, request: StartRequest, name: str, document: dict[str, Any]) -> None:
        try:
            created = await self._engine.call(
                lambda client: client.create_container_from_config(document, name), about=name
            )
            container_id = created["Id"]
        except EngineApiError as refused:
            # An earlier request that got no response has created the container for the same attempt.
            existing = await self._containers.find_owned(name) if refused.status == 409 else None
            if existing is None and refused.status == 409:
                raise EngineUnavailableError(f"the Docker engine is still creating container {name}") from refused
            if existing is None:
                snap = (await self._features.describe()).snap
                raise classify_start_error(refused, 0, _command(document), snap=snap) from refused
            container_id = existing.id
        await self._record_container_id(request, container_id)

    async def _start_container(
        self, name: str, document: dict[str, Any], networks: Mapping[str, tuple[str, ...]]
    ) -> None:
        try:
            if len(networks) > 1:
                await self._engine.call(functools.partial(join_networks, name, networks), about=name)
            await self._engine.call(lambda client: client.start(name), about=name)
        except EngineApiError as refused:
            exit_code = await self._exit_code(name)
            await self._containers.remove(name)
            raise classify_start_error(refused, exit_code, _command(document)) from refused

    async def _exit_code(self, name: str) -> int:
        document = await self._containers.inspect(name) or {}
        return int((document.get("State") or {}).get("ExitCode") or 0)

    async def _remove_earlier_attempts(self, request: StartRequest) -> None:
        """Remove the containers that remain from earlier runs of a task. The most recent exited containers are kept for
        their logs. Running containers are always removed.

        Raises TemporaryError if a later attempt exists, which means that this attempt was superseded while it waited.
        """
        rows = await self._containers.list_rows(request.task_id)
        if any(read_attempt(row) > request.attempt for row in rows):
            raise TemporaryError(
                f"attempt {request.attempt} of task {request.task_id} was superseded by a later attempt"
            )
        if late := [row for row in rows if is_restarted(row) and row["State"] in ACTIVE_STATES]:
            await asyncio.gather(*map(self._containers.kill, late))
            rows = await self._containers.list_rows(request.task_id)
        # The last container that ran may be several attempts back, if the attempts since then could not start.
        inherited = _find_last_exited(rows) if request.inherits_from or request.reuses_container else None
        for row in (row for row in rows if row is not inherited):
            attempt = read_attempt(row)
            is_active = row["State"] not in ("exited", "dead")
            if attempt < request.attempt and (is_active or attempt <= request.attempt - ATTEMPTS_KEPT):
                await self._containers.remove(row_name(row), row["Id"], keep_volumes=row["State"] != "created")

    async def _require_unused(self, request: StartRequest) -> None:
        """Check that no other task's container is still using this task's persistent volumes. Raises TemporaryError if
        a volume may still be in use.

        A container whose start was abandoned after an engine timeout may still start, so it is removed here.
        """
        for volume_id in exclusive_volumes(request):
            for row in await self._containers.list_live_rows(LABEL_VOLUME + volume_id):
                other = row["Labels"][LABEL_TASK]
                if other != request.task_id and self._containers.is_abandoned(row):
                    await self._containers.remove(row_name(row), row["Id"], keep_volumes=is_restarted(row))
                elif other not in (request.task_id, request.overlapped_task_id) and row["State"] in ACTIVE_STATES:
                    raise TemporaryError(f"cannot mount the volume because task {other} is still using it")


def _find_last_exited(rows: list[dict[str, Any]]) -> dict[str, Any] | None:
    exited = (row for row in rows if row["State"] == "exited")
    return max(exited, key=read_attempt, default=None)


def _command(document: dict[str, Any]) -> str:
    return str((document.get("Entrypoint") or document.get("Cmd") or [""])[0])
