"""The leader keeps one stream open, and reports a time as received only if the receiver has all its commits."""

from contextlib import nullcontext
from copy import deepcopy
from itertools import count
from types import SimpleNamespace
from unittest.mock import patch

import pytest

from cloudless.coordinator.backups.wal.context import WalContext
from cloudless.coordinator.backups.wal.stream_keeper import StreamKeeper
from cloudless.core import keys
from cloudless.core.backups.volumes.transitions import Operation, update_status
from cloudless.core.backups.wal.streams import find_open_stream
from cloudless.core.model import BackupPolicy, ExecutorKind, NamespaceRecord
from cloudless.errors import BackupError
from cloudless.rpc.v1 import agent_wal_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.core.backups.restores.restores import NAME, TARGET, RestoreStage


class Database:
    """The cluster state, and the agents of a server and its receiver."""

    def __init__(self):
        self.stage = stage = RestoreStage.backed_up(executor=ExecutorKind.DOCKER, image="postgres:18")
        stage.cluster.put(keys.backup_policy("", ""), BackupPolicy(enabled=True, target=TARGET.name))
        self.set_window(3600)
        self.source = pb.WalSource(history="h1", position=100, time_ms=10_000, oldest_segment="01")
        self.receiver = SimpleNamespace(is_streaming=True, needed_segment="02", error="")
        self.receiver_node_id = None
        dependencies = SimpleNamespace(
            replica=stage.cluster,
            repositories=SimpleNamespace(grant_image=lambda *_: None),
            clock=SimpleNamespace(wall_ms=lambda: stage.now_ms),
            ids=SimpleNamespace(new=map(str, count(1)).__next__),
        )
        self.context = WalContext(dependencies, self, "default", stage.volume(NAME).id)
        self.keeper = StreamKeeper(self.context)

    @property
    def stream(self):
        return find_open_stream(self.context.record)

    def set_window(self, window_s):
        settings = NamespaceRecord(name="default", wal_volumes=(NAME,), wal_window_s=window_s)
        self.stage.cluster.put(keys.namespace("default"), settings)

    async def commit(self, change):
        return not self.stage.cluster.commit([change])

    async def configure(self, request):
        self.receiver_node_id = request.receiver_node_id
        return deepcopy(self.source)

    async def receive(self, request):
        return self.receiver


@pytest.fixture
def database(monkeypatch):
    database = Database()
    agent = SimpleNamespace(ConfigureWalSource=database.configure, ReceiveWal=database.receive)
    monkeypatch.setattr(WalContext, "call", lambda *_: nullcontext(agent))
    return database


@virtually
async def test_a_receiver_that_is_behind_confirms_only_the_earlier_time(database):
    await database.keeper.reconcile()
    database.source.MergeFrom(pb.WalSource(position=200, received_position=150, time_ms=70_000))
    assert await database.keeper.measure_received_ms(database.stream) == 9_000
    database.source.received_position = 200
    assert await database.keeper.measure_received_ms(database.stream) == 69_000


@pytest.mark.parametrize(
    ("change", "reason"),
    [({"history": "h2"}, "recreated"), ({"position": 50}, "restored"), ({"oldest_segment": "03"}, "removed a part")],
)
@virtually
async def test_a_log_that_does_not_continue_is_a_gap_and_a_new_stream_follows(database, change, reason):
    database.receiver.is_streaming = False
    await database.keeper.reconcile()
    database.source.MergeFrom(pb.WalSource(**change))
    await database.keeper.reconcile()
    assert reason in database.context.record.wal.gap
    database.receiver.is_streaming = True
    await database.keeper.reconcile()
    assert database.stream.id == "2"


@virtually
async def test_a_node_keeps_at_most_two_streams_that_are_not_uploaded(database):
    database.receiver.needed_segment = ""
    await database.keeper.reconcile()
    await database.keeper.reconcile()
    with pytest.raises(BackupError, match="upload the earlier log"):
        await database.keeper.reconcile()


@virtually
async def test_a_new_leader_continues_the_stream_and_turning_it_off_cleans_the_server(database):
    await database.keeper.reconcile()
    await StreamKeeper(database.context).reconcile()
    assert (database.stream.id, database.receiver_node_id) == ("1", database.stage.volume(NAME).node_id)
    database.set_window(0)
    await database.keeper.reconcile()
    assert (database.stream, database.receiver_node_id, database.context.record.wal.gap) == (None, "", "")


@virtually
async def test_a_server_that_a_backup_has_frozen_is_no_failure_until_the_longest_freeze_has_passed(database):
    await database.keeper.reconcile()
    await database.context.update(update_status, Operation.BACKUP, phase="uploading")
    with patch.object(StreamKeeper, "_configure", side_effect=BackupError("cannot exec in a paused container")):
        assert await database.keeper.measure_received_ms(database.stream) == 0
        await database.keeper.reconcile()
        database.stage.now_ms += 301_000
        with pytest.raises(BackupError):
            await database.keeper.reconcile()
    await database.keeper.reconcile()
    assert (database.stream.id, database.keeper.is_streaming) == ("1", True)
