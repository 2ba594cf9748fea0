"""Deploy and protect a database, and run the commands that change protected volumes."""

from __future__ import annotations

import asyncio
import json
from itertools import count
from random import Random
from typing import Any

from cloudless.core.model import SwitchPhase, VolumeRecord
from cloudless.errors import CloudlessError, InvalidSpec
from cloudless.rpc.v1 import volume_protection_pb2 as protection_pb2
from cloudless.rpc.v1.node_pb2 import UpdateNodeRequest
from cloudless.rpc.v1.objects_pb2 import FAILOVER_MODE_AUTO, FAILOVER_MODE_MANUAL
from cloudless.rpc.v1.volume_pb2 import CancelVolumeMoveRequest, MoveVolumeRequest
from cloudless.rpc.v1.volume_undo_pb2 import RevertVolumeRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.harness.sim.options import Standbys
from tests.harness.sim.standbys.world import StandbyWorld

ATTEMPTS = 3
TIMEOUT_S = 1.5
RETRY_S = 0.2
STOP_AFTER_S = 10.0
"""The shortest valid fence, which keeps the runs short."""
CONFIRMATION_MAX_S = 20.0


class StandbyUsers:
    """The database has one or two volumes. If they are claims, a second workload may mount the first volume too."""

    def __init__(self, world: StandbyWorld, options: Standbys) -> None:
        self._world = world
        self._commands = options.commands
        self.automatic = options.automatic
        self._random = random = Random(f"standby-users-{world.options.seed}")
        self._numbers = count(1)
        self._has_claims = random.random() < 0.5
        self._name = "data" if self._has_claims else "db.data.0"
        self._mounts = random.choice((["data"], ["data"], ["data", "wal"]))
        self._interval_s = random.choice((2.0, 3.0, 4.0))
        self._drained: set[str] = set()

    def get_database_volume(self) -> VolumeRecord:
        return next(volume for volume in self._world.list_volumes() if volume.name == self._name)

    async def deploy(self) -> None:
        world = self._world
        while sum(node.reachable for node in world.truth.nodes.values()) < len(world.node_ids):
            await asyncio.sleep(RETRY_S)
        assert await self._release()
        if self._has_claims and self._random.random() < 0.5:
            assert await self._apply("worker", 100, volumes=[self._build_volume("data")])
        await asyncio.sleep(RETRY_S)
        while not await self._set_protection(automatic=self.automatic):
            await asyncio.sleep(RETRY_S)

    async def run(self) -> None:
        while self._commands:
            await getattr(self, "_" + self._random.choice(self._commands).replace("-", "_"))()
            await asyncio.sleep(self._random.expovariate(1 / self._world.options.operation_pause_s))

    async def confirm_failover(self, node_id: str) -> None:
        """Fail over from a host that is off. The host must stay off until this method returns."""
        deadline_s = self._world.loop.now_s + CONFIRMATION_MAX_S
        while (volume := self.get_database_volume()).node_id == node_id:
            is_active = volume.switch and volume.switch.phase in (SwitchPhase.PREPARING, SwitchPhase.STOPPING)
            if not (is_active and volume.switch and volume.switch.confirmed):
                if self._world.loop.now_s > deadline_s:
                    return
                await self._fail_over(host_is_off=True)
            await asyncio.sleep(1)

    async def uncordon_nodes(self) -> None:
        for node_id in sorted(self._drained):
            while not await self._set_draining(node_id, draining=False):
                await asyncio.sleep(RETRY_S)

    async def deploy_neighbors(self) -> None:
        """Add an unprotected volume, and stateless tasks that compete with the database for capacity after a loss."""
        random = self._random
        if random.random() < 0.3:
            await self._apply("files", 100, volumes=[self._build_volume("files")])
        await self._apply("web", random.choice((100, 400)), replicas=random.randint(1, 3))

    # --- commands ---

    async def _release(self) -> Any:
        return await self._apply("db", 300, volumes=[self._build_volume(name) for name in self._mounts])

    async def _add_volume(self) -> None:
        self._mounts = ["data", "wal"]
        await self._release()

    async def _revert(self) -> None:
        if not self.get_database_volume().undo_snapshots:
            await self._release()
            await asyncio.sleep(self._random.uniform(0, 2))
        if snapshots := self.get_database_volume().undo_snapshots:
            await self._send("undo", RevertVolumeRequest(name=self._name, number=self._random.choice(snapshots).number))

    async def _move(self) -> None:
        node_id = self._random.choice([id for id in self._world.node_ids if id != self.get_database_volume().node_id])
        await self._send("volumes", MoveVolumeRequest(name=self._name, node_id=node_id))

    async def _cancel_move(self) -> None:
        await self._move()
        await asyncio.sleep(self._random.uniform(0, 2))
        await self._send("volumes", CancelVolumeMoveRequest(name=self._name))

    async def _drain(self) -> None:
        node_id = self._random.choice((self.get_database_volume().node_id, *self._world.node_ids))
        self._drained.add(node_id)
        await self._set_draining(node_id, draining=True)
        await asyncio.sleep(self._random.uniform(0, 5))
        await self._set_draining(node_id, draining=False)

    async def _protect(self) -> None:
        await self._set_protection(automatic=self.automatic and self._random.random() < 0.7)

    async def _unprotect(self) -> None:
        await self._send("protection", protection_pb2.UnprotectVolumeRequest(name=self._name))
        await asyncio.sleep(self._random.uniform(0, 1))
        await self._set_protection(automatic=self.automatic)

    async def _fail_over(self, *, host_is_off: bool = False) -> None:
        await self._send("protection", protection_pb2.FailOverVolumeRequest(name=self._name, host_is_off=host_is_off))

    # --- requests ---

    async def _set_protection(self, *, automatic: bool) -> Any:
        request = protection_pb2.ProtectVolumeRequest(
            name=self._name,
            failover=FAILOVER_MODE_AUTO if automatic else FAILOVER_MODE_MANUAL,
            interval_s=self._interval_s,
            max_lag_s=self._interval_s + 5,
            stop_after_s=STOP_AFTER_S,
            stop_grace_s=self._random.choice((1, 2)),
        )
        if response := await self._send("protection", request):
            self._world.promised_loss_s = max(self._world.promised_loss_s, response.max_loss_s)
        return response

    async def _set_draining(self, node_id: str, *, draining: bool) -> Any:
        return await self._send("nodes", UpdateNodeRequest(node_id=node_id, cordoned=draining, draining=draining))

    def _build_volume(self, name: str) -> dict[str, Any]:
        claim = {"claim": name} if self._has_claims else {}
        return {"name": name, "mountPath": f"/{name}", "persistent": True, **claim}

    async def _apply(self, name: str, cpu_millicores: int, **fields: Any) -> Any:
        spec = {
            "command": [self._random.choice(("run", "stubborn")), str(next(self._numbers))],
            "resources": {"requests": {"cpu": f"{cpu_millicores}m", "memory": "64Mi"}},
            "stopGrace": "1s",
            "lostAfter": f"{self._world.options.lost_after_s}s",
            "rollout": {"maxSurge": 0, "maxUnavailable": 1, "minReady": 0},
            **fields,
        }
        if self._world.executor == "docker":
            spec |= {"executor": "docker", "image": f"app@sha256:{0:064}"}
        manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": name}, "spec": spec}
        return await self._send("workloads", ApplyWorkloadRequest(manifest=json.dumps(manifest)))

    async def _send(self, service: str, request: Any) -> Any:
        """Return the response, or None if the cluster rejects the request or does not respond."""
        method = type(request).__name__.removesuffix("Request")
        request.options.request_id = f"{method}-{next(self._numbers)}"
        for _ in range(ATTEMPTS):
            try:
                return await self._world.call(service, method, request, TIMEOUT_S)
            except InvalidSpec:
                raise
            except (TimeoutError, CloudlessError) as error:
                self._world.trace.note("users", f"{request.options.request_id} fails: {error!r}")
                if isinstance(error, CloudlessError) and not error.retryable:
                    break
                await asyncio.sleep(RETRY_S)
        return None
