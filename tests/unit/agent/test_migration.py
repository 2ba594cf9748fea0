"""The agent converts the files of earlier releases when it starts."""

import os
import zlib
from contextlib import closing

from cloudless.adapters.docker.running_container import container_id_files
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.migration import migrate_data_dir
from cloudless.rpc.v1.agent_pb2 import JournalHead


async def test_a_head_without_coordinator_ids_keeps_its_learned_addresses(tmp_path):
    payload = JournalHead(format=1, cluster_id="c", coordinator_addresses=["a:1", "b:2"]).SerializeToString()
    (tmp_path / "head").write_bytes(b"CLJ1" + zlib.crc32(payload).to_bytes(4, "big") + payload)
    with closing(Journal(tmp_path, threads_max=1)) as journal:
        head, _ = await journal.load()
    assert [(known.id, known.address) for known in head.coordinators] == [("a:1", "a:1"), ("b:2", "b:2")]
    assert all(known.confirmed_ms > 0 for known in head.coordinators)


def test_the_volumes_of_processes_become_private(tmp_path):
    volumes = tmp_path / "tasks/web/volumes"
    volumes.mkdir(parents=True)
    volumes.chmod(0o755)
    migrate_data_dir(tmp_path)
    assert volumes.stat().st_mode & 0o777 == 0o700


def test_container_ids_are_copied_to_tmpfs_unless_it_has_newer_ones(tmp_path, monkeypatch):
    monkeypatch.setattr(container_id_files, "find_memory_dir", lambda _: tmp_path / "run/key")
    id_files = container_id_files.ContainerIdFiles(tmp_path)
    id_files.disk_directory.mkdir()
    for task_id in ("db", "web"):
        (id_files.disk_directory / task_id).write_text("old")
        os.utime(id_files.disk_directory / task_id, (1, 1))
    id_files.write("web", "new")
    migrate_data_dir(tmp_path)
    assert {path.name: path.read_text() for path in id_files.directory.iterdir()} == {"db": "old", "web": "new"}
