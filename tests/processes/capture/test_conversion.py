"""Convert a running PostgreSQL server with two containers that share a socket."""

import shutil

import pytest

from tests.processes.capture.backup_client import BackupClient
from tests.processes.capture.database_image import IMAGE, PATH, PROGRAMS, import_image
from tests.processes.capture.node import running_node
from tests.restic_binary import needs_restic
from tests.waiting import until

pytestmark = [
    pytest.mark.root,
    pytest.mark.docker,
    needs_restic,
    pytest.mark.skipif(not all(map(shutil.which, ("initdb", "mariadb"))), reason="needs PostgreSQL and MariaDB"),
]
START = "gosu postgres pg_ctl start -sl /tmp/log -o '-F -k /tmp {}'"
SETUP = f"""set -e
chown postgres /mnt
gosu postgres initdb -N --no-locale
echo "shared_preload_libraries = 'auto_explain'" >/tmp/generated.conf
echo 'auto_explain.log_min_duration = 7s' >>/tmp/generated.conf
{START.format("-c config_file=/tmp/generated.conf")}
psql -c "CREATE MATERIALIZED VIEW seen AS SELECT current_setting('auto_explain.log_min_duration')"
touch /mnt/ready
sleep 3600
"""


async def test_the_conversion_has_the_settings_that_only_the_running_task_has(tmp_path, docker_daemon):
    import_image(docker_daemon)
    async with running_node(tmp_path / "agent", docker_daemon) as node:
        env = {"PATH": PATH, "PGDATA": "/mnt/db", "PGHOST": "/tmp", "PGUSER": "postgres"}
        task = await node.start(SETUP, env=env, image=IMAGE)
        await until((node.data / "ready").exists)
        client = BackupClient(node, task.spec, tmp_path / "repository")
        converted = await client.convert({"major": PROGRAMS.parent.name, "image": {"reference": IMAGE}, "path": "db"})
        result = await node.run_command(f"{START.format('')}; psql -XAtc 'TABLE seen'", converted, task.spec)
        assert (result.output, node.list_staging()) == ("7s", [])
