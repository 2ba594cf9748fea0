"""Push a writable folder with unreadable files to real artifact stores, as a user without privileges."""

import asyncio
import ctypes
import hashlib
import os
import tempfile
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import Mock

import pytest

from cloudless.client.compose.project_resources import push_folders
from cloudless.client.compose.safeguards.folder_deletions import predict_folder_deletions
from cloudless.client.compose.writable_folders import unreadable_files
from cloudless.client.operations.artifacts.artifact_inspection import read_index
from cloudless.client.transport.rpc_catalog import WHO_AM_I
from cloudless.core.compose.convert.inputs_and_outputs import Folder
from cloudless.core.compose.plan.inventory import Inventory
from cloudless.errors import Conflict, UserError
from tests.unit.coordinator.api.artifacts_fixtures import serving

NOBODY = 65534
FILES = ("cache/a/page", "cache.txt", "index.html", "old.html", "secret")


@pytest.fixture
def html(monkeypatch):
    """The parents of `tmp_path` are accessible only to their owner."""
    monkeypatch.setattr(unreadable_files, "list_volumes", lambda client, namespace: {"site": None})
    with tempfile.TemporaryDirectory() as directory:
        os.chmod(directory, 0o755)
        (path := Path(directory, "html")).joinpath("cache/a").mkdir(parents=True)
        for name in FILES:
            (path / name).write_text(name)
        yield path


@contextmanager
def unprivileged_thread():
    """Unlike `os.setresuid`, the system call changes only the calling thread."""
    if os.getuid():
        yield
        return
    syscall, number = ctypes.CDLL(None).syscall, {"x86_64": 117, "aarch64": 147}[os.uname().machine]
    assert syscall(number, NOBODY, NOBODY, 0) == 0
    try:
        yield
    finally:
        assert syscall(number, 0, 0, 0) == 0


async def push(made, html, *digests):
    """Return the digests of the uploads. `digests` are those of the mounted versions and of the newest one."""
    inventory = Inventory(folders=frozenset({"site"}), folder_digests={"site": digests})

    def run():
        with unprivileged_thread():
            return push_folders(made.client, "default", [Folder(name="site", path=str(html))], inventory)

    return [pushed.digest for pushed in await asyncio.to_thread(run)]


async def read_entries(made, digest):
    return {entry.path: entry for entry in await asyncio.to_thread(read_index, made.client, "default", digest)}


async def test_readable_files_are_pushed_and_unreadable_ones_keep_their_deployed_version(tmp_path, html):
    async with serving(tmp_path, n1=0) as made:
        deployed = (await made.push(html)).digest
        (html / "created").write_text("written by a container")
        for name in ("secret", "cache", "created"):
            (html / name).chmod(0)
        assert await push(made, html, deployed) == []
        (html / "index.html").write_text("edited")
        (html / "old.html").unlink()
        (digest,) = await push(made, html, deployed)
        before, after = await read_entries(made, deployed), await read_entries(made, digest)
        assert after.pop("index.html").sha256 == hashlib.sha256(b"edited").hexdigest()
        assert after == {path: entry for path, entry in before.items() if not path.endswith(".html")}
        assert await push(made, html, digest) == []


async def test_unreadable_files_come_from_the_mounted_version_and_not_from_a_newer_upload(tmp_path, html):
    async with serving(tmp_path, n1=0) as made:
        mounted, newest = (await made.push(html)).digest, (await made.push(None)).digest
        (html / "secret").chmod(0)
        assert await push(made, html, mounted, newest) == [mounted]


async def test_only_a_removed_file_is_announced_as_a_deletion(tmp_path, html, monkeypatch):
    monkeypatch.setattr(f"{predict_folder_deletions.__module__}.list_tracked_files", lambda path, commit: set())
    async with serving(tmp_path, n1=0) as made:
        inventory = Inventory(folder_digests={"site": ((await made.push(html)).digest,)})
        client = Mock(wraps=made.client)
        client.call = lambda rpc, request: rpc.response() if rpc is WHO_AM_I else made.client.call(rpc, request)
        cluster, conversion = Mock(namespace="default", inventory=inventory, volumes={"site"}), Mock()
        cluster.deployed.services = {}
        conversion.manifests = {"web": {"spec": {"volumes": [{"claim": "site"}]}}}
        conversion.prerequisites.folders = {"site": Folder(name="site", path=str(html))}
        (html / "secret").chmod(0)
        (html / "old.html").unlink()

        def predict():
            with unprivileged_thread():
                return [deletion.paths for deletion in predict_folder_deletions(client, cluster, conversion)]

        assert await asyncio.to_thread(predict) == [["old.html"]]


async def test_an_unreadable_root_keeps_the_deployed_version(tmp_path, html):
    async with serving(tmp_path, n1=0) as made:
        deployed = (await made.push(html)).digest
        html.chmod(0)
        assert await push(made, html, deployed) == []


async def test_the_push_fails_if_the_unreadable_files_cannot_be_kept(tmp_path, html, monkeypatch):
    async with serving(tmp_path, n1=0) as made:
        deployed = (await made.push(html)).digest
        (html / "secret").chmod(0)
        (html / "index.html").write_text("edited")
        made.stores["n1"].files.blob_path(hashlib.sha256(b"secret").hexdigest()).unlink()
        for digest in (deployed, "sha256:" + "0" * 64):
            with pytest.raises(Conflict, match="you cannot read some of its files"):
                await push(made, html, digest)
        monkeypatch.setattr(unreadable_files, "list_volumes", lambda client, namespace: {})
        with pytest.raises(UserError, match="secret: Permission denied"):
            await push(made, html, deployed)
