"""The lines below the tables of `volume get` and `backup status`."""

import pytest

from cloudless.cli.output.object_views import now_ms
from cloudless.cli.output.standby_views import describe_copy
from cloudless.cli.output.volume_backup_views import describe_periods
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsResponse
from cloudless.rpc.v1.volume_pb2 import PersistentVolume


@pytest.mark.parametrize(
    ("copy_id", "origin"),
    [
        ("a", "has the data of PostgreSQL 15, to which a rollback returns"),
        ("b", "has the data of PostgreSQL 14\nwas in use until the last restore or undo"),
        ("c", ""),
    ],
)
def test_a_copy_is_shown_with_its_origin(copy_id, origin):
    other = {"directory_id": "a", "major": "15", "directory_majors": {"a": "15", "b": "14"}}
    volume = PersistentVolume(other_version=other, restore={"displaced_id": "b"})
    _, text = describe_copy(volume, PersistentVolume(id=copy_id, node_id="h1"))
    assert text.partition("\n")[2] == origin


def test_the_data_of_a_failed_release_is_shown_with_its_expiry():
    copy = PersistentVolume(id="a", state="COPY", snapshot_number=4, expires_at_ms=now_ms() + 174_600_000)
    _, text = describe_copy(PersistentVolume(), copy)
    assert text.endswith("was replaced by a rollback with data, and is snapshot 4\nexpires in 2d0h")


@pytest.mark.parametrize(("error", "lines"), [("", ["Node h2 receives the log of shop/db."]), ("stopped", [])])
def test_only_a_working_receiver_is_named(error, lines):
    wal = {"streams": [{"node_id": "h1", "end_reason": "moved"}, {"node_id": "h2"}], "receive_error": error}
    response = ListVolumeBackupsResponse()
    info = response.repositories.add(repository={"namespace": "shop", "volume": "db", "wal": wal})
    info.restorable_periods.add(from_ms=1000, until_ms=2000)
    assert describe_periods(response)[3:] == lines
