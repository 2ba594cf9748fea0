"""Deploy scheduled workloads and take the cluster through a daylight saving change.

Simulating every heartbeat of a night would be too slow. Instead, all wall clocks skip the idle time before each half
hour. A partition of a few seconds therefore spans several due times.
"""

from __future__ import annotations

import asyncio
import json
from random import Random
from typing import TYPE_CHECKING, Any

from cloudless.core.orchestration.runs.status import read_history
from cloudless.errors import CloudlessError, UserError
from cloudless.rpc.v1.common_pb2 import WriteOptions
from cloudless.rpc.v1.run_pb2 import StartRunRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.harness.sim.calendars import CLOCK_CHANGES, CRONS, STEP_MS
from tests.harness.sim.clock import SimClock
from tests.harness.sim.events import Began

if TYPE_CHECKING:
    from tests.harness.sim.world import World

STEPS_BEFORE_CHANGE = 4
STEPS = 9
LEAD_MS = 200
"""The clocks skip to this long before each half hour."""


class ScheduleUsers:
    """Takes the place of `Users` in a run with schedules."""

    def __init__(self, world: World, call: Any) -> None:
        self._world = world
        self._call = call
        self._random = Random(f"schedules-{world.options.seed}")
        self._true_clock = SimClock(world.loop)
        self._requests: list[asyncio.Future[None]] = []
        self.change = CLOCK_CHANGES[world.options.seed % len(CLOCK_CHANGES)]
        self._first_ms = self.change.at_ms - STEPS_BEFORE_CHANGE * STEP_MS
        self._skip_to(self._first_ms - STEP_MS // 2)
        world.listeners.append(self._end_task_later)

    async def deploy(self) -> None:
        """Create the workloads before the faults start, so that every seed covers its daylight saving change."""
        world = self._world
        while world.truth.cluster is None:
            await asyncio.sleep(0.05)
        for number in range(world.options.workloads):
            manifest, options = self._draw_manifest(f"w{number}"), WriteOptions(request_id=f"apply-{number}")
            await self._send("workloads", "ApplyWorkload", ApplyWorkloadRequest(options=options, manifest=manifest))

    async def run(self, pause_s: float) -> None:
        for step in range(STEPS):
            self._skip_to(self._first_ms + step * STEP_MS - LEAD_MS)
            if self._random.random() < 0.1:
                request = StartRunRequest(options=WriteOptions(request_id=f"run-{step}"), name="w0", args=[str(step)])
                self._requests.append(asyncio.ensure_future(self._send("runs", "StartRun", request)))
            await asyncio.sleep(self._world.options.safety_s / STEPS)

    async def settle(self) -> None:
        await asyncio.gather(*self._requests)

    def _draw_manifest(self, name: str) -> str:
        schedule = {
            "cron": self._random.choice(sorted(CRONS)),
            "timeZone": self.change.zone,
            "overlap": self._random.choice(("SKIP", "SKIP", "QUEUE", "REPLACE", "ALLOW")),
            "timeout": self._random.choice((0, 1, 3_600)),
        }
        spec = {
            # A stubborn process ignores the stop signal, so it is still running at the next due time.
            "command": [self._random.choice(("run", "stubborn", "stubborn"))],
            "stopGrace": "2s",
            "schedule": schedule,
            "securityContext": {"runAsNonRoot": False},
        }
        return json.dumps({"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec})

    async def _send(self, service: str, method: str, request: Any) -> None:
        """Repeat a request until it has an answer. The cluster may refuse a manual run because of an overlap."""
        while True:
            try:
                await self._call(self._random.choice(self._world.coordinator_ids), service, method, request, 1.0)
                return
            except UserError:
                if method == "StartRun":
                    return
                raise
            except (TimeoutError, CloudlessError):
                await asyncio.sleep(0.1)

    def _skip_to(self, wall_ms: int) -> None:
        skipped_ms = wall_ms - self._true_clock.wall_ms()
        for clock in (self._true_clock, *self._world.clocks.values()):
            clock.wall_offset_ms += skipped_ms

    def _end_task_later(self, event: object) -> None:
        if not isinstance(event, Began):
            return
        loop, machine = self._world.loop, self._world.hosts[event.node_id].machine
        duration_s, exit_code = self._random.choice((0.1, 0.1, 0.4, 1.6, 3.0)), self._random.choice((0, 0, 1))

        def end() -> None:
            if (event.task_id, event.attempt) in machine.attempts:
                machine.end(event.task_id, event.attempt, exit_code=exit_code)

        loop.world_at(loop.now_s + duration_s, end)


def find_unfinished_run(world: World) -> str:
    """A due time can still be pending after a partition, until the leader has retried its write."""
    leader_times_ms = [life.clock.wall_ms() for life in world.serving() if life.leadership.leading_term]
    for workload in world.truth.workloads.values():
        history = read_history(world.truth, workload.record)
        if any(0 < history.next_due_ms <= now_ms for now_ms in leader_times_ms):
            return f"workload {workload.record.name} has an unhandled due time: {history.next_due_ms}"
        if active := [run for run in history.runs if run.active]:
            return f"workload {workload.record.name} has an unfinished run: {active[0]}"
    return ""
