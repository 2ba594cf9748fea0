"""A second instance of a database server is distinguished from a sidecar."""

import shlex

import pytest

from cloudless.core.model import TaskSpec
from cloudless.core.volumes.database_server_identity import identify_program, is_same_server

IMAGE_COMMANDS = {
    "postgres": ("docker-entrypoint.sh", "postgres"),
    "postgis/postgis": ("docker-entrypoint.sh", "postgres"),
    "postgres-backup": ("/init.sh",),
}


def identify(text):
    """`text` is `IMAGE ARGS`, as for `docker run`, or `$ COMMAND` for a process."""
    image, *words = shlex.split(text)
    if image == "$":
        return identify_program(TaskSpec(command=tuple(words)))
    return identify_program(TaskSpec(image=image, args=tuple(words)), IMAGE_COMMANDS.get(image.partition(":")[0], ()))


@pytest.mark.parametrize(
    ("first", "second", "is_same"),
    [
        ("postgres:16", "postgres:17", True),
        ("postgres:17", "postgis/postgis:17", True),
        ("postgres:17", "postgres:17 postgres", True),
        ("postgres:17", "postgres:17 -c fsync=off", True),
        ("postgres:17", "postgres:17 gosu postgres postgres", True),
        ("postgres:17", "postgres:17 sh -c 'chown -R postgres /data && exec postgres -D /data'", True),
        ("postgres:17", "$ /usr/lib/postgresql/17/bin/postgres -D /data", True),
        ("postgres:17", "postgres:17 sh -c 'timeout 5 docker-entrypoint.sh postgres'", True),
        ("postgres:17", "postgres:17 timeout -s INT 1.5m nice -n 10 postgres", True),
        ("postgres:17", "postgres:17 sudo -u app postgres", True),
        ("postgres:17", "postgres:17 su - postgres -c 'pg_ctl -D /data start'", True),
        ("postgres:17", """postgres:17 sh -c 'bash -c "cd /; postgres"'""", True),
        ("postgres:17", "postgres:17 sudo -u postgres pg_dump postgres", False),
        ("postgres:17", "postgres:17 su postgres -c 'psql postgres'", False),
        ("postgres:17", "postgres:17 timeout 5 pg_ctl status", False),
        ("postgres:17", "postgres:17 su -c 'pg_dump app' postgres", False),
        ("postgres:17", "postgres:17 tini -s postgres", True),
        ("custom:1", "registry.example.com:5000/team/custom:2", True),
        ("custom:1", "custom:1 postgres", True),
        ("custom:1 serve --port 1", "custom:2 serve --port 2", True),
        ("busybox sh -c 'sleep 9'", "busybox sh -c 'sleep 9'", True),
        ("$ /opt/v1/server --port 1", "$ /opt/v2/server --port 2", True),
        ("postgres:17", "postgres:17 pg_dump -U postgres", False),
        ("postgres:17", "postgres:17 gosu postgres pg_dump postgres", False),
        ("postgres:17", "postgres:17 sh -c 'while true; do pg_dump -U postgres; done'", False),
        ("postgres:17", "postgres:17 postgres --version", False),
        ("postgres:17", "postgres-backup:17", False),
        ("postgres:17", "busybox", False),
        ("postgres:17", """busybox sh -c 'tar -c /data; echo "done; postgres is saved"'""", False),
        ("custom:1", "custom:1 backup", False),
        ("custom:1 serve", "custom:1 backup", False),
        ("busybox sh -c 'sleep 9'", "busybox sh -c 'tar -c /data'", False),
        ("$ python3 -m server", "$ python3 -m backup", False),
    ],
)
def test_two_tasks_run_the_same_server(first, second, is_same):
    assert is_same_server(identify(first), identify(second), "PostgreSQL") == is_same
    assert is_same_server(identify(second), identify(first), "PostgreSQL") == is_same
