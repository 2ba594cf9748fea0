"""The setup that `test_agent_service` shares with other test modules."""

import os
import stat

import grpc.aio
import pytest

from cloudless.adapters.grpc.error_status import from_rpc_error
from cloudless.agent.api.volume_backups import AgentBackups
from cloudless.agent.state.volumes import VolumeStore, volume_path
from cloudless.core.model import HeldVolume
from cloudless.rpc import codec
from cloudless.rpc.v1 import agent_backup_pb2 as pb
from tests.harness.fake_executor import FakeMachine
from tests.harness.virtual_time import VirtualClock
from tests.unit.agent.volumes_fixtures import build_runner


class Node:
    def __init__(self, path):
        path.mkdir()
        self.path = path
        self.volumes = VolumeStore(path, lambda: None)
        self.runner = build_runner(FakeMachine(VirtualClock()), volumes=self.volumes)
        self.service = AgentBackups(path, 0, self.volumes, self.runner)

    async def create_volume(self, volume_id, name):
        await self.volumes.open_volume(HeldVolume(id=volume_id, namespace="default", name=name))
        volume_path(self.path, volume_id).mkdir()
        return volume_path(self.path, volume_id)

    async def back_up(self, **access_by_id):
        names = {volume.id: volume.name for volume in self.volumes.volumes}
        volumes = [
            {"volume_id": volume_id, "volume_name": names[volume_id], "repository": to_message(access)}
            for volume_id, access in access_by_id.items()
        ]
        result = await finish(self.service.BackUpVolumes(pb.BackUpVolumesRequest(volumes=volumes, run_id="r1"), None))
        return [saved.snapshot_id for saved in result.snapshots]

    def restore(self, access, snapshot_id, volume_id="new", name="web.data.0", **fields):
        source = {"repository": to_message(access), "snapshot_id": snapshot_id}
        volume = {"id": volume_id, "namespace": "default", "name": name}
        return self.service.RestoreSnapshot(pb.RestoreSnapshotRequest(source=source, volume=volume, **fields), None)

    def list_directories(self):
        return sorted(path.name for path in self.path.glob("volumes/*"))


@pytest.fixture
async def node(tmp_path):
    node = Node(tmp_path / "agent")
    await node.runner.recover((), incarnation=1)
    await node.volumes.load("a1")
    return node


def to_message(access):
    return codec.to_message(access, pb.RepositoryAccess)


async def finish(stream):
    try:
        responses = [response async for response in stream]
    except grpc.RpcError as error:
        raise from_rpc_error(error) from error
    assert responses[-1].HasField("result")
    return responses[-1].result


def describe(root):
    def describe_file(path):
        status = path.lstat()
        content = path.read_bytes() if stat.S_ISREG(status.st_mode) else path.is_symlink() and path.readlink()
        attributes = {name: os.getxattr(path, name) for name in os.listxattr(path, follow_symlinks=False)}
        return status.st_mode, status.st_uid, status.st_gid, status.st_nlink, status.st_mtime_ns, content, attributes

    return {path.relative_to(root): describe_file(path) for path in (root, *root.rglob("*"))}
