"""An agent's snapshot service with mutual TLS and a real Btrfs pool, for tests and benchmarks."""

from __future__ import annotations

import asyncio
import subprocess
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path
from types import SimpleNamespace
from typing import Any

from cloudless.adapters.clock_and_ids import SystemClock
from cloudless.adapters.grpc.channel import Dialer
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.agent.api.authorizer import CoordinatorAuthorizer
from cloudless.agent.api.snapshots import SERVICE, AgentSnapshots
from cloudless.agent.standbys.copies.store import CopyStore
from cloudless.agent.standbys.pool.loader import PoolLoader
from cloudless.agent.standbys.snapshots.store import SnapshotStore
from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.core.identity.identity_uri import IdentityKind
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators, list_coordinators
from cloudless.core.model import HeldVolume, Role
from cloudless.ports import Credentials
from tests.harness.builders import TestCluster
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import VirtualClock
from tests.unit.agent.volumes_fixtures import build_runner
from tests.unit.coordinator.identity.authorizer_fixtures import build, enrol


class SnapshotLeader:
    """The leader's `storage`, and the identities that its nodes need."""

    def __init__(self) -> None:
        credentials, cluster = build(IdentityKind.COORDINATOR, "c1"), TestCluster()
        enrol(cluster, credentials, Role.COORDINATOR)
        self._enrolled = EnrolledCoordinators(1, list_coordinators(cluster.machine.identities))
        self._view: Any = SimpleNamespace(nodes={})
        self.storage = AgentStandbyStorage(self._view, Dialer(lambda: credentials))

    def issue_identity(self, node_id: str) -> tuple[Credentials, EnrolledCoordinators]:
        return build(IdentityKind.AGENT, node_id), self._enrolled

    def add_node(self, node_id: str, address: str) -> None:
        self._view.nodes[node_id] = SimpleNamespace(id=node_id, reachable=False, info=SimpleNamespace(address=address))


class SnapshotNode:
    """The name of `data_dir` is both the node ID and the agent ID."""

    def __init__(self, data_dir: Path, credentials: Credentials, enrolled: EnrolledCoordinators) -> None:
        data_dir.mkdir()
        self.data_dir, node_id = data_dir, data_dir.name
        self.disk = Disk(node_id, node_id)
        self.address = ""
        self.dialer = Dialer(lambda: credentials)
        self.volumes = VolumeStore(data_dir, lambda: None)
        self.runner = build_runner(FakeMachine(VirtualClock()), volumes=self.volumes)
        self.volumes.pool = loader = PoolLoader(
            data_dir, 0, self.volumes, self.runner, None, SystemClock(), lambda: None
        )
        self.store = SnapshotStore(loader.load().pool)
        self.copies = CopyStore(data_dir, self.volumes, 0)
        self.service = AgentSnapshots(
            node_id,
            lambda: node_id,
            self.store,
            self.copies,
            loader.load(),
            self.volumes,
            self.runner,
            self.dialer,
            "127.0.0.1",
        )
        authorizer = CoordinatorAuthorizer(lambda: enrolled)
        authorizer.has_snapshot_offer = self.service.sender.has_offer
        self._server = GrpcServer("127.0.0.1:0", node_id, credentials=lambda: credentials, authorizer=authorizer)
        self._server.add(SERVICE, partial(getattr, self.service))

    @asynccontextmanager
    async def serve(self) -> AsyncIterator[None]:
        await self.volumes.load(self.disk.agent_id)
        await self.runner.recover((), incarnation=1)
        self.address = f"127.0.0.1:{await self._server.start()}"
        try:
            yield
        finally:
            await self._server.stop(0)
            if self.store.pool.path.is_mount():
                await asyncio.to_thread(subprocess.check_call, ["umount", "--lazy", self.store.pool.path])
            (self.data_dir / "pool.img").unlink(missing_ok=True)

    async def create_volume(self, volume_id: str) -> Path:
        await self.volumes.open_volume(
            HeldVolume(id=volume_id, namespace="default", name=f"db.{volume_id}.0"), protected=True
        )
        assert self.volumes.is_pooled(volume_id)
        path = volume_path(self.data_dir, volume_id).resolve()
        path.mkdir(exist_ok=True)
        return path
