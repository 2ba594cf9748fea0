"""A database that is too large for the default freeze gets point-in-time recovery on a single server."""

import shutil
import time
from dataclasses import replace
from datetime import UTC, datetime

import pytest

from tests.integration.cluster_spec import Isolation, with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER
from tests.processes.capture.database_image import IMAGE, PATH, import_image
from tests.restic_binary import needs_restic
from tests.waiting import wait_until

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.slow,
    pytest.mark.timeout(900),
    needs_restic,
    pytest.mark.skipif(not all(map(shutil.which, ("initdb", "mariadb"))), reason="needs PostgreSQL and MariaDB"),
    with_cluster(replace(COMPOSE_CLUSTER, agents=("h1",), isolation=Isolation.NEW_CLUSTER)),
]
DOCKERFILE = f"""FROM {IMAGE}
ENV PATH={PATH} PGDATA=/data PGHOST=127.0.0.1 PGUSER=postgres
STOPSIGNAL SIGINT
CMD chown postgres /data; [ -s /data/PG_VERSION ] || gosu postgres initdb -N; exec gosu postgres postgres -k /tmp
"""
COMPOSE = "{services: {db: {build: ., restart: always, volumes: [data:/data]}}, volumes: {data: }}"


def run(shell, *words):
    with shell.start(*map(str, words)) as process:
        stdout, stderr = process.communicate()
    print(f"$ cloudless {words}\n{stderr}{stdout}")
    assert process.returncode == 0
    return stderr + stdout


def query(shell, sql):
    return shell.cloudless("compose", "exec", "-T", "db", "psql", "-XAtqc", sql).stdout.split()


def test_a_large_database_is_protected_with_the_defaults_and_restored_to_a_second(shell, docker_daemon, tmp_path):
    import_image(docker_daemon)
    shell.write("Dockerfile", DOCKERFILE)
    shell.write("compose.yaml", COMPOSE)
    run(shell, "up")
    wait_until(lambda: query(shell, "CREATE TABLE IF NOT EXISTS t (id int); SELECT 1"))
    run(shell, "compose", "exec", "-T", "db", "fallocate", "-l", 3_200_000_000, "/data/base/1/99999")
    tasks = shell.tasks()

    (tmp_path / "backups").mkdir()
    output = run(shell, "protect", "-y", "--backup-to", tmp_path / "backups", "--save-key", tmp_path / "key")
    assert "Each backup pauses the database" in output
    assert "can be restored to any second" in run(shell, "protect", "--check")
    assert shell.tasks() == tasks

    query(shell, "INSERT INTO t VALUES (1)")
    second = int(time.time())
    wait_until(lambda: time.time() > second + 1)
    query(shell, "INSERT INTO t VALUES (2)")
    at = f"{datetime.fromtimestamp(second, UTC):%Y-%m-%d %H:%M:%S}Z"
    run(shell, "backup", "restore", f"{shell.folder.name}/data", "--at", at, "--wait", "-y")
    wait_until(lambda: query(shell, "SELECT 1"))
    assert query(shell, "SELECT id FROM t") == ["1"]
    assert "no complete standby or backup" not in run(shell, "protect", "--check")
