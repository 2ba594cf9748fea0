"""Call an agent to restore a backup, or to clone a standby, into a new volume directory."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable

from cloudless.adapters.grpc.channel import Dialer
from cloudless.coordinator.api.agent_channels import connect_to_node_agent
from cloudless.coordinator.api.backups.volumes.free_space import measure_free_space
from cloudless.coordinator.api.standbys.standby_storage import AgentStandbyStorage
from cloudless.coordinator.backups.volumes.agent_calls import SILENCE_TIMEOUT_S
from cloudless.coordinator.backups.volumes.repositories import Repositories
from cloudless.coordinator.standbys.storage_interface import Disk
from cloudless.core.backups.restores.backup_selection import select_by_id
from cloudless.core.model import HeldVolume, VolumeRecord, VolumeRestore
from cloudless.core.state import View
from cloudless.errors import Unavailable
from cloudless.rpc.codec import to_message
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.agent_backup_pb2 import RestoreSnapshotRequest, RestoreSnapshotResponse
from cloudless.rpc.v1.agent_backup_pb2_grpc import AgentBackupServiceStub


class RestoreDownloads:
    """Runs the downloads of `controllers.volume_restorer`."""

    def __init__(self, view: View, repositories: Repositories, dialer: Dialer) -> None:
        self._view = view
        self._repositories = repositories
        self._dialer = dialer

    async def measure_free_space(self) -> dict[str, int]:
        return await measure_free_space(self._view, self._dialer)

    async def download(
        self, record: VolumeRecord, restore: VolumeRestore, on_progress: Callable[[int, str], None]
    ) -> None:
        directory = HeldVolume(
            id=restore.id, namespace=record.namespace, name=record.name, created_at_ms=restore.ordered_at_ms
        )
        origin = restore.source
        if origin.standby_of:
            storage, disk = AgentStandbyStorage(self._view, self._dialer), Disk(restore.node_id, restore.agent_id)
            return await storage.clone(disk, origin.standby_of, origin.snapshot_id, directory, is_other_volume=True)
        namespace = origin.namespace or record.namespace
        repository, snapshot = select_by_id(self._view, namespace, origin.volume, origin.snapshot_id)
        lock = self._repositories.lock(repository)
        if lock.locked():
            on_progress(0, "another operation is using the volume's backups")
        async with (
            lock,
            self._repositories.grant_snapshot(repository, snapshot, restore.node_id) as source,
            connect_to_node_agent(self._view, restore.node_id, self._dialer) as channel,
        ):
            allows_dump = record.name != origin.volume and not origin.namespace
            volume = to_message(directory, objects_pb2.HeldVolume)
            request = RestoreSnapshotRequest(source=source, volume=volume, allow_dump_file=allows_dump)
            stub = AgentBackupServiceStub(channel)  # type: ignore[no-untyped-call]
            responses = aiter(stub.RestoreSnapshot(request))
            while not (response := await _read_next(responses, restore.node_id)).HasField("result"):
                if response.progress.phase == "loading":
                    on_progress(snapshot.size_bytes, "running the restore command")
                else:
                    on_progress(response.progress.done_bytes, "")


async def _read_next(responses: AsyncIterator[RestoreSnapshotResponse], node_id: str) -> RestoreSnapshotResponse:
    try:
        async with asyncio.timeout(SILENCE_TIMEOUT_S):
            return await anext(responses)
    except (TimeoutError, StopAsyncIteration) as error:
        raise Unavailable(f"node {node_id} stopped reporting the progress of the restore") from error
