"""The receiver's files are uploaded before they are deleted, and a failed replay never blocks a failover."""

import asyncio

import pytest

from cloudless.agent.backups.postgresql import spool as spool_module
from cloudless.agent.backups.postgresql.spool import Spool
from cloudless.agent.standbys.pool import clone_replay
from cloudless.errors import BackupError, InsufficientDiskSpace

SIZE = 1 << 20
NAMES = ["000000010000000000000FFE", "000000010000000000000FFF", "000000010000000100000000"]


@pytest.fixture
def spool(tmp_path):
    spool = Spool(tmp_path / "wal/s1")
    spool.create(NAMES[0], SIZE)
    assert (spool.find_needed_segment(), spool.compute_fingerprint()) == (NAMES[0], "")
    for name in (*NAMES[:2], f"{NAMES[2]}.partial"):
        (spool.received / name).write_bytes(bytes(SIZE))
    return spool


def test_a_staged_copy_includes_the_incomplete_segment_and_does_not_change(spool, tmp_path):
    fingerprint = spool.compute_fingerprint()
    assert spool.stage(tmp_path / "staged") == NAMES
    (spool.received / f"{NAMES[2]}.partial").write_bytes(b"x" * SIZE)
    assert spool.compute_fingerprint() != fingerprint
    assert not any((tmp_path / "staged" / NAMES[2]).read_bytes())


def test_a_segment_stays_until_it_is_uploaded_and_old(spool, monkeypatch):
    monkeypatch.setattr(spool_module, "BATCH_BYTES", SIZE)
    spool.trim(0)
    spool.record_upload(NAMES, "fingerprint")
    spool.trim(3600)
    assert (spool.received / NAMES[0]).exists()
    spool.trim(0)
    assert not (spool.received / NAMES[0]).exists()
    assert spool.find_needed_segment() == spool.read_state().batch_start == NAMES[2]


def test_the_space_is_limited(spool, monkeypatch):
    spool.require_space(0)
    with pytest.raises(InsufficientDiskSpace):
        spool.require_space(1 << 60)
    monkeypatch.setattr(spool_module, "SPOOL_BYTES_MAX", SIZE)
    with pytest.raises(InsufficientDiskSpace):
        spool.require_space(0)


@pytest.mark.parametrize("text", ["", "[]", "{}", '{"first_segment": 1, "segment_bytes": 1, "batch_start": ""}'])
def test_a_damaged_state_counts_as_a_lost_stream(spool, text):
    (spool.path / "state.json").write_text(text)
    assert not spool.exists()


@pytest.mark.parametrize(("delay_s", "message"), [(0, "damaged"), (3600, "took longer")])
async def test_a_failed_replay_leaves_an_unchanged_clone(tmp_path, monkeypatch, delay_s, message):
    async def replay(_):
        (tmp_path / "changed").touch()
        if delay_s:
            await asyncio.sleep(delay_s)
        raise BackupError("damaged")

    monkeypatch.setattr(clone_replay, "TIMEOUT_S", 0.01)
    await clone_replay.replay_onto_clone(tmp_path, replay, (tmp_path / "changed").unlink)
    assert message in clone_replay.read_replay_result(tmp_path).error
    assert not (tmp_path / "changed").exists()
