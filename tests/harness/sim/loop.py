"""A deterministic event loop with virtual time that runs several processes, each of which can freeze or crash.

Every callback belongs to the process in whose context it was scheduled (`PROCESS`). The callbacks of a frozen process
wait until it resumes. The callbacks of a dead process are dropped, so a crash runs no `finally` blocks. Callbacks
without a process belong to the world: the network, the store and the faults.

Nothing depends on memory addresses or the hash seed. Tasks and futures hash by serial number, so that asyncio's
internal sets have the same order in every run.
"""

from __future__ import annotations

import asyncio
import heapq
import sys
from collections import deque
from collections.abc import Callable, Coroutine
from contextvars import Context, ContextVar, copy_context
from enum import Enum
from typing import Any

from cloudless.observability.uncaught_errors import is_abandoned_failure

TURN_S = 1e-6
"""The duration of one callback, so that the clock advances for code that polls it without sleeping."""

START_S = 1_000.0
CALLBACKS_MAX = 3_000_000
"""Of one run. A run that needs more spins without getting anywhere."""


class Condition(Enum):
    RUNNING = "running"
    FROZEN = "frozen"
    DEAD = "dead"


class Process:
    """One life of a process: its tasks, and whether it runs. A restart is a new one."""

    def __init__(self, name: str, loop: SimLoop) -> None:
        self.name = name
        self._loop = loop
        self.condition = Condition.RUNNING
        self.context = copy_context()
        self.context.run(PROCESS.set, self)
        self.deferred: list[Handle] = []
        self.stalls = 0
        self._tasks: list[asyncio.Task[Any]] = []
        self._prune_at = 256

    @property
    def alive(self) -> bool:
        return self.condition is not Condition.DEAD

    @property
    def running(self) -> bool:
        return self.condition is Condition.RUNNING

    def spawn(self, work: Coroutine[Any, Any, Any], name: str = "") -> asyncio.Task[Any]:
        """Run `work` as a task of this process, from wherever."""
        return self._loop.create_task(work, name=name or self.name, context=self.context.copy())

    def freeze(self) -> None:
        if self.condition is Condition.RUNNING:
            self.condition = Condition.FROZEN
            self.stalls += 1

    def thaw(self) -> None:
        """Resume the process and run all callbacks that became due while it was frozen."""
        if self.condition is Condition.FROZEN:
            self.condition = Condition.RUNNING
            self._loop.resume(self.deferred)
            self.deferred = []

    def kill(self) -> None:
        """Kill the process immediately. None of its code runs afterward, including cleanup."""
        self.condition = Condition.DEAD
        self.deferred = []

    def keep(self, task: asyncio.Task[Any]) -> None:
        """Hold on to a task: a dead one must not be collected, which would run its `finally`."""
        self._tasks.append(task)
        if len(self._tasks) > self._prune_at:
            self._tasks = [task for task in self._tasks if not task.done()]
            self._prune_at = 256 + 2 * len(self._tasks)

    def silence(self) -> None:
        """Let what is left of it be collected without a word, once the run is over."""
        for task in self._tasks:
            task._log_destroy_pending = False  # type: ignore[attr-defined]


PROCESS: ContextVar[Process | None] = ContextVar("PROCESS", default=None)


class Handle:
    """A callback to be run; `cancel` makes it nothing."""

    __slots__ = ("args", "callback", "context")

    def __init__(self, callback: Callable[..., Any] | None, args: tuple[Any, ...], context: Context) -> None:
        self.callback = callback
        self.args = args
        self.context = context

    def cancel(self) -> None:
        self.callback = None
        self.args = ()


class SimTask(asyncio.Task):  # type: ignore[type-arg]
    """A task whose hash is a serial number."""

    serial: int

    def __hash__(self) -> int:
        return self.serial


class SimFuture(asyncio.Future):  # type: ignore[type-arg]
    """A future whose hash is a serial number."""

    serial: int

    def __hash__(self) -> int:
        return self.serial


class Spinning(Exception):
    """The run makes no progress: too many callbacks, or every task waits for another one."""


class SimLoop(asyncio.AbstractEventLoop):
    """The loop of a simulated world. `run` it once."""

    def __init__(self) -> None:
        self.now_s = START_S
        self.callbacks = 0
        self.complaints: list[str] = []
        self._ready: deque[Handle] = deque()
        self._timers: list[tuple[float, int, Handle]] = []
        self._serial = 0
        self._world = Context()
        self._closed = False

    # --- what asyncio asks of a loop ---

    def time(self) -> float:
        return self.now_s

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self._closed

    def is_closed(self) -> bool:
        return self._closed

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        handle = Handle(callback, args, copy_context() if context is None else context)
        self._ready.append(handle)
        return handle

    call_soon_threadsafe = call_soon  # type: ignore[assignment]

    def call_later(  # type: ignore[override]
        self, delay: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        return self.call_at(self.now_s + delay, callback, *args, context=context)

    def call_at(  # type: ignore[override]
        self, when: float, callback: Callable[..., Any], *args: Any, context: Context | None = None
    ) -> Any:
        handle = Handle(callback, args, copy_context() if context is None else context)
        self._serial += 1
        heapq.heappush(self._timers, (when, self._serial, handle))
        return handle

    def create_future(self) -> SimFuture:
        future = SimFuture.__new__(SimFuture)
        self._serial += 1
        future.serial = self._serial
        future.__init__(loop=self)  # type: ignore[misc]
        return future

    def create_task(self, coro: Any, *, name: str | None = None, context: Context | None = None) -> Any:
        context = copy_context() if context is None else context
        task = SimTask.__new__(SimTask)
        self._serial += 1
        task.serial = self._serial
        task.__init__(coro, loop=self, name=name or "", context=context)  # type: ignore[misc]
        process = context.get(PROCESS)
        if process is not None:
            process.keep(task)
        return task

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not is_abandoned_failure(context):
            self.complaints.append(f"{context.get('message')}: {context.get('exception')!r}")

    def default_exception_handler(self, context: dict[str, Any]) -> None:
        self.call_exception_handler(context)

    # --- the world's own ---

    def world_at(self, when: float, callback: Callable[..., Any], *args: Any) -> Handle:
        """Schedule a callback of no process."""
        handle = Handle(callback, args, self._world)
        self._serial += 1
        heapq.heappush(self._timers, (when, self._serial, handle))
        return handle

    def world_task(self, work: Coroutine[Any, Any, Any]) -> asyncio.Task[Any]:
        """Run `work` as a task of no process."""
        task: asyncio.Task[Any] = self.create_task(work, context=self._world.copy())
        return task

    def resume(self, handles: list[Handle]) -> None:
        self._ready.extend(handles)

    def run(self, work: Coroutine[Any, Any, Any], until_s: float) -> Any:
        """Run `work` as the world's task and everything else until it is done; return its result.

        Raises Spinning, also if virtual time passes `until_s`.
        """
        hooks = sys.get_asyncgen_hooks()
        asyncio._set_running_loop(self)
        sys.set_asyncgen_hooks(finalizer=self._finish_generator)
        try:
            main = self.world_task(work)
            self._run_until(main, until_s)
            return main.result()
        finally:
            sys.set_asyncgen_hooks(*hooks)
            asyncio._set_running_loop(None)
            self._closed = True

    def _finish_generator(self, generator: Any) -> None:
        if not self._closed:
            self.call_soon(lambda: self.create_task(generator.aclose()))

    def _run_until(self, main: asyncio.Task[Any], until_s: float) -> None:
        ready, timers = self._ready, self._timers
        running = Condition.RUNNING
        while not main.done():
            if not ready:
                if not timers:
                    raise Spinning("every task waits for another one")
                self.now_s = max(self.now_s, timers[0][0])
                if self.now_s > until_s:
                    raise Spinning(f"the run is not over after {until_s - START_S:.0f} s")
            while timers and timers[0][0] <= self.now_s:
                ready.append(heapq.heappop(timers)[2])
            self.callbacks += len(ready)
            if self.callbacks > CALLBACKS_MAX:
                raise Spinning(f"more than {CALLBACKS_MAX} callbacks")
            for _ in range(len(ready)):
                handle = ready.popleft()
                callback = handle.callback
                if callback is None:
                    continue
                process = handle.context.get(PROCESS)
                if process is not None and process.condition is not running:
                    if process.condition is Condition.FROZEN:
                        process.deferred.append(handle)
                    continue
                self.now_s += TURN_S
                try:
                    handle.context.run(callback, *handle.args)
                except Exception as error:
                    self.call_exception_handler({"message": "a callback failed", "exception": error})
