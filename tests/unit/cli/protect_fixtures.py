"""The setup that `test_protect` shares with other test modules."""

from types import SimpleNamespace

import pytest

from cloudless.cli.options import volume_names
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.rpc.v1 import (
    node_pb2,
    notification_pb2,
    project_protection_pb2,
    volume_backup_pb2,
    volume_pb2,
    volume_protection_pb2,
)
from tests.unit.cli.scripted_coordinator import FakeCoordinator

PLAN = {"standbys": [{"volumes": ["db"], "action": "protect", "restarted_workloads": ["pg"]}], "max_loss_s": 84}
FAILOVER = {"displaced_id": "old", "from_node_id": "h1", "to_node_id": "h2"}
DB = {"namespace": "shop", "name": "db"}
VOLUMES = [
    DB | {"id": "new", "node_id": "h2", "standby": {"state": "READY", "group": ["db"]}, "failovers": [FAILOVER]},
    DB | {"id": "old", "node_id": "h1", "state": "COPY"},
    DB | {"id": "before-a-restore", "node_id": "h1", "state": "COPY"},
]


def build_reads():
    repository = {"id": "r", "snapshots": [{"verified_at_ms": 1}]}
    return {
        "CHECK_PROTECTION": project_protection_pb2.CheckProtectionResponse(upload="stored", unprotected=["DNS"]),
        "LIST_BACKUP_TARGETS": volume_backup_pb2.ListBackupTargetsResponse(),
        "LIST_VOLUME_BACKUPS": volume_backup_pb2.ListVolumeBackupsResponse(repositories=[{"repository": repository}]),
        "REVEAL_RECOVERY_KEY": volume_backup_pb2.RevealRecoveryKeyResponse(recovery_key="KEY"),
        "LIST_DESTINATIONS": notification_pb2.ListDestinationsResponse(),
        "MATCH_DESTINATIONS": notification_pb2.MatchDestinationsResponse(),
        "LIST_VOLUMES": volume_pb2.ListVolumesResponse(volumes=VOLUMES),
        "LIST_NODES": node_pb2.ListNodesResponse(nodes=[{"id": "h1", "phase": "READY"}]),
    }


def build_writes():
    return {
        "SET_DESTINATION": notification_pb2.SetDestinationResponse(),
        "TEST_DESTINATION": notification_pb2.TestDestinationResponse(),
        "DELETE_DESTINATION": notification_pb2.DeleteDestinationResponse(),
        "SET_IMAGE_NOTICES": rpc.SET_IMAGE_NOTICES.response(),
        "SET_BACKUP_TARGET": volume_backup_pb2.SetBackupTargetResponse(),
        "CONFIRM_RECOVERY_KEY": volume_backup_pb2.ConfirmRecoveryKeyResponse(),
        "ENABLE_VOLUME_BACKUPS": volume_backup_pb2.EnableVolumeBackupsResponse(volumes=[DB | {"repository_id": "r"}]),
        "PROTECT_VOLUME": volume_protection_pb2.ProtectVolumeResponse(volumes=[DB], unprotected_volumes=["uploads"]),
        "PROTECT_PROJECT": project_protection_pb2.ProtectProjectResponse(**PLAN),
        "DELETE_VOLUME": volume_pb2.DeleteVolumeResponse(),
        "ACKNOWLEDGE_FAILOVER": volume_protection_pb2.AcknowledgeFailoverResponse(),
    }


@pytest.fixture
def cluster(monkeypatch):
    """A coordinator whose `responses` a test can edit. `written` contains the last request of each write, in order."""
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "id")
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "secret")
    monkeypatch.setattr(volume_names, "is_attended", lambda: True)
    fake, writes, written = FakeCoordinator(), build_writes(), {}
    responses = build_reads() | writes

    def respond(name, request):
        if name in writes and not getattr(request, "dry_run", False):
            written[name] = request
        return responses[name]

    fake.answer(rpc.GET_STATUS, rpc.GET_STATUS.response())
    for name in responses:
        fake.answer(getattr(rpc, name), lambda request, name=name: respond(name, request))
    yield SimpleNamespace(fake=fake, responses=responses, written=written)
    fake.stop()
