"""The `docker` executor, which runs tasks in containers. Containers are identified by their labels.

A container's name consists of the task ID and the attempt number, so the engine guarantees that repeated requests
create an attempt only once. If the engine does not respond, the state of an attempt is unknown and is never reported as
exited. `wait` continues until the engine responds again, and `report_status` reports the problem in the meantime. A
start request without a response may still take effect. Its container is removed as soon as it appears, unless the same
attempt is requested again. A later attempt starts only when no earlier attempt is running. It gets a new container,
unless the previous one can be started again (`container_restarts`).

Containers outlive the agent. They also outlive the engine if `live-restore` is enabled. Otherwise they stop with the
engine, which the executor detects once the engine is back. The executor only modifies objects that carry this agent's
label.
"""

from __future__ import annotations

import asyncio
import functools
import json
import signal
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Iterator, Mapping
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from typing import Any, Protocol
from weakref import WeakValueDictionary

from loguru import logger

from cloudless.adapters.docker.change_notifier import ChangeNotifier
from cloudless.adapters.docker.container_config import (
    LABEL_AGENT,
    LABEL_ATTEMPT,
    LABEL_SETTINGS,
    LABEL_TASK,
    LABEL_VOLUME,
    build_container_config,
    build_exec,
    container_name,
    exclusive_volumes,
)
from cloudless.adapters.docker.container_restarts import ContainerRestarts, hash_settings
from cloudless.adapters.docker.container_state import (
    Container,
    explain_engine_stop,
    explain_external_stop,
    explain_host_stop,
    explain_suspected_oom,
    is_restarted,
    is_stop_event,
    read_attempt,
    read_container,
    read_row,
    row_name,
    row_names,
)
from cloudless.adapters.docker.container_stopper import ContainerStopper
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineApiError, EngineUnavailableError, classify_start_error
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.docker.engine_info import EngineInfo
from cloudless.adapters.docker.exec_session import DockerExecution
from cloudless.adapters.docker.healthcheck import read_healthcheck, require_healthcheck
from cloudless.adapters.docker.host_paths import HostPaths
from cloudless.adapters.docker.images.image_digests import retain_image
from cloudless.adapters.docker.images.image_puller import Images, ProgressCallback, read_image_config
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.adapters.docker.images.pushed_images import PushedImages, pushed_image_tag
from cloudless.adapters.docker.injected_files import write_task_files
from cloudless.adapters.docker.networks import join_networks
from cloudless.adapters.docker.resource_usage import measure, measure_files
from cloudless.adapters.docker.response_stream import json_lines, request_stream
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.docker.start_prerequisites import fetch_image, wait_for_engine
from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.adapters.docker.storage.mount_points import create_mount_points
from cloudless.adapters.docker.storage.mount_targets import resolve_mount_targets
from cloudless.adapters.docker.storage.volume_initializer import create_volumes
from cloudless.adapters.docker.storage.writable_layer import check_space, inherit_files
from cloudless.adapters.docker.task_logs import LogRange, read_log
from cloudless.adapters.docker.volume_drivers import check_named_volumes
from cloudless.core.model import ImagePullPolicy, Instance, Probe, TaskSpec
from cloudless.core.reason_codes import ReasonCode
from cloudless.core.tasks.registry_digests import build_reference, get_pull_policy
from cloudless.core.tasks.resource_usage import Usage
from cloudless.errors import ImageMissing, NotFound, TemporaryError
from cloudless.observability import tracing
from cloudless.ports import ArtifactProvider, ExecRequest, LogChunk, LogQuery, StartRequest, build_no_output_error

ATTEMPTS_KEPT = 2
ACTIVE_STATES = ("running", "paused", "restarting")
ABANDONED_MAX = 1000
OOM_POLL_DELAYS_S = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
"""The delays between inspections of a killed container, while waiting for the engine to report the cause."""
UNLIMITED_OOM_POLLS = 3
"""A container without a memory limit is rarely killed for its memory, so its restart is delayed only briefly."""
EXTERNAL_STOP_S = 120.0
"""An exit within this time after another client's stop signal is attributed to that signal."""


class StatusCallback(Protocol):
    """Receives the status message of a running attempt. An empty message clears the status."""

    def __call__(self, task_id: str, attempt: int, message: str, reason_code: str = "", /) -> None: ...


class DockerExecutor:
    """Run an agent's tasks as Docker containers. Implements `ports.Executor`.

    `run` must be running in the background. `add_warning` adds a persistent warning to the status of a task.
    """

    name = "docker"

    def __init__(
        self,
        engine: Engine,
        agent_id: str,
        *,
        report_status: StatusCallback = lambda *_: None,
        artifacts: ArtifactProvider | None = None,
        pulled_images: PulledImageLedger | None = None,
        add_warning: Callable[[str, str], None] = lambda task_id, text: None,
        id_files: ContainerIdFiles | None = None,
        restarts: ContainerRestarts | None = None,
        disk_reserve_bytes: int = 0,
    ) -> None:
        self._restarts = restarts
        self._disk_reserve_bytes = disk_reserve_bytes
        self._id_files = id_files
        self._add_warning = add_warning
        self._engine = engine
        self._agent_id = agent_id
        self._report_status = report_status
        self.images = Images(engine, pulled_images)
        self._pushed = PushedImages(engine, agent_id, artifacts) if artifacts is not None else None
        self.anonymous_volumes = AnonymousVolumes(engine, agent_id, self._with_local_image)
        self._features = EngineFeatures(engine)
        self._host_paths = HostPaths(engine)
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._starting: dict[str, asyncio.Event] = {}
        self._changes = ChangeNotifier()
        self._abandoned: dict[str, None] = {}
        self._external_stops_s: dict[str, float] = {}
        self._stopper = ContainerStopper(engine, self._find, self._changes.subscribe)
        self._resync_needed = asyncio.Event()
        self._event_streams_ended = 0  # every stop of the engine ends the stream, even between two probes
        engine.on_change.append(self._on_engine_change)
        engine.on_slow.append(self._changes.wake_idle)

    @property
    def engine(self) -> Engine:
        return self._engine

    async def describe_engine(self) -> EngineInfo:
        """Return the properties of the Docker installation. Raises ExecutorError."""
        return await self._features.describe()

    async def inspect_running(self, task_id: str) -> list[dict[str, Any]]:
        """Return the engine's details of a task's running or paused containers. Raises ExecutorError."""
        documents = [await self._inspect(row_name(row)) for row in await self._list(task_id)]
        return [document for document in documents if document and document["State"]["Running"]]

    # --- the Executor interface -----------------------------------------------------------------

    async def prepare(self, request: StartRequest) -> None:
        """Wait for the Docker engine to become available, then fetch the task's image. The wait has a timeout. Raises
        ExecutorError.
        """
        name = container_name(request.task_id, request.attempt)
        with self._mark_starting(name) as stopped:
            report = functools.partial(self._report_status, request.task_id, request.attempt)
            await wait_for_engine(self._engine, report, stopped)
            if request.spec.image and await self._find_owned(name) is None:
                await fetch_image(self._ensure_image(request, report), stopped)
                security = request.spec.security_context
                if security.run_as_non_root and not security.names_user:
                    await self.images.require_non_root(request.spec.image, self._with_local_image(request).spec.image)

    async def start(self, request: StartRequest) -> Instance:
        """Start the container for one run (attempt) of a task. A repeated call returns the existing attempt. Raises
        ExecutorError.
        """
        name = container_name(request.task_id, request.attempt)
        async with self._lock(request.task_id):
            self._abandoned.pop(name, None)
            with self._mark_starting(name):
                return await self._start(self._with_local_image(request), name)

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        """Initiate the graceful shutdown of a task's container. This method does not wait for the container to exit.

        An attempt whose image is still being pulled is not started.
        """
        name = container_name(task_id, attempt)
        if name in self._starting:
            self._starting[name].set()
        self._stopper.request_stop(name, grace_s)

    async def wait(self, task_id: str, attempt: int) -> Instance:
        """Wait until a task attempt has exited. The wait continues while the Docker engine is unavailable. Raises
        NotFound.
        """
        name, report = container_name(task_id, attempt), functools.partial(self._report_status, task_id, attempt)
        streams_ended, engine_stopped = self._event_streams_ended, False
        with self._changes.subscribe(name) as changed:
            while True:
                changed.clear()
                stop_requested = name in self._stopper
                try:
                    container = await self._find(name)
                except TemporaryError as error:
                    report(f"state unknown: {error.message}")
                    with suppress(TimeoutError):
                        async with asyncio.timeout(self._engine.limits.retry_s):
                            await changed.wait()
                    continue
                if container is not None and container.paused:
                    report(
                        f"the container is paused; run `docker unpause {name}` on its node", ReasonCode.CONTAINER_PAUSED
                    )
                else:
                    report("")
                if container is None or not container.started:
                    raise NotFound(f"attempt {attempt} of task {task_id} does not exist on this node")
                if container.instance.running:
                    streams_ended = self._event_streams_ended
                    await self._changes.wait_idle(name, changed)
                elif stop_requested:
                    return container.instance
                # An engine that is shutting down stops its containers, but still answers on open connections. Such an
                # exit is reported only when the engine is back, so that the task can be replaced in the meantime.
                elif not await self._engine.probe():
                    engine_stopped = True
                elif engine_stopped or streams_ended != self._event_streams_ended:
                    return explain_engine_stop(container.instance)
                else:
                    return await self._resolve_exit_reason(name, container)

    async def _resolve_exit_reason(self, name: str, container: Container) -> Instance:
        """Determine why a container exited, and return its final status. If an OOM kill is suspected, wait briefly for
        Docker to confirm it.
        """
        for delay_s in OOM_POLL_DELAYS_S[: None if container.suspected_oom else UNLIMITED_OOM_POLLS]:
            instance = container.instance
            if instance.message or instance.signal != signal.SIGKILL or self._was_stopped_externally(container.id):
                break
            await asyncio.sleep(delay_s)
            with suppress(TemporaryError):
                container = await self._find(name) or container
        if not container.instance.running and self._was_stopped_externally(container.id):
            return explain_external_stop(container.instance)
        return explain_suspected_oom(container.instance, container.suspected_oom)

    def _was_stopped_externally(self, container_id: str) -> bool:
        """The event stream can replay the stop of an earlier container with the same name, so stops are kept by ID."""
        stopped_s = self._external_stops_s.get(container_id)
        return stopped_s is not None and time.monotonic() - stopped_s < EXTERNAL_STOP_S

    async def adopt(self) -> tuple[Instance, ...]:
        """Discover the existing task containers on this node so that the agent can manage them. The list is sorted by
        task ID and attempt number. Raises TemporaryError.

        Containers that never ran are removed. If the engine does not respond for a container, the attempt is reported
        as running, and `wait` reports the actual state later.
        """
        rows = await self._list()
        for row in rows:
            if self._id_files is not None and row["State"] in ACTIVE_STATES:
                await asyncio.to_thread(self._id_files.write, row["Labels"][LABEL_TASK], row["Id"])
        instances = {row_name(row): read_row(row) for row in rows}
        inspections = [asyncio.create_task(self._adopt(row, instances)) for row in rows]
        try:
            await _wait_while_progressing(inspections, 2 * self._engine.limits.slow_call_s)
        finally:
            for inspection in inspections:
                inspection.cancel()
        if self._engine.connection_error:
            raise EngineUnavailableError(self._engine.connection_error)
        return tuple(sorted(instances.values(), key=lambda instance: (instance.task_id, instance.attempt)))

    async def _adopt(self, row: dict[str, Any], instances: dict[str, Instance]) -> None:
        """Take over the management of an existing container. The container is inspected, and its entry in `instances`
        is updated. Remove the container if it never ran.
        """
        name = row_name(row)
        with suppress(TemporaryError):
            container = await self._find(name)
            if container is not None and container.started:
                instance = explain_host_stop(container.instance)
                instances[name] = explain_suspected_oom(instance, container.suspected_oom)
                return
            del instances[name]
            if container is None or name in self._starting:
                return
            if container.restarted:  # The container has the files of earlier attempts.
                self._mark_abandoned(name)
            else:
                await self._remove(name, row["Id"])

    async def remove(self, task_id: str) -> None:
        """Remove the containers and volumes of a finished task.

        Raises TemporaryError if the task is still running or the engine cannot remove them at the moment.
        """
        async with self._lock(task_id):
            rows = await self._list(task_id)
            if any(row["State"] in ACTIVE_STATES and not self._is_abandoned(row) for row in rows):
                raise TemporaryError(f"task {task_id} is still running")
            for row in rows:
                await self._remove(row_name(row), row["Id"], keep_volumes=row["State"] != "created")
            if self._id_files is not None:
                await asyncio.to_thread(self._id_files.delete, task_id)
            if self._restarts is not None:
                await self._restarts.forget(task_id)
            filters = {"label": [f"{LABEL_AGENT}={self._agent_id}", f"{LABEL_TASK}={task_id}"]}
            volumes = await self._engine.call(lambda client: client.volumes(filters=filters))
            for volume in volumes.get("Volumes") or ():
                await self._engine.call(functools.partial(_remove_volume, volume["Name"]), about=volume["Name"])

    async def measure_usage(self, task_ids: Collection[str]) -> Mapping[str, Usage]:
        """Return the resource usage of the tasks' running containers. Measurements that time out are omitted."""
        rows = {row["Labels"][LABEL_TASK]: row for row in await self._list() if row.get("State") == "running"}
        return await measure(self._engine, {id: rows[id] for id in sorted(rows.keys() & set(task_ids))})

    async def measure_written_bytes(self, task_id: str) -> int:
        return await measure_files(self._engine, await self._list(task_id))

    async def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        """Yield the logs of the task's most recent container. Output from stdout and stderr is interleaved in its
        original order.

        In follow mode, continue with later attempts. Raises NotFound.
        """
        number = 0
        if query.previous:
            query = replace(query, follow=False)
        while (selected := await self._select_log(task_id, number, query)) is not None:
            row, number, part = selected
            async with aclosing(self._read(row, number, part, query)) as chunks:
                async for chunk in chunks:
                    yield chunk
            query = replace(query, tail_lines=-1)
            if not query.follow:
                return
        if number == 0:
            raise build_no_output_error(task_id, query)

    async def find_image_command(self, spec: TaskSpec) -> tuple[str, ...]:
        """Return the entrypoint and default command of the task's image. Return () if the image is not on this node.

        Raises ExecutorError.
        """
        image = self._get_local_image(spec)
        config = await read_image_config(self._engine, image)
        return (*(config.get("Entrypoint") or ()), *(config.get("Cmd") or ()))

    async def find_healthcheck(self, task_id: str, attempt: int) -> Probe | None:
        """Return the HEALTHCHECK that a task's container inherited from its image.

        Raises NotFound or ExecutorError.
        """
        document = await self._inspect(container_name(task_id, attempt))
        if document is None:
            raise NotFound(f"attempt {attempt} of task {task_id} does not exist on this node")
        return read_healthcheck(document.get("Config") or {})

    @asynccontextmanager
    async def exec(self, request: ExecRequest) -> AsyncIterator[DockerExecution]:
        """Run a command inside a task's running container. By default, it runs as the container's user."""
        name = container_name(request.attempt.task_id, request.attempt.attempt)
        async with DockerExecution(self._engine, name, request, build_exec(request)) as execution:
            await execution.open()
            yield execution

    async def run(self) -> None:
        """Monitor the Docker engine and its event stream until this coroutine is canceled."""
        try:
            async with asyncio.TaskGroup() as group:
                group.create_task(self._engine.run())
                group.create_task(self._follow_events())
                group.create_task(self._resync_periodically())
                if self._pushed is not None:
                    group.create_task(self._pushed.run())
                    group.create_task(self._pushed.run_preloads())
        finally:
            self.close()

    def close(self) -> None:
        """Shut down the executor and leave all tasks running."""
        self._stopper.close()
        with suppress(ValueError):
            self._engine.on_change.remove(self._on_engine_change)
            self._engine.on_slow.remove(self._changes.wake_idle)

    # --- starting -------------------------------------------------------------------------------

    @contextmanager
    def _mark_starting(self, name: str) -> Iterator[asyncio.Event]:
        """Track a container's start as in progress during the `with` block, so that a stop request can interrupt the
        start. The yielded event is set when a stop is requested.
        """
        self._starting[name] = stopped = asyncio.Event()
        try:
            yield stopped
        finally:
            self._starting.pop(name, None)

    async def _ensure_image(self, request: StartRequest, report: ProgressCallback) -> None:
        spec = request.spec
        if not spec.image_digest:
            await self.images.ensure(build_reference(spec), get_pull_policy(spec), report, request.login)
            if spec.registry_digest:
                moves_tag = spec.image_pull_policy is ImagePullPolicy.ALWAYS
                await retain_image(self._engine, self.images.ledger, build_reference(spec), moves_tag=moves_tag)
        elif self._pushed is None:
            raise ImageMissing(
                f"cannot use image {spec.image}: this node does not support images that are stored in the cluster"
            )
        else:
            await self._pushed.ensure(request.labels["namespace"], spec.image, spec.image_digest, report)

    def _with_local_image(self, request: StartRequest) -> StartRequest:
        """Rewrite a start request to use the local tag of a pushed image, or the digest of a registry image."""
        spec = replace(request.spec, image=self._get_local_image(request.spec), registry_digest="")
        return replace(request, spec=spec)

    def _get_local_image(self, spec: TaskSpec) -> str:
        return pushed_image_tag(self._agent_id, spec.image_digest) if spec.image_digest else build_reference(spec)

    async def _start(self, request: StartRequest, name: str) -> Instance:
        existing = await self._find_owned(name)
        if existing is not None and existing.started:
            return await self._resolve_exit_reason(name, existing)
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
        await create_volumes(self._engine, request, self._agent_id)
        await create_mount_points(request, document)
        await self._features.adapt_to_host(request, document)
        await check_named_volumes(self._engine, request)
        if request.reuses_container:
            document["Labels"][LABEL_SETTINGS] = hash_settings(document, request.networks)
        try:
            if existing is not None or not await self._restart_container(request, document):
                await self._start_new_container(request, name, document, existing)
            started = await self._find_owned(name)
        except EngineUnavailableError:
            self._mark_abandoned(name)
            raise
        if started is None or not started.started:
            raise TemporaryError(f"the container of task {request.task_id} disappeared right after it was started")
        return await self._resolve_exit_reason(name, started)

    async def _restart_container(self, request: StartRequest, document: dict[str, Any]) -> bool:
        """Start the task's previous container again, and return whether that was possible."""
        if self._restarts is None or not request.reuses_container or request.attempt == 1:
            return False
        if (previous := _find_last_exited(await self._list(request.task_id))) is None:
            return False
        self._external_stops_s.pop(previous["Id"], None)
        await self._record_container_id(request.task_id, previous["Id"])
        with tracing.child("start container"):
            return await self._restarts.restart(request, previous["Id"], document)

    async def _start_new_container(
        self, request: StartRequest, name: str, document: dict[str, Any], created: Container | None
    ) -> None:
        if created is None:
            with tracing.child("create container"):
                await self._create(name, document)
        else:
            await self._record_container_id(request.task_id, created.id)
        await self._inherit_files(request, name, document)
        with tracing.child("start container"):
            await self._start_container(name, document, request.networks)

    async def _record_container_id(self, task_id: str, container_id: str) -> None:
        """Record every container for the watchdog, because a task can get a volume fence while it is running."""
        if self._id_files is not None:
            await asyncio.to_thread(self._id_files.write, task_id, container_id)

    async def _inherit_files(self, request: StartRequest, name: str, document: dict[str, Any]) -> None:
        """Copy the files that a task wrote in its previous container into its new container. If the copy does not fit
        or fails, the container starts without the files, and the task's status has a warning.
        """
        rows = [_find_last_exited(await self._list(task_id)) for task_id in request.inherits_from]
        if (source := next(filter(None, rows), None)) is None:
            return
        data_dirs = (await self._features.describe()).data_dirs
        shortage = await check_space(self._engine, source["Id"], data_dirs, self._disk_reserve_bytes)
        if error := shortage or await self._copy_files(request, source["Id"], name, document):
            warning = (
                "cannot copy files from the previous container to the new container (volumes are not affected): "
                f"{error}"
            )
            logger.warning("task {task}: {}", warning, task=request.task_id)
            self._add_warning(request.task_id, warning)

    async def _copy_files(self, request: StartRequest, source_id: str, name: str, document: dict[str, Any]) -> str:
        """Return an error message, or "" on success. After an error, the container has only the files of its image."""
        if not (error := await inherit_files(self._engine, source_id, name)):
            return ""
        await self._remove(name)
        if resolved := await resolve_mount_targets(self._engine, request, self._agent_id, document):
            await self._create(name, resolved)
            if not (error := await inherit_files(self._engine, source_id, name)):
                return ""
            await self._remove(name)
        await self._create(name, document)
        return error

    async def _create(self, name: str, document: dict[str, Any]) -> None:
        try:
            created = await self._engine.call(
                lambda client: client.create_container_from_config(document, name), about=name
            )
            container_id = created["Id"]
        except EngineApiError as refused:
            # An earlier request that got no response has created the container for the same attempt.
            existing = await self._find_owned(name) if refused.status == 409 else None
            if existing is None:
                snap = (await self._features.describe()).snap
                raise classify_start_error(refused, 0, _command(document), snap=snap) from refused
            container_id = existing.id
        await self._record_container_id(document["Labels"][LABEL_TASK], container_id)

    async def _start_container(
        self, name: str, document: dict[str, Any], networks: Mapping[str, tuple[str, ...]]
    ) -> None:
        try:
            if len(networks) > 1:
                await self._engine.call(functools.partial(join_networks, name, networks), about=name)
            await self._engine.call(lambda client: client.start(name), about=name)
        except EngineApiError as refused:
            exit_code = await self._exit_code(name)
            await self._remove(name)
            raise classify_start_error(refused, exit_code, _command(document)) from refused

    async def _exit_code(self, name: str) -> int:
        document = await self._inspect(name) or {}
        return int((document.get("State") or {}).get("ExitCode") or 0)

    async def _remove_earlier_attempts(self, request: StartRequest) -> None:
        """Remove the containers that remain from earlier runs of a task. The most recent exited containers are kept for
        their logs. Running containers are always removed.

        Raises TemporaryError if a later attempt exists, which means that this attempt was superseded while it waited.
        """
        rows = await self._list(request.task_id)
        if any(read_attempt(row) > request.attempt for row in rows):
            raise TemporaryError(
                f"attempt {request.attempt} of task {request.task_id} was superseded by a later attempt"
            )
        if late := [row for row in rows if is_restarted(row) and row["State"] in ACTIVE_STATES]:
            await asyncio.gather(*map(self._kill, late))
            rows = await self._list(request.task_id)
        # The last container that ran may be several attempts back, if the attempts since then could not start.
        inherited = _find_last_exited(rows) if request.inherits_from or request.reuses_container else None
        for row in (row for row in rows if row is not inherited):
            attempt = read_attempt(row)
            is_active = row["State"] not in ("exited", "dead")
            if attempt < request.attempt and (is_active or attempt <= request.attempt - ATTEMPTS_KEPT):
                await self._remove(row_name(row), row["Id"], keep_volumes=row["State"] != "created")

    async def _require_unused(self, request: StartRequest) -> None:
        """Check that no other task's container is still using this task's persistent volumes. Raises TemporaryError if
        a volume may still be in use.

        A container whose start was abandoned after an engine timeout may still start, so it is removed here.
        """
        for volume_id in exclusive_volumes(request):
            for row in await self._list(label=LABEL_VOLUME + volume_id):
                other = row["Labels"][LABEL_TASK]
                if other != request.task_id and self._is_abandoned(row):
                    await self._remove(row_name(row), row["Id"], keep_volumes=is_restarted(row))
                elif other not in (request.task_id, request.overlapped_task_id) and row["State"] in ACTIVE_STATES:
                    raise TemporaryError(f"cannot mount the volume because task {other} is still using it")

    def _mark_abandoned(self, name: str) -> None:
        """Mark a container for removal because the request to start it was canceled. Docker may still complete the
        start request.
        """
        self._abandoned[name] = None
        while len(self._abandoned) > ABANDONED_MAX:
            del self._abandoned[next(iter(self._abandoned))]

    # --- container queries ----------------------------------------------------------------------

    async def _inspect(self, name: str) -> dict[str, Any] | None:
        try:
            document: dict[str, Any] = await self._engine.get(f"/containers/{name}/json", about=name)
        except EngineApiError as refused:
            if refused.status == 404:
                return None
            raise
        return document

    async def _find(self, name: str) -> Container | None:
        """Look up a container by name or ID. Return None if the container does not exist or does not belong to this
        agent.

        Raises EngineUnavailableError or EngineApiError.
        """
        container = read_container(await self._inspect(name) or {}, time.time_ns() // 1_000_000)
        if container is None or container.owner != self._agent_id:
            return None
        return await self._correct_state(container)

    async def _find_owned(self, name: str) -> Container | None:
        """Look up a container by name and check that it belongs to this agent. Return None if the container does not
        exist.

        Raises TemporaryError if the container exists but does not belong to this agent.
        """
        document = await self._inspect(name)
        if document is None:
            return None
        container = read_container(document, time.time_ns() // 1_000_000)
        if container is None or container.owner != self._agent_id:
            raise TemporaryError(
                f"container {name} exists but does not belong to this agent",
                hint=f"remove the container with `docker rm -f {name}`",
            )
        return await self._correct_state(container)

    async def _correct_state(self, container: Container) -> Container:
        return await self._restarts.correct_state(container) if self._restarts is not None else container

    async def _list(self, task_id: str = "", label: str = "") -> list[dict[str, Any]]:
        task_labels = [f"{LABEL_TASK}={task_id}"] if task_id else []
        labels = [f"{LABEL_AGENT}={self._agent_id}", *task_labels, *([label] if label else [])]
        rows = await self._engine.get("/containers/json", params={"all": 1, "filters": {"label": labels}})
        return [row for row in rows if LABEL_TASK in row["Labels"] and row["Labels"].get(LABEL_ATTEMPT, "").isdigit()]

    async def _kill(self, row: dict[str, Any]) -> None:
        """Kill a container and keep its files. Docker responds after the exit. Raises EngineUnavailableError."""
        with suppress(EngineApiError):  # The container has exited in the meantime.
            await self._engine.call(lambda client: client.kill(row["Id"]), about=row_name(row))

    async def _remove(self, name: str, container_id: str = "", *, keep_volumes: bool = False) -> None:
        """Remove a container, even if it is running. Raises EngineUnavailableError or EngineApiError.

        Set `keep_volumes` for a container that has run, so that it keeps its anonymous volumes. The agent decides when
        their data is no longer needed.
        """
        target, volumes = container_id or name, not keep_volumes
        try:
            await self._engine.call(lambda client: client.remove_container(target, v=volumes, force=True), about=name)
        except EngineApiError as refused:
            # The container no longer exists or is already being removed.
            if refused.status not in (404, 409):
                raise

    async def _select_log(
        self, task_id: str, after: int, query: LogQuery
    ) -> tuple[dict[str, Any], int, LogRange] | None:
        """Return the container, the number and the log range of the next attempt to read."""
        container_name(task_id, 1)
        logs = {}
        for row in await self._list(task_id):
            parts = await self._restarts.divide_log(row) if self._restarts else {read_attempt(row): LogRange()}
            for attempt, part in parts.items():
                logs[attempt] = (row, attempt, part)
        return logs.get(query.select_attempt(logs, after) or 0)

    async def _read(
        self, row: dict[str, Any], attempt: int, part: LogRange, query: LogQuery
    ) -> AsyncGenerator[LogChunk, None]:
        try:
            async with aclosing(read_log(self._engine, row, attempt, part, query)) as chunks:
                async for chunk in chunks:
                    yield chunk
        except EngineApiError as refused:
            if refused.status not in (404, 409):  # the container has been removed or is being removed
                raise
            if query.attempt and not query.follow:
                raise build_no_output_error(row["Labels"][LABEL_TASK], query) from refused

    # --- change detection -----------------------------------------------------------------------

    def _on_engine_change(self) -> None:
        """Notify all container watchers when the Docker engine becomes available or unavailable."""
        self._features.clear_cache()
        if error := self._engine.connection_error:
            logger.warning(
                "{}; the agent cannot monitor {} container task(s) until Docker is available again",
                error,
                len(list(self._changes)),
            )
        else:
            logger.info("the Docker engine at {} is available", self._engine.host)
        for name in self._changes:
            self._changes.wake(name)

    async def _follow_events(self) -> None:
        """Watch the Docker event stream and notify the watchers of each affected container.

        Every gap in the event stream triggers a full resync.
        """
        limits = self._engine.limits
        label = f"{LABEL_AGENT}={self._agent_id}"
        actions = ["die", "destroy", "start", "kill", "pause", "unpause"]
        filters = json.dumps({"type": ["container"], "event": actions, "label": [label]})
        while True:
            since_s = int(time.time() - limits.follow_margin_s)
            with suppress(TemporaryError):
                send = functools.partial(_request_events, {"since": since_s, "filters": filters})
                async with self._engine.stream(send, json_lines) as events:
                    self._features.clear_cache()  # the engine may have restarted between two probes
                    self._resync_needed.set()
                    try:
                        async for event in events:
                            self._handle_event(event)
                    finally:
                        self._event_streams_ended += 1
                        for name in self._changes:
                            self._changes.wake(name)
                self._engine.request_probe()
            await asyncio.sleep(limits.retry_s)

    def _handle_event(self, event: Mapping[str, Any]) -> None:
        name = str((event.get("Actor") or {}).get("Attributes", {}).get("name", ""))
        if event.get("Action") != "kill":
            self._changes.wake(name)
        elif is_stop_event(event) and name not in self._stopper:
            recent = {key: at_s for key, at_s in self._external_stops_s.items() if self._was_stopped_externally(key)}
            self._external_stops_s = {**recent, event["Actor"].get("ID", ""): time.monotonic()}

    async def _resync_periodically(self) -> None:
        """Periodically refresh the container states from the Docker engine. The states are also refreshed after each
        interruption of the event stream. The periodic resync covers missed events.
        """
        limits = self._engine.limits
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(limits.list_period_s):
                    await self._resync_needed.wait()
            self._resync_needed.clear()
            try:
                await self._resync()
            except TemporaryError:
                self._resync_needed.set()
                await asyncio.sleep(limits.retry_s)

    async def _resync(self) -> None:
        """Resync the container states with the Docker engine. Notify the watchers of stopped containers, and remove the
        containers whose start was canceled.
        """
        rows = await self._list()
        running = {name for row in rows if row["State"] == "running" for name in row_names(row)}
        for name in self._changes:
            if name not in running:
                self._changes.wake(name)
        abandoned = [row for row in rows if self._is_abandoned(row) and not self._starting.keys() & row_names(row)]
        await asyncio.gather(*(self._remove_abandoned(row) for row in abandoned))

    async def _remove_abandoned(self, row: dict[str, Any]) -> None:
        if is_restarted(row):  # The next attempt needs the container.
            if row["State"] in ACTIVE_STATES:
                with suppress(TemporaryError):
                    await self._kill(row)
            return
        logger.warning(
            "removing container {} because Docker created it after the start request was canceled", row["Id"][:12]
        )
        with suppress(TemporaryError):  # the next resync retries
            await self._remove(row_name(row), row["Id"])

    def _is_abandoned(self, row: dict[str, Any]) -> bool:
        return any(name in self._abandoned for name in row_names(row))

    def _lock(self, task_id: str) -> asyncio.Lock:
        return self._locks.setdefault(task_id, asyncio.Lock())


def _find_last_exited(rows: list[dict[str, Any]]) -> dict[str, Any] | None:
    exited = (row for row in rows if row["State"] == "exited")
    return max(exited, key=read_attempt, default=None)


async def _wait_while_progressing(tasks: list[asyncio.Task[None]], idle_timeout_s: float) -> None:
    """Wait until all asyncio tasks have finished, or until no task has finished for `idle_timeout_s` seconds."""
    with suppress(TimeoutError):
        for finished in asyncio.as_completed(tasks):
            async with asyncio.timeout(idle_timeout_s):
                await finished


def _request_events(params: dict[str, object], client: Any) -> Any:
    return request_stream(client, "GET", "/events", params=params)


def _remove_volume(name: str, client: Any) -> None:
    client.remove_volume(name)


def _command(document: dict[str, Any]) -> str:
    return str((document.get("Entrypoint") or document.get("Cmd") or [""])[0])
