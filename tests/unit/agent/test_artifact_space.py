"""A node frees space for an artifact that does not fit, and otherwise names a command that frees enough."""

import asyncio
import time
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.adapters.docker.images.load_space import LoadSpace
from cloudless.agent.state import artifact_space
from cloudless.agent.state.artifact_space import PruneCommand
from cloudless.agent.state.artifacts import ArtifactStore
from cloudless.client.operations.artifacts.artifact_index import read_folder
from cloudless.errors import NoSpace
from tests.unit.agent.artifacts_fixtures import give

MIB = 1 << 20


@pytest.fixture
def store(tmp_path, monkeypatch):
    """A store on a disk of 6.5 MiB, of which 1 MiB is reserved."""
    store = ArtifactStore(tmp_path, reserve_mb=1)

    def measure_space(path):
        used_bytes = sum(blob.stat().st_size for blob in store.files.root.glob("blobs/*"))
        return SimpleNamespace(free_bytes=13 * MIB // 2 - used_bytes)

    monkeypatch.setattr(artifact_space, "measure_space", measure_space)
    return store


async def push(store, name, size_mb=1):
    """All versions share a file of 2 MiB."""
    folder = store.files.root.parent / name
    folder.mkdir(exist_ok=True)
    (folder / "base").write_bytes(bytes(2 * MIB))
    (folder / "code").write_bytes(name.encode() * size_mb * MIB)
    return (await give(store, read_folder(folder)))[0]


async def test_the_error_names_the_first_command_that_frees_enough(store):
    first, second, _ = [await push(store, name) for name in "abc"]
    commands = [PruneCommand("mild", {first}), PruneCommand("strict", {first, second})]
    store.space.reclaim = AsyncMock(return_value=commands)
    with pytest.raises(NoSpace, match=r"needs 2.1 MB, but only [\d.]+ k?B is free; run `strict` to free 2.1 MB$"):
        await push(store, "d", size_mb=2)
    with pytest.raises(NoSpace, match="deleting old images would not free enough, so free up other space"):
        await push(store, "d", size_mb=3)
    store.space.reclaim = AsyncMock(return_value=None)
    with pytest.raises(NoSpace, match="is free; free up other space"):
        await push(store, "d")
    assert len(await store.list_digests()) == 3


async def test_a_transfer_succeeds_if_the_node_can_free_space(store):
    first, *others = [await push(store, name) for name in "abc"]

    async def reclaim(namespace):
        await store.collect_garbage(others, [first], "store-1", time.time() + 1, grace_s=0)

    store.space.reclaim = reclaim
    assert {await push(store, "d"), *others} == set(await store.list_complete())


async def test_a_load_waits_for_a_running_load_if_both_do_not_fit(store, tmp_path):
    space = LoadSpace(None, store)
    space._features.describe = AsyncMock(return_value=SimpleNamespace(data_dirs=(tmp_path,)))
    async with space.reserve("team", lambda: 3 * MIB):
        await space.check("team", lambda: 2 * MIB)
        second = asyncio.create_task(space.check("team", lambda: 3 * MIB))
        assert not (await asyncio.wait([second], timeout=0.1))[0]
    await second
    with pytest.raises(NoSpace, match=r"loading the image needs 6\.3 MB, but only 5\.8 MB is free"):
        await space.check("team", lambda: 6 * MIB)
