"""Detect the Docker engine, register it as an executor, and monitor its availability.

::

    detecting ──engine responds, containers adopted──► available ◄──► unavailable (no new tasks)

Without an engine, the agent runs only process tasks. Existing containers are neither stopped nor restarted, and their
state is unknown until the engine is available again. After the engine has been unavailable for `UNAVAILABLE_AFTER_S`,
it is removed from the node's list of executors so that no new container tasks are scheduled here. `docker_health`
reports the failure to the coordinators sooner.

If Docker is disabled in the settings, the agent accepts no new container tasks but still manages the existing
containers, which would otherwise keep running unmonitored alongside their replacements. If no engine is listening in
that case, the containers are assumed to be gone.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable
from contextlib import suppress

from loguru import logger

from cloudless.adapters.docker import DockerExecutor, Engine
from cloudless.adapters.docker.container_restarts import ContainerRestarts
from cloudless.adapters.docker.engine_info import EngineInfo
from cloudless.adapters.docker.images.pulled_image_ledger import PulledImageLedger
from cloudless.adapters.docker.images.pushed_images import PushedImages
from cloudless.adapters.docker.running_container.container_id_files import ContainerIdFiles
from cloudless.adapters.docker.volume_drivers import find_drivers
from cloudless.adapters.host.durable_files import sync_filesystem
from cloudless.agent.state.bounded_writes import CacheWriter
from cloudless.agent.tasks.exec_tasks.executor import ExecTaskExecutor
from cloudless.agent.tasks.image_volumes.data_location_tracker import ImageVolumeState
from cloudless.agent.tasks.runner import TaskRunner
from cloudless.core.tasks.state_machine_types import LocalTask
from cloudless.errors import ExecutorError
from cloudless.ports import ArtifactProvider
from cloudless.settings import AgentSettings

POLL_PERIOD_S = 5.0
DRIVERS_PERIOD_S = 60.0
STARTUP_TIMEOUT_S = 5.0
UNAVAILABLE_AFTER_S = 30.0
NAME = DockerExecutor.name


class DockerMonitor:
    """Tracks the availability and capabilities of the Docker engine.

    `offered` is true if container tasks may be scheduled on this node. `engine_info` and `volume_drivers`
    describe the Docker installation. `on_change` is called when any of these attributes changes.
    `was_offered` is true if `offered` has ever been true.
    """

    def __init__(
        self,
        settings: AgentSettings,
        agent_id: str,
        runner: TaskRunner,
        on_change: Callable[[], None],
        artifacts: ArtifactProvider | None = None,
        image_volumes: ImageVolumeState | None = None,
        pulled_images: PulledImageLedger | None = None,
    ) -> None:
        self.offered = self.was_offered = False
        self.engine_info = EngineInfo()
        self.volume_drivers: tuple[str, ...] = ()
        self._pulled_images = pulled_images
        self._enabled = self._accepts = settings.docker != "false"
        self._expected = settings.docker == "true"
        self.host = settings.docker_host
        self._id_files = ContainerIdFiles(settings.data_dir)
        self._restarts_dir = settings.data_dir / "container-restarts"
        self._disk_reserve_bytes = settings.disk_reserve_mb << 20
        self._exec_tasks_dir = settings.data_dir / "exec-tasks"
        self._agent_id = agent_id
        self._runner = runner
        self.add_warning: Callable[[str, str], None] = lambda task_id, text: None
        self.on_slow_call: Callable[[], None] = lambda: None
        self._artifacts = artifacts
        self._image_volumes = image_volumes
        self._on_change = on_change
        self._engine: Engine | None = None
        self._executor: DockerExecutor | None = None
        self._running: asyncio.Task[None] | None = None
        self._last_logged = ""

    def is_failing(self) -> bool:
        """Return whether the agent uses Docker, but is not connected to a responding engine."""
        connected = self._running is not None and self._engine is not None and not self._engine.connection_error
        return self._enabled and not connected

    def request_probe(self) -> None:
        """Ping the engine in the background. `is_failing` reflects the result."""
        if self._engine is not None:
            self._engine.request_probe()

    async def is_listening(self) -> bool:
        """Return whether the engine's socket accepts connections."""
        return self._engine is not None and await self._engine.is_listening()

    def find_engine(self) -> Engine | None:
        """Return the Docker engine, or None if the engine is not available."""
        is_available = self._executor is not None and self._engine is not None and not self._engine.connection_error
        return self._engine if is_available else None

    def find_pushed_images(self) -> PushedImages | None:
        return self._executor.pushed_images if self._executor is not None and self.find_engine() else None

    async def find_pending_executors(self, tasks: Iterable[LocalTask]) -> frozenset[str]:
        """Return the names of the executors that may become available later. If Docker is disabled but its engine is
        listening, Docker is included as long as `tasks` contains container tasks.
        """
        container_count = sum(task.desired.spec.executor.value == NAME for task in tasks)
        if container_count and not self._accepts and await Engine(self.host).is_listening():
            self._enabled = True
            logger.warning(
                "Docker is disabled on this node, so new container tasks are rejected; {} existing tasks still use "
                "Docker",
                container_count,
            )
        return frozenset({NAME} if self._enabled else ())

    async def connect_at_startup(self) -> None:
        """Try to connect to the Docker engine at startup, without waiting for a slow engine."""
        if self._enabled:
            try:
                async with asyncio.timeout(STARTUP_TIMEOUT_S):
                    await self._try_connect()
            except TimeoutError:
                self._log_unavailable(
                    f"timed out connecting to the Docker engine at {self.host}; the agent is starting without Docker"
                )

    async def run(self) -> None:
        """Poll until the Docker engine is found, then monitor its availability until canceled."""
        if not self._enabled:
            await asyncio.Event().wait()
        try:
            while self._running is None:
                await asyncio.sleep(POLL_PERIOD_S)
                await self._try_connect()
            await self._watch()
        finally:
            if self._running is not None:
                self._running.cancel()

    async def _flush_images(self) -> None:
        """Docker does not flush the files of a new image, so a power cut would leave the image damaged."""
        for directory in self.engine_info.data_dirs:
            with suppress(OSError):  # A containerized agent may not see Docker's directories.
                await asyncio.to_thread(sync_filesystem, directory)

    async def _try_connect(self) -> None:
        """Register the Docker executor if the engine responds."""
        if self._engine is None:
            self._engine = Engine(self.host)
            self._engine.on_image_added = CacheWriter(self._flush_images).request
            self._engine.on_slow.append(lambda container: self.on_slow_call())
        engine = self._engine
        if not await engine.is_listening():
            self._log_unavailable(f"no Docker engine is listening at {self.host}")
            return
        if not await engine.probe():
            self._log_unavailable(engine.connection_error)
            return
        executor = ExecTaskExecutor(
            engine,
            self._agent_id,
            report_status=self._runner.set_note,
            artifacts=self._artifacts,
            pulled_images=self._pulled_images,
            add_warning=self.add_warning,
            id_files=self._id_files,
            restarts=ContainerRestarts(engine, self._restarts_dir),
            disk_reserve_bytes=self._disk_reserve_bytes,
            exec_tasks_dir=self._exec_tasks_dir,
        )
        running = asyncio.create_task(executor.run(), name="docker-executor")
        try:
            if self._image_volumes is not None:
                await self._image_volumes.attach(executor.anonymous_volumes)
            await self._runner.add_executor(executor)
        except BaseException as error:
            running.cancel()
            if not isinstance(error, ExecutorError):
                raise
            self._log_unavailable(f"the Docker engine at {self.host} cannot be used yet: {error}")
            return
        self._running, self._executor = running, executor
        await self._refresh_engine_info()
        await self._refresh_drivers(engine)
        detail = "tasks can run in containers" if self._accepts else "only existing containers are managed"
        logger.info("connected to the Docker engine at {}: {}", self.host, detail)
        self._set_offered(True)

    async def _watch(self) -> None:
        """Check periodically whether the Docker engine still responds. The node offers the Docker executor only while
        the engine responds. Executor failures are raised here.
        """
        assert self._engine is not None
        assert self._running is not None
        loop, down_since_s = asyncio.get_running_loop(), 0.0
        drivers_checked_s = loop.time()
        while True:
            done, _ = await asyncio.wait({self._running}, timeout=1.0)
            if done:
                self._running.result()
            down_since_s = down_since_s or loop.time() if self._engine.connection_error else 0.0
            if not down_since_s:
                await self._refresh_engine_info()
                self._set_offered(True)
                if loop.time() - drivers_checked_s >= DRIVERS_PERIOD_S:
                    drivers_checked_s = loop.time()
                    await self._refresh_drivers(self._engine)
            elif loop.time() - down_since_s >= UNAVAILABLE_AFTER_S:
                self._set_offered(False)

    async def _refresh_engine_info(self) -> None:
        """Update the properties of the Docker installation. The executor caches them until the engine restarts."""
        assert self._executor is not None
        with suppress(ExecutorError):
            info = await self._executor.describe_engine()
            if info != self.engine_info:
                self.engine_info = info
                self._on_change()

    async def _refresh_drivers(self, engine: Engine) -> None:
        """Update the list of volume drivers, which changes when plugins are installed or removed."""
        with suppress(ExecutorError):
            drivers = await find_drivers(engine)
            if drivers != self.volume_drivers:
                self.volume_drivers = drivers
                self._on_change()

    def _set_offered(self, offered: bool) -> None:
        offered = offered and self._accepts
        if offered != self.offered:
            self.offered, self.was_offered = offered, True
            if not offered:
                logger.warning(
                    "the Docker engine at {} is unavailable, so no new container tasks are accepted", self.host
                )
            self._on_change()

    def _log_unavailable(self, reason: str) -> None:
        """Log why Docker is unavailable, without repeating the same message. This is a warning only if the settings
        require Docker.
        """
        if reason != self._last_logged:
            self._last_logged = reason
            (logger.warning if self._expected else logger.info)(
                "Docker is unavailable, so this node can only run tasks that use the process executor: {}", reason
            )
