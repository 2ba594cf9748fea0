"""Back up, verify and restore PostgreSQL under pgbench, with the CLI and a real cluster.

CLOUDLESS_TEST_DATABASE_MB sets the size, and `-s` shows the measurements. The test needs three times that disk space.
"""

import os
import shutil
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path

import pytest

from cloudless.client.transport import rpc_catalog
from cloudless.rpc.v1.volume_backup_pb2 import ListVolumeBackupsRequest
from tests.free_ports import free_ports
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import manifest_of
from tests.integration.cluster_spec import ClusterSpec, with_cluster
from tests.restic_binary import needs_restic

SIZE_MB = int(os.environ.get("CLOUDLESS_TEST_DATABASE_MB", "16"))
SCALE = max(1, round(SIZE_MB / 15.6))
TOO_LARGE_TO_FREEZE_MB = 5000
TIMEOUT_S = 300 + SIZE_MB
PROGRAMS = Path(shutil.which("initdb") or "").resolve().parent
VOLUME = "db.data.0"
SERVER = """set -e
if [ ! -f "$PGDATA/PG_VERSION" ]; then
  echo "$POSTGRES_PASSWORD" | initdb --no-sync --pwfile /dev/stdin --auth-host scram-sha-256 -U shop -E UTF8 --no-locale
fi
exec postgres -h 127.0.0.1 -k "$PGDATA" -c wal_level=minimal -c max_wal_senders=0
"""
CONSISTENT_TRANSFERS = f"""select count(*) from pgbench_history
    having (sum(delta), {SCALE * 100_000}) = (select sum(abalance), count(*) from pgbench_accounts)"""
LONGEST_GAP = "select max(gap) from (select mtime - lag(mtime) over (order by mtime) gap from pgbench_history) gaps"

pytestmark = [
    pytest.mark.integration,
    pytest.mark.root,
    pytest.mark.slow,
    pytest.mark.timeout(4 * TIMEOUT_S),
    needs_restic,
    pytest.mark.skipif(not shutil.which("initdb"), reason="needs PostgreSQL"),
    with_cluster(ClusterSpec(coordinators=1, agents=("agent-1",), tls=True)),
]


class Database:
    def __init__(self, cluster):
        env = {"PGPORT": str(free_ports(1)[0]), "PGUSER": "shop", "PATH": f"{PROGRAMS}:/usr/bin:/bin"}
        self.env = {**env, "PGHOST": "127.0.0.1", "PGDATABASE": "postgres", "PGPASSWORD": "example"}
        manifest = manifest_of(
            "db",
            command=["sh", "-c", SERVER],
            env={**env, "PGDATA": "/mnt/pg", "POSTGRES_PASSWORD": "example"},
            volumes=[{"name": "data", "mountPath": "/mnt", "persistent": True}],
            securityContext={"runAsUser": "postgres"},
        )
        cluster.apply(manifest)
        cluster.until(lambda: self.query("select 1"), "PostgreSQL starts", TIMEOUT_S, poll_s=1)
        subprocess.run(["pgbench", "-iqn", f"-s{SCALE}"], env=self.env, check=True, capture_output=True)

    def query(self, sql):
        """Return the result, or "" after an error."""
        return subprocess.run(["psql", "-XAtc", sql], env=self.env, capture_output=True, text=True).stdout.strip()

    def count_transfers(self):
        return int(self.query("select count(*) from pgbench_history"))

    @contextmanager
    def run_load(self):
        with subprocess.Popen(["pgbench", "-n", "-c4", "-R50", f"-T{2 * TIMEOUT_S}"], env=self.env) as pgbench:
            try:
                yield
                assert pgbench.poll() is None, "the load has stopped"
            finally:
                pgbench.terminate()


def run(cluster, *words):
    output = must(run_cli(cluster, *words))
    print(output, flush=True)
    assert "not backed up" not in output


def list_snapshots(cluster):
    listed = cluster.call(rpc_catalog.LIST_VOLUME_BACKUPS, ListVolumeBackupsRequest()).repositories
    for info in listed:
        assert (info.repository.backup.error, info.repository.verification.error) == ("", "")
    return [snapshot for info in listed for snapshot in info.repository.snapshots]


def wait_for(cluster, description, condition):
    started_s = time.monotonic()
    result = cluster.until(condition, description, TIMEOUT_S, poll_s=2)
    print(f"{description}: {time.monotonic() - started_s:.0f} s", flush=True)
    return result


def test_a_database_under_load_is_dumped_verified_and_restored_after_a_change_of_method(cluster, tmp_path):
    database = Database(cluster)
    print("database bytes:", database.query("select pg_database_size('postgres')"), flush=True)
    (tmp_path / "target").mkdir()
    run(cluster, "backup", "target", "add", "disk", tmp_path / "target", "--save-key", tmp_path / "key")
    with database.run_load():
        committed = cluster.until(database.count_transfers, "the load starts")
        run(
            cluster,
            "backup",
            "enable",
            VOLUME,
            "--no-wait",
            *["--method=postgresql"] * (SIZE_MB < TOO_LARGE_TO_FREEZE_MB),
        )
        wait_for(cluster, "the backup", lambda: list_snapshots(cluster))
        print("longest gap between two transactions:", database.query(LONGEST_GAP), flush=True)
        wait_for(cluster, "the verification", lambda: list_snapshots(cluster)[0].verified_at_ms)
    (snapshot,) = list_snapshots(cluster)
    print(snapshot, "longest gap, including the verification:", database.query(LONGEST_GAP), flush=True)
    assert (snapshot.method, snapshot.freeze_s, snapshot.verified_by_reading) == ("postgresql", 0, False)

    assert database.query("drop table pgbench_history, pgbench_accounts")
    run(cluster, "backup", "enable", VOLUME, "--method=auto")
    run(cluster, "backup", "restore", VOLUME, "--id", snapshot.id, "--yes", "--no-wait")
    wait_for(cluster, "the restore", lambda: database.query("select 1 from pgbench_history limit 1"))
    assert int(database.query(CONSISTENT_TRANSFERS)) >= committed
