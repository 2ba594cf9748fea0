"""Deploy the project's versions, and run the commands that use or restore its data."""

from __future__ import annotations

import asyncio
from itertools import count
from random import Random
from typing import Any

from cloudless.errors import CloudlessError, InvalidSpec
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_MANUAL
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest, RestoreReleaseRequest
from cloudless.rpc.v1.run_pb2 import StartRunRequest
from cloudless.rpc.v1.volume_protection_pb2 import ProtectVolumeRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, ComposeStartup, DeleteWorkloadRequest, ServiceRestart
from tests.harness.sim.restore_points.events import RollbackRequested
from tests.harness.sim.restore_points.manifests import BEHAVIORS, NAMESPACE, Version, build_one_off, build_project
from tests.harness.sim.restore_points.world import ProjectWorld

ATTEMPTS = 5
TIMEOUT_S = 3.0
RETRY_S = 0.5
BEHAVIOR_WEIGHTS = (2, 4, 5, 4, 1, 2)


class ProjectUsers:
    """`error` is the reason why the latest request was rejected."""

    def __init__(self, world: ProjectWorld) -> None:
        self._world = world
        self._random = Random(f"project-users-{world.options.seed}")
        self._numbers = count(1)
        self._version = Version(0)
        self._setting = 0
        self.error = ""

    async def deploy(self, behavior: str = "") -> Any:
        """Deploy a new version, whose behavior is random by default."""
        behavior = behavior or self._random.choices(BEHAVIORS, BEHAVIOR_WEIGHTS)[0]
        self._version = Version(self._version.number + 1, behavior)
        return await self._up()

    async def configure(self) -> None:
        """Create a release that has no new image."""
        self._setting += 1
        await self._up(self._world.get_deployed_version())

    async def protect(self, name: str) -> Any:
        request = ProtectVolumeRequest(namespace=NAMESPACE, name=name, failover=FAILOVER_MODE_MANUAL, interval_s=20)
        return await self._send("protection", "ProtectVolume", request)

    async def run(self, command: str) -> None:
        self._world.trace.note("users", command)
        await getattr(self, "_" + command.replace("-", "_"))()

    async def roll_back_with_data(self, number: int = 0) -> Any:
        """Sometimes send the request again later, as a client does whose response was lost."""
        self._world.trace.note("users", f"rollback --with-data --to {number}")
        self._world.tell(RollbackRequested())
        request = RestoreReleaseRequest(namespace=NAMESPACE, number=number)
        response = await self._send("releases", "RestoreReleaseWithData", request)
        if response and self._random.random() < 0.3:
            await asyncio.sleep(self._random.uniform(0, 6))
            self._world.coverage.add("repeated request")
            await self._send("releases", "RestoreReleaseWithData", request)
        return response

    async def find_repair_target(self) -> int:
        """Return the release that the warning about changed data tells the user to restore, or 0."""
        response = await self._call("releases", "ListReleases", ListReleasesRequest(namespace=NAMESPACE))
        return int(response.data_warning.target_number) if response else 0

    # --- commands ---

    async def _exec(self) -> None:
        world = self._world
        if not (programs := list(world.programs.running.values())):
            return
        program = self._random.choice(programs)
        agent: Any = world.agents[program.task.node_id]

        def edit() -> None:
            if world.programs.running.get(program.task.id) is program and world.programs.edit(program):
                world.coverage.add("write with exec")

        agent.process.spawn(agent.run_session(program.task.id, self._random.uniform(0, 4), edit))

    async def _one_off(self) -> None:
        """Delete the workload afterward, as `compose run --rm` does."""
        name = f"web-run-{next(self._numbers)}"
        manifest = build_one_off(self._world.project, self._world.get_deployed_version(), name)
        await self._send("workloads", "ApplyWorkload", ApplyWorkloadRequest(manifest=manifest))
        await asyncio.sleep(self._random.uniform(0.5, 2))
        await self._send("workloads", "DeleteWorkload", DeleteWorkloadRequest(namespace=NAMESPACE, name=name))

    async def _manual_run(self) -> None:
        await self._send("runs", "StartRun", StartRunRequest(namespace=NAMESPACE, name="web", args=["edit"]))

    async def _retry(self) -> None:
        is_deployed = self._world.get_deployed_version() == self._version
        await self._up(restarts=("web",) if is_deployed else ())

    async def _replace(self) -> None:
        await self.deploy()

    async def _rollback(self) -> None:
        await self._send("releases", "RestoreRelease", RestoreReleaseRequest(namespace=NAMESPACE))

    async def _rollback_with_data(self) -> None:
        earlier = [release.number for release in self._world.get_project().releases[:-1]]
        await self.roll_back_with_data(self._random.choice((0, 0, *earlier)))

    # --- requests ---

    async def _up(self, version: Version | None = None, restarts: tuple[str, ...] = ()) -> Any:
        version = version or self._version
        self._world.trace.note("users", f"up {version}")
        request = ApplyWorkloadRequest(
            manifest=build_project(self._world.project, version, self._setting),
            compose=ComposeStartup(restarts=[ServiceRestart(workload=name) for name in restarts]),
        )
        return await self._send("workloads", "ApplyWorkload", request)

    async def _send(self, service: str, method: str, request: Any) -> Any:
        request.options.request_id = request.options.request_id or f"{method}-{next(self._numbers)}"
        return await self._call(service, method, request)

    async def _call(self, service: str, method: str, request: Any) -> Any:
        """Return the response, or None if the cluster rejects the request or does not respond."""
        for _ in range(ATTEMPTS):
            try:
                return await self._world.call(service, method, request, TIMEOUT_S)
            except InvalidSpec:
                raise
            except (TimeoutError, CloudlessError) as error:
                self.error = repr(error)
                self._world.trace.note("users", f"{method} fails: {error!r}")
                if isinstance(error, CloudlessError) and not error.retryable:
                    break
                await asyncio.sleep(RETRY_S)
        return None
