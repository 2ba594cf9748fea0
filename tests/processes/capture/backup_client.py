"""Back up, verify and restore the volume of a test node with real restic."""

from contextlib import nullcontext

from cloudless.adapters.restic.repository import Repository
from cloudless.agent.backups.command_runner import CommandRunner
from cloudless.agent.backups.download import SnapshotDownloader
from cloudless.agent.backups.operations import Progress
from cloudless.agent.backups.postgresql.server_settings import ServerSettings
from cloudless.agent.backups.upload import VolumeUploader
from cloudless.agent.state.volumes import volume_path
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from cloudless.rpc.v1 import objects_pb2
from tests.restic_repository import create_repository
from tests.waiting import DEADLINE_S


class BackupClient:
    def __init__(self, node, spec, repository_path):
        self.node, self.spec = node, spec
        access = create_repository(repository_path)
        self.repository = Repository(access)
        self._volume = {"volume_name": "web.data", "repository": codec.to_message(access, pb.RepositoryAccess)}
        self._downloader = SnapshotDownloader(
            node.volumes, 0, CommandRunner(node.data_dir, 0, node.runner), nullcontext
        )

    async def back_up(self, **fields):
        request = pb.BackUpVolumesRequest(volumes=[{"volume_id": "data", **self._volume}], run_id="r1", **fields)
        result = await VolumeUploader(self.node.capture, nullcontext).back_up(request, Progress())
        return result.snapshots[0].snapshot_id

    async def verify(self, snapshot_id, **fields):
        request = pb.VerifySnapshotRequest(source=self._build_source(snapshot_id), **fields)
        return await self._downloader.verify(request, Progress())

    async def restore(self, snapshot_id, volume_id="restored", **fields):
        volume = {"id": volume_id, "namespace": "default", "name": "web.data"}
        source = self._build_source(snapshot_id, **fields)
        request = pb.RestoreSnapshotRequest(source=source, volume=volume, allow_dump_file=True)
        await self._downloader.restore(request, Progress())
        return volume_path(self.node.data_dir, volume_id)

    async def convert(self, version):
        """Rehearse and run a conversion whose old and new images are the same."""
        settings, image = ServerSettings(self.node.volumes, self.node.runner), {"image": version["image"]}
        fields = {"source_id": "data", "upgrade": {"old": version, "new": version}, "freeze_timeout_s": DEADLINE_S}
        fields |= {"volume": {"id": "converted", "namespace": "default", "name": "web.data"}}
        for is_rehearsal in (True, False):
            request = pb.UpgradeDataRequest(old_image=image, new_image=image, is_rehearsal=is_rehearsal, **fields)
            await self._downloader.upgrade(request, self.node.capture, settings, Progress())
            assert self.node.volumes.has("converted") != is_rehearsal
        return volume_path(self.node.data_dir, "converted")

    def _build_source(self, snapshot_id, **fields):
        spec = codec.to_message(self.spec, objects_pb2.TaskSpec)
        return {**self._volume, "snapshot_id": snapshot_id, "namespace": "default", "spec": spec, **fields}
