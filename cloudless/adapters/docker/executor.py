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
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Collection, Mapping
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from typing import Any
from weakref import WeakValueDictionary

from cloudless.adapters.docker.container_config import (
    LABEL_AGENT,
    LABEL_TASK,
    build_exec,
    container_name,
)
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.adapters.docker.container_state import (
    explain_host_stop,
    explain_suspected_oom,
    read_row,
    row_name,
)
from cloudless.adapters.docker.engine import Engine
from cloudless.adapters.docker.engine_errors import EngineUnavailableError
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.docker.engine_info import EngineInfo
from cloudless.adapters.docker.exec_session import DockerExecution
from cloudless.adapters.docker.healthcheck import read_healthcheck
from cloudless.adapters.docker.images.image_digests import retain_image
from cloudless.adapters.docker.images.image_puller import Images, ProgressCallback, read_image_config
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.adapters.docker.images.pushed_images import PushedImages, pushed_image_tag
from cloudless.adapters.docker.lifecycle.inventory import ACTIVE_STATES, ContainerInventory
from cloudless.adapters.docker.lifecycle.log_reader import TaskLogReader
from cloudless.adapters.docker.lifecycle.monitor import ContainerMonitor, StatusCallback
from cloudless.adapters.docker.lifecycle.starter import ContainerStarter
from cloudless.adapters.docker.resource_usage import measure, measure_files
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.docker.start_prerequisites import fetch_image, resume_while_slow, wait_for_engine
from cloudless.adapters.docker.storage.image_volumes import AnonymousVolumes
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.model import ImagePullPolicy, Instance, Probe, TaskSpec
from cloudless.core.tasks.registry_digests import build_reference, get_pull_policy
from cloudless.core.tasks.resource_usage import Usage
from cloudless.errors import ImageMissing, NotFound, TemporaryError
from cloudless.ports import ArtifactProvider, ExecRequest, LogChunk, LogQuery, StartRequest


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
        self._id_files = id_files
        self._engine = engine
        self._agent_id = agent_id
        self._report_status = report_status
        self.images = Images(engine, pulled_images)
        self.pushed_images = PushedImages(engine, agent_id, artifacts) if artifacts is not None else None
        self.anonymous_volumes = AnonymousVolumes(engine, agent_id, self._with_local_image)
        self._features = EngineFeatures(engine)
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()
        self._containers = ContainerInventory(engine, agent_id, restarts)
        self._monitor = ContainerMonitor(self._containers, self._features, report_status)
        self._starter = ContainerStarter(
            self._containers,
            self._monitor,
            self._features,
            add_warning=add_warning,
            id_files=id_files,
            disk_reserve_bytes=disk_reserve_bytes,
        )

    @property
    def engine(self) -> Engine:
        return self._engine

    async def describe_engine(self) -> EngineInfo:
        """Return the properties of the Docker installation. Raises ExecutorError."""
        return await self._features.describe()

    async def inspect_running(self, task_id: str) -> list[dict[str, Any]]:
        """Return the engine's details of a task's running or paused containers. Raises ExecutorError."""
        documents = [await self._containers.inspect(row_name(row)) for row in await self._containers.list_rows(task_id)]
        return [document for document in documents if document and document["State"]["Running"]]

    async def find_pushed_layout(self, digest: str) -> ImageLayout | None:
        return (
            await asyncio.to_thread(self.pushed_images.find_layout, digest) if self.pushed_images is not None else None
        )

    async def prepare(self, request: StartRequest) -> None:
        """Wait for the Docker engine to become available, then fetch the task's image. The wait has a timeout. Raises
        ExecutorError.
        """
        name = container_name(request.task_id, request.attempt)
        with self._containers.mark_starting(name) as stopped:
            report = functools.partial(self._report_status, request.task_id, request.attempt)
            await wait_for_engine(self._engine, report, stopped)
            if request.spec.image and await self._containers.find_owned(name) is None:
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
            with self._containers.mark_starting(name) as stopped:
                start = functools.partial(self._starter.start, self._with_local_image(request), name)
                unanswered = self._starter.unanswered_starts
                try:
                    return await resume_while_slow(self._engine, start, stopped, lambda: request.task_id in unanswered)
                finally:
                    unanswered.discard(request.task_id)

    async def stop(self, task_id: str, attempt: int, *, grace_s: float) -> None:
        """Initiate the graceful shutdown of a task's container. This method does not wait for the container to exit.

        An attempt whose image is still being pulled is not started.
        """
        name = container_name(task_id, attempt)
        if name in self._containers.starting:
            self._containers.starting[name].set()
        self._monitor.stopper.request_stop(name, grace_s)

    async def wait(self, task_id: str, attempt: int) -> Instance:
        return await self._monitor.wait(task_id, attempt)

    async def adopt(self) -> tuple[Instance, ...]:
        """Discover the existing task containers on this node so that the agent can manage them. The list is sorted by
        task ID and attempt number. Raises TemporaryError.

        Containers that never ran are removed. If the engine does not respond for a container, the attempt is reported
        as running, and `wait` reports the actual state later.
        """
        rows = await self._containers.list_rows()
        for row in rows:
            if self._id_files is not None and row["State"] in ACTIVE_STATES:
                with suppress(OSError):  # The ID was recorded before the container started.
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
            container = await self._containers.find(name)
            if container is not None and container.started:
                instance = explain_host_stop(container.instance)
                instances[name] = explain_suspected_oom(instance, container.suspected_oom)
                return
            del instances[name]
            if container is None or name in self._containers.starting:
                return
            if container.restarted:  # The container has the files of earlier attempts.
                self._containers.mark_abandoned(name)
            else:
                await self._containers.remove(name, row["Id"])

    async def remove(self, task_id: str) -> None:
        """Remove the containers and volumes of a finished task.

        Raises TemporaryError if the task is still running or the engine cannot remove them at the moment.
        """
        async with self._lock(task_id):
            rows = await self._containers.list_rows(task_id)
            if any(row["State"] in ACTIVE_STATES and not self._containers.is_abandoned(row) for row in rows):
                raise TemporaryError(f"task {task_id} is still running")
            for row in rows:
                await self._containers.remove(row_name(row), row["Id"], keep_volumes=row["State"] != "created")
            self._containers.layers.forget(task_id)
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
        rows = {
            row["Labels"][LABEL_TASK]: row
            for row in await self._containers.list_rows()
            if row.get("State") == "running"
        }
        return await measure(self._engine, {id: rows[id] for id in sorted(rows.keys() & set(task_ids))})

    async def measure_written_bytes(self, task_id: str, *, with_volumes: bool = True) -> int:
        return await measure_files(self._engine, await self._containers.list_rows(task_id), with_volumes=with_volumes)

    def read_logs(self, task_id: str, query: LogQuery) -> AsyncGenerator[LogChunk, None]:
        return TaskLogReader(self._containers).read_logs(task_id, query)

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
        document = await self._containers.inspect(container_name(task_id, attempt))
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
                group.create_task(self._monitor.follow_events())
                group.create_task(self._monitor.resync_periodically())
                if self.pushed_images is not None:
                    group.create_task(self.pushed_images.run())
                    group.create_task(self.pushed_images.run_preloads())
        finally:
            self.close()

    def close(self) -> None:
        """Shut down the executor and leave all tasks running."""
        self._monitor.close()

    async def _ensure_image(self, request: StartRequest, report: ProgressCallback) -> None:
        spec = request.spec
        if not spec.image_digest:
            await self.images.ensure(build_reference(spec), get_pull_policy(spec), report, request.login)
            if spec.registry_digest:
                moves_tag = spec.image_pull_policy is ImagePullPolicy.ALWAYS
                await retain_image(self._engine, self.images.ledger, build_reference(spec), moves_tag=moves_tag)
        elif self.pushed_images is None:
            raise ImageMissing(
                f"cannot use image {spec.image}: this node does not support images that are stored in the cluster"
            )
        else:
            namespace = request.artifact_namespace or request.labels["namespace"]
            await self.pushed_images.ensure(namespace, spec.image, spec.image_digest, report)

    def _with_local_image(self, request: StartRequest) -> StartRequest:
        """Rewrite a start request to use the local tag of a pushed image, or the digest of a registry image."""
        spec = replace(request.spec, image=self._get_local_image(request.spec), registry_digest="")
        return replace(request, spec=spec)

    def _get_local_image(self, spec: TaskSpec) -> str:
        return pushed_image_tag(self._agent_id, spec.image_digest) if spec.image_digest else build_reference(spec)

    def _lock(self, task_id: str) -> asyncio.Lock:
        return self._locks.setdefault(task_id, asyncio.Lock())


async def _wait_while_progressing(tasks: list[asyncio.Task[None]], idle_timeout_s: float) -> None:
    """Wait until all asyncio tasks have finished, or until no task has finished for `idle_timeout_s` seconds."""
    with suppress(TimeoutError):
        for finished in asyncio.as_completed(tasks):
            async with asyncio.timeout(idle_timeout_s):
                await finished


def _remove_volume(name: str, client: Any) -> None:
    client.remove_volume(name)
