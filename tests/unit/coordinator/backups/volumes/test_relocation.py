"""A repository switches to another node only if it has not changed since it was copied."""

from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from cloudless.coordinator.api.backups.volumes.relocation import RelocationHandler
from cloudless.core.backups.volumes import catalog
from cloudless.core.backups.volumes.relocation import plan_relocation
from cloudless.core.backups.volumes.storage_nodes import StorageNode
from cloudless.core.model import BackupOperation, BackupRepository
from cloudless.errors import Conflict, InvalidSpec, NotFound
from cloudless.rpc import codec
from cloudless.rpc.v1 import objects_pb2
from cloudless.rpc.v1.node_storage_pb2 import RelocateRepositoryRequest
from tests.harness.builders import TestCluster

IDLE = BackupRepository(namespace="shop", id="r1", target="node:n1", volume="db", volume_id="v1", storage_agent_id="a")
BUSY = replace(IDLE, pruning=BackupOperation(phase="pruning"))
DISK = StorageNode("n2", "b")


def build_view(repository):
    cluster = TestCluster()
    cluster.add_node("n2", agent_id="b")
    cluster.put(catalog.repository_key(repository), repository)
    return cluster.machine


def test_only_the_location_changes_and_a_repeated_request_changes_nothing():
    (put,) = plan_relocation(build_view(IDLE), IDLE, DISK).puts
    assert put.record == replace(IDLE, target="node:n2", storage_agent_id="b")
    assert plan_relocation(build_view(put.record), IDLE, DISK) is None


@pytest.mark.parametrize(
    ("existing", "copied", "disk", "error"),
    [
        (replace(IDLE, backup=BackupOperation(finished_at_ms=1)), IDLE, DISK, Conflict),
        (BUSY, BUSY, DISK, Conflict),
        (IDLE, IDLE, StorageNode("n2", "wiped"), NotFound),
        (replace(IDLE, target="offsite"), IDLE, DISK, NotFound),
    ],
)
def test_a_copy_that_may_be_incomplete_is_rejected(existing, copied, disk, error):
    with pytest.raises(error):
        plan_relocation(build_view(existing), copied, disk)


async def test_the_handler_compares_the_serialized_record_and_rejects_other_bytes():
    access = Mock(write=AsyncMock(), header=lambda revision: None)
    relocate = RelocationHandler(Mock(access=access)).RelocateRepository
    copied = codec.to_message(IDLE, objects_pb2.BackupRepository).SerializeToString()
    await relocate(RelocateRepositoryRequest(repository=copied, node_id="n2", agent_id="b"), None)
    decide = access.write.call_args.args[2]
    decide(build_view(IDLE))
    assert access.event.call_args.args[:2] == ("VolumeBackupsMoved", "volume/shop/db")
    with pytest.raises(InvalidSpec):
        await relocate(RelocateRepositoryRequest(repository=b"\xff"), None)
