"""The agent's store of images and folders, on a real disk."""

import errno
import os
import time

import pytest

from cloudless.agent.state import artifact_files, blob_writer
from cloudless.agent.state.artifacts import GRACE_S, PARTIAL_RETENTION_S, ArtifactStore
from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.core.artifacts.index_encoding import list_blobs
from cloudless.errors import Conflict, ExecutorUnavailable, NoSpace, TemporaryError
from tests.unit.agent.artifacts_fixtures import count_blobs, give


@pytest.fixture
def store(tmp_path):
    return ArtifactStore(tmp_path)


@pytest.fixture
def site(tmp_path):
    (tmp_path / "site/d").mkdir(parents=True)
    for name, content in {"a": b"first", "b": b"", "d/c": b"x" * 3_000_000, "d/same": b"first"}.items():
        (tmp_path / "site" / name).write_bytes(content)
    (tmp_path / "site/link").symlink_to("d/")
    return tmp_path / "site"


async def test_what_is_whole_needs_no_coordinator_and_only_changes_are_asked_for(store, site, tmp_path):
    tree = read_folder(site)
    ref, _ = await give(store, tree)
    assert await ArtifactStore(tmp_path).ensure(*ref) == tree.index
    for entry in tree.index:
        assert not entry.sha256 or store.blob_path(entry.sha256).read_bytes() == (site / entry.path).read_bytes()
    (site / "a").write_text("changed")
    assert (await give(store, read_folder(site)))[1] == len("changed")
    assert await store.ensure(*(await give(store, read_folder(None)))[0])


async def test_a_namespace_gets_nothing_by_naming_what_another_has(store, site):
    ref, size_bytes = await give(store, read_folder(site))
    with pytest.raises(TemporaryError):
        await give(store, read_folder(site), "other", spoil=lambda chunks: [])
    with pytest.raises(ExecutorUnavailable):
        await store.ensure("other", ref.digest)
    assert (await give(store, read_folder(site), "other"))[1] == size_bytes


@pytest.mark.parametrize("spoil", [lambda chunks: chunks[:-1], lambda chunks: [*chunks[:-1], bytes(len(chunks[-1]))]])
async def test_a_failed_transfer_leaves_no_partial_files_and_the_next_transfer_resumes(store, site, spoil):
    with pytest.raises(TemporaryError):
        await give(store, read_folder(site), spoil=spoil)
    assert not await store.list_complete()
    assert not list((store.files.root / "incoming").iterdir())
    await store.collect_garbage((), (), "store-1", time.time())
    assert (await give(store, read_folder(site)))[1] == 3_000_000


async def test_what_was_never_finished_goes_after_a_day(store, site):
    with pytest.raises(TemporaryError):
        await give(store, read_folder(site), spoil=lambda chunks: chunks[:-1])
    await store.collect_garbage((), (), "store-1", time.time() + PARTIAL_RETENTION_S + 1)
    assert not count_blobs(store)


async def test_what_does_not_fit_is_refused_before_it_is_sent(site, tmp_path):
    store = ArtifactStore(tmp_path, reserve_mb=1 << 40)
    with pytest.raises(NoSpace, match="does not have enough disk space"):
        await give(store, read_folder(site))
    assert not await store.list_digests()


async def test_a_damaged_file_is_not_handed_on_and_is_asked_for_again(store, site):
    tree = read_folder(site)
    await give(store, tree)
    blob = list_blobs(tree.index)[0]
    store.blob_path(blob.sha256).write_bytes(b"FIRST")
    with pytest.raises(TemporaryError, match="corrupt"):
        next(store.read_blob(blob))
    assert not await store.list_complete()
    assert (await give(store, tree))[1] == blob.size_bytes


async def test_an_artifact_is_deleted_only_by_the_store_that_recorded_it_and_after_a_grace_period(store, site):
    old, _ = await give(store, read_folder(site))
    (site / "d/c").unlink()
    new, _ = await give(store, read_folder(site))
    later_s = time.time() + GRACE_S + 1
    await store.collect_garbage([new], [old], "store-1", time.time())
    await store.collect_garbage([], [old, new], "restored", later_s)
    assert set(await store.list_complete()) == {old, new}
    before = count_blobs(store)
    await store.collect_garbage([new], [old], "store-1", later_s)
    assert (await store.list_complete(), count_blobs(store)) == ([new], before - 2)
    assert await store.ensure(*new)


def test_a_folder_is_read_without_times_setuid_and_pipes(site):
    before = read_folder(site)
    os.utime(site / "a", (1, 1))
    (site / "a").chmod((site / "a").stat().st_mode | 0o4000)
    os.mkfifo(site / "pipe")
    after = read_folder(site)
    assert (after.index, len(after.left_out)) == (before.index, 1)
    assert [entry.path for entry in read_folder(site / "d/c").index] == [".", "c"]
    (site / "a").write_text("FIRST")
    with pytest.raises(Conflict, match="changed while it was being pushed"):
        next(after.read(list_blobs(after.index)[0]))


async def test_a_full_disk_does_not_keep_what_is_unneeded(store, site, monkeypatch):
    def refuse(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    old, _ = await give(store, read_folder(site))
    fetched, _ = await give(store, read_folder(None))
    store.files.write_store_id(fetched, "")
    monkeypatch.setattr(artifact_files, "write_durably", refuse)
    with pytest.raises(OSError, match="No space"):
        await store.collect_garbage([fetched], [old], "store-1", time.time() + GRACE_S + 1)
    assert (await store.list_complete(), count_blobs(store)) == ([fetched], 0)


async def test_a_large_file_is_put_on_the_disk_as_it_comes(store, site, monkeypatch):
    sizes = []
    monkeypatch.setattr(blob_writer, "BATCH_BYTES", 1 << 20)
    monkeypatch.setattr(os, "fsync", lambda descriptor: sizes.append(os.fstat(descriptor).st_size))
    await give(store, read_folder(site / "d/c"))
    assert {1 << 20, 2 << 20} <= set(sizes)
