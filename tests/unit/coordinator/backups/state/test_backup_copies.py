"""Backups in a data directory are copied to other coordinators over gRPC."""

from contextlib import AsyncExitStack
from functools import partial
from types import SimpleNamespace

import pytest

from cloudless.adapters.grpc.channel import INSECURE
from cloudless.adapters.grpc.server import GrpcServer
from cloudless.coordinator.api.backups.state import BackupHandlers
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.backups.state.backup_copies import distribute_backup
from cloudless.coordinator.backups.state.backups import BackupCreator
from cloudless.coordinator.monitoring.problems.backup_presence import BackupPresence
from cloudless.core import keys
from cloudless.core.backups.state import plan_backup
from cloudless.core.model import BackupSettings, BackupStatus, ClusterRecord, CoordinatorRecord
from cloudless.errors import BackupError, CorruptBackup, InvalidSpec
from cloudless.rpc.v1.backup_pb2 import CopyBackupRequest
from tests.harness.builders import TestCluster
from tests.unit.coordinator.backups.state.backups_fixtures import ONE, file_of
from tests.unit.coordinator.leading import CLOCK


@pytest.fixture
def cluster():
    cluster = TestCluster()
    cluster.put(keys.CLUSTER, ClusterRecord(id="c1"))
    cluster.put(keys.backup_settings(), ONE)
    return cluster


@pytest.fixture
async def creators(cluster, tmp_path):
    creators = {}
    async with AsyncExitStack() as stack:
        for name in "abcd":
            (tmp_path / name).mkdir()
            settings = SimpleNamespace(data_dir=tmp_path / name, backup_key_file=None)
            creators[name] = BackupCreator(settings, None, cluster, None, CLOCK, None, "0")
            server = GrpcServer("127.0.0.1:0", name)
            server.add(SERVICES["backups"], partial(getattr, BackupHandlers(None, creators[name])))
            address = f"127.0.0.1:{await server.start()}"
            stack.push_async_callback(server.stop, 0)
            cluster.put(keys.coordinator(name), CoordinatorRecord(id=name, api_address=address))
        yield creators


async def test_two_coordinators_keep_a_private_copy_and_prune_older_copies(cluster, creators, tmp_path):
    for hour in (1, 2):
        original = file_of(tmp_path / "a/backups", hour)
        assert await distribute_backup(cluster.machine, INSECURE, "a", original) == (("b", "c"), "")
    assert [(copy.named.name, copy.verified) for copy in creators["b"].target().list()] == [(original.name, True)]
    copy = tmp_path / "c/backups" / original.name
    assert (copy.read_bytes(), copy.stat().st_mode & 0o777) == (original.read_bytes(), 0o600)


async def test_a_coordinator_that_cannot_write_is_reported_and_skipped(cluster, creators, tmp_path):
    (tmp_path / "b/backups").touch()
    holders, error = await distribute_backup(cluster.machine, INSECURE, "a", file_of(tmp_path / "a/backups", 1))
    assert holders == ("c", "d")
    assert error.startswith("coordinator b: cannot write to")


async def test_an_invalid_copy_does_not_displace_an_older_backup(creators, tmp_path):
    older, original = file_of(tmp_path / "b/backups", 1), file_of(tmp_path / "a/backups", 2)
    for name, error in ((original.name, CorruptBackup), ("../other", InvalidSpec)):
        request = CopyBackupRequest(coordinator_id="a", name=name, sha256="0", size_bytes=original.stat().st_size)
        with pytest.raises(error):
            await creators["b"].store_copy(request)
    assert list(older.parent.iterdir()) == [older]


async def test_a_coordinator_checks_its_own_copy(cluster, tmp_path):
    copy = file_of(tmp_path / "backups", 1)
    status = BackupStatus(last_name=copy.name, last_target=f"{tmp_path}/a", last_coordinator_id="a", copied_to=("b",))
    cluster.put(keys.backup_status(), status)
    presence = BackupPresence("b", cluster, CLOCK, tmp_path, bool)
    await presence.check()
    assert presence.missing == ""
    copy.unlink()
    await presence.check()
    assert presence.missing == copy.name


async def test_a_paused_cluster_does_not_change_a_shared_target(cluster, creators, tmp_path):
    settings = BackupSettings(target=str(tmp_path / "shared"))
    cluster.put(keys.backup_settings(), settings)
    cluster.put(keys.CLUSTER, ClusterRecord(id="c1", automation_paused=True))
    assert not plan_backup(cluster.machine, 10**13).due
    for change in (creators["a"].store(settings), creators["a"].prune(settings, creators["a"].target())):
        with pytest.raises(BackupError, match="original cluster may still use"):
            await change
