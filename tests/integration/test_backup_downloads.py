"""Files are downloaded from node storage during a backup, without being buffered in the coordinator.

For real sizes, set TEST_BACKUP_FILES=200000 and TEST_BACKUP_MB=3000.
"""

import hashlib
import os
import re
import tarfile
from pathlib import Path

import pytest

from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster_spec import with_cluster
from tests.integration.stateful_workloads import BACKUP_CLUSTER, start_database
from tests.restic_binary import needs_restic

pytestmark = [pytest.mark.integration, pytest.mark.root, pytest.mark.slow, needs_restic, with_cluster(BACKUP_CLUSTER)]

FILE_COUNT = int(os.environ.get("TEST_BACKUP_FILES", "2000"))
FILE_MB = int(os.environ.get("TEST_BACKUP_MB", "200"))
MEMORY_GROWTH_MB_MAX = 100


@pytest.fixture
def database(cluster):
    return start_database(cluster)


def read_peak_memory_mb(process):
    return int(re.search(r"VmHWM:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())[1]) >> 10


def hash_file(path):
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").digest()


def test_a_large_file_and_a_large_directory_are_streamed(database, monkeypatch):
    monkeypatch.setattr("tests.integration.cloudless_cli.TIMEOUT_S", 900)
    cluster, volume = database.cluster, database.get_volume()
    root, output = (
        cluster.processes[volume["nodeId"]].data_dir / "volumes" / volume["id"] / "data",
        cluster.root / "out",
    )
    (root / "many").mkdir()
    for number in range(FILE_COUNT):
        (root / "many" / str(number)).write_text("" if number % 100 else str(number))
    with (root / "large").open("wb") as file:
        for megabyte in range(0, FILE_MB + 1, 10):
            file.seek(megabyte << 20)
            file.write(os.urandom(4096))
    database.run("workload scale db 0 --wait")
    database.run("backup run data --wait")
    before_mb = read_peak_memory_mb(cluster.processes["coordinator-1"])

    database.run("backup run data --no-wait")
    assert must(run_cli(cluster, "backup", "files", "data", "many")).count("many/") == FILE_COUNT
    database.run(f"backup download data large -f {output}")
    assert hash_file(output) == hash_file(root / "large")
    database.run(f"backup download data many -y -f {output}")
    with tarfile.open(output) as archive:
        assert (len(archive.getnames()), archive.extractfile("many/100").read()) == (FILE_COUNT + 1, b"100")
    assert read_peak_memory_mb(cluster.processes["coordinator-1"]) - before_mb < MEMORY_GROWTH_MB_MAX
