"""The agent converts the files of earlier releases when it starts."""

import json
import os
import zlib
from contextlib import closing
from dataclasses import asdict, replace

from cloudless.adapters.docker.running_container import container_id_files
from cloudless.adapters.process.attempt_directory import Attempt, State
from cloudless.agent.state.journal import Journal
from cloudless.agent.state.migration import migrate_data_dir
from cloudless.rpc.v1.agent_pb2 import JournalHead
from tests.unit.agent.journal_fixtures import build_local

OUT_OF_MEMORY = "the task was killed because it ran out of memory (limit 16 MB)"


async def test_a_head_without_coordinator_ids_keeps_its_learned_addresses(tmp_path):
    payload = JournalHead(format=1, cluster_id="c", coordinator_addresses=["a:1", "b:2"]).SerializeToString()
    (tmp_path / "head").write_bytes(b"CLJ1" + zlib.crc32(payload).to_bytes(4, "big") + payload)
    with closing(Journal(tmp_path, threads_max=1)) as journal:
        head, _ = await journal.load()
    assert [(known.id, known.address) for known in head.coordinators] == [("a:1", "a:1"), ("b:2", "b:2")]
    assert all(known.confirmed_ms > 0 for known in head.coordinators)


async def test_a_task_that_was_journaled_without_a_code_gets_one(tmp_path):
    task = replace(build_local(), message=OUT_OF_MEMORY, reason_code="")
    with closing(Journal(tmp_path, threads_max=1)) as journal:
        await journal.save(task)
        _, tasks = await journal.load()
    assert tasks == (replace(task, reason_code="out-of-memory"),)


def test_an_exit_that_a_shim_wrote_without_a_code_gets_one(tmp_path):
    state = State(
        boot_id="b", shim_pid=1, shim_start_ticks=0, pid=2, start_ticks=0, started_at_ms=1, started_boottime_s=0
    )
    (tmp_path / "state.json").write_text(json.dumps(asdict(state)))
    (tmp_path / "exit.json").write_text(json.dumps({"exit_code": -1, "signal": 9, "message": OUT_OF_MEMORY}))
    assert Attempt(tmp_path, "t1", 1).find().reason_code == "out-of-memory"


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
