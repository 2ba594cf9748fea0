"""Detect the exits of containers through Docker's events and periodic listings, and determine their causes."""

from __future__ import annotations

import asyncio
import functools
import json
import signal
import time
from collections.abc import Mapping
from contextlib import suppress
from typing import Any, Protocol

from loguru import logger

from cloudless.adapters.docker.change_notifier import ChangeNotifier
from cloudless.adapters.docker.container_config import (
    LABEL_AGENT,
    container_name,
)
from cloudless.adapters.docker.container_state import (
    Container,
    explain_engine_stop,
    explain_external_stop,
    explain_suspected_oom,
    is_stop_event,
    row_names,
)
from cloudless.adapters.docker.container_stopper import ContainerStopper
from cloudless.adapters.docker.engine_features import EngineFeatures
from cloudless.adapters.docker.lifecycle.inventory import ContainerInventory
from cloudless.adapters.docker.response_stream import json_lines, request_stream
from cloudless.core.model import Instance
from cloudless.core.reason_codes import ReasonCode
from cloudless.errors import NotFound, TemporaryError

OOM_POLL_DELAYS_S = (0.05, 0.1, 0.2, 0.4, 0.8, 1.6)
"""The delays between inspections of a killed container, while waiting for the engine to report the cause."""
UNLIMITED_OOM_POLLS = 3
"""A container without a memory limit is rarely killed for its memory, so its restart is delayed only briefly."""
EXTERNAL_STOP_S = 120.0
"""An exit within this time after another client's stop signal is attributed to that signal."""


class StatusCallback(Protocol):
    """Receives the status message of a running attempt. An empty message clears the status."""

    def __call__(self, task_id: str, attempt: int, message: str, reason_code: str = "", /) -> None: ...


class ContainerMonitor:
    def __init__(self, containers: ContainerInventory, features: EngineFeatures, report_status: StatusCallback) -> None:
        self._containers = containers
        self._engine = engine = containers.engine
        self._features = features
        self._report_status = report_status
        self._changes = ChangeNotifier()
        self._external_stops_s: dict[str, float] = {}
        self.stopper = ContainerStopper(engine, self._containers.find, self._changes.subscribe)
        self._resync_needed = asyncio.Event()
        self._event_streams_ended = 0  # every stop of the engine ends the stream, even between two probes
        engine.on_change.append(self._on_engine_change)
        engine.on_slow.append(self._changes.wake_idle)

    def close(self) -> None:
        self.stopper.close()
        with suppress(ValueError):
            self._engine.on_change.remove(self._on_engine_change)
            self._engine.on_slow.remove(self._changes.wake_idle)

    async def wait(self, task_id: str, attempt: int) -> Instance:
        """Wait until a task attempt has exited. The wait continues while the Docker engine is unavailable. Raises
        NotFound.
        """
        name, report = container_name(task_id, attempt), functools.partial(self._report_status, task_id, attempt)
        streams_ended, engine_stopped = self._event_streams_ended, False
        with self._changes.subscribe(name) as changed:
            while True:
                changed.clear()
                stop_requested = name in self.stopper
                try:
                    container = await self._containers.find(name)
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
                    return await self.resolve_exit_reason(name, container)

    async def resolve_exit_reason(self, name: str, container: Container) -> Instance:
        """Determine why a container exited, and return its final status. If an OOM kill is suspected, wait briefly for
        Docker to confirm it.
        """
        for delay_s in OOM_POLL_DELAYS_S[: None if container.suspected_oom else UNLIMITED_OOM_POLLS]:
            instance = container.instance
            if instance.message or instance.signal != signal.SIGKILL or self._was_stopped_externally(container.id):
                break
            await asyncio.sleep(delay_s)
            with suppress(TemporaryError):
                container = await self._containers.find(name) or container
        if not container.instance.running and self._was_stopped_externally(container.id):
            return explain_external_stop(container.instance)
        return explain_suspected_oom(container.instance, container.suspected_oom)

    def forget_external_stop(self, container_id: str) -> None:
        self._external_stops_s.pop(container_id, None)

    def _was_stopped_externally(self, container_id: str) -> bool:
        """The event stream can replay the stop of an earlier container with the same name, so stops are kept by ID."""
        stopped_s = self._external_stops_s.get(container_id)
        return stopped_s is not None and time.monotonic() - stopped_s < EXTERNAL_STOP_S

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

    async def follow_events(self) -> None:
        """Watch the Docker event stream and notify the watchers of each affected container.

        Every gap in the event stream triggers a full resync.
        """
        limits = self._engine.limits
        label = f"{LABEL_AGENT}={self._containers.agent_id}"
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
        elif is_stop_event(event) and name not in self.stopper:
            recent = {key: at_s for key, at_s in self._external_stops_s.items() if self._was_stopped_externally(key)}
            self._external_stops_s = {**recent, event["Actor"].get("ID", ""): time.monotonic()}

    async def resync_periodically(self) -> None:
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
        rows = await self._containers.list_rows()
        running = {name for row in rows if row["State"] == "running" for name in row_names(row)}
        for name in self._changes:
            if name not in running:
                self._changes.wake(name)
        await self._containers.sweep_abandoned(rows)


def _request_events(params: dict[str, object], client: Any) -> Any:
    return request_stream(client, "GET", "/events", params=params)
