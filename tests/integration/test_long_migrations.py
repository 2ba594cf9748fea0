"""A migration that outlasts its health check and its progress deadline finishes, in a volume and in a database."""

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]
# Like many applications, the server listens and returns errors while it migrates.
PROJECT = f"""
    services:
      db:
        image: "{IMAGE}"
        command: [nc, -ll, -p, "5432", -e, sh, -c, "read statement; sleep 22; echo done"]
        expose: ["5432"]
        stop_grace_period: 1s
        x-cloudless: {{rollout: {{minReady: 1s}}}}
      web:
        image: "{IMAGE}"
        command: [sh, -c, 'mkdir /www; httpd -h /www; eval "$$MIGRATION"; touch /www/ready; exec sleep 999']
        environment: {{MIGRATION: "%s"}}
        healthcheck: {{test: "wget -qO- 127.0.0.1/ready", interval: 2s, retries: 2}}
        depends_on: [db]
        volumes: %s
        init: true
        x-cloudless: {{rollout: {{minReady: 1s, progressDeadline: 10s}}}}
    volumes: {{data: }}
"""


def deploy(shell, migration, *options, volumes="[]", code=0):
    shell.write("compose.yaml", PROJECT % (migration, volumes))
    return shell.compose("up", "-d", *options, code=code).stderr


def test_volume_writes_keep_a_release_alive_but_logs_and_heartbeats_do_not(shell, cluster):
    volumes = "['data:/data']"
    deploy(shell, "true", volumes=volumes)
    convert = "test -f /data/app.db || for i in $$(seq 25); do head -c 8192 /dev/zero >> /data/app.db; sleep 1; done"
    assert "the work continues" in deploy(shell, convert, "--wait-timeout", "12", volumes=volumes, code=3)
    cluster.until(lambda: "is still running" in shell.cloudless("status").stdout, "the problem")
    deploy(shell, convert, volumes=volumes)
    assert shell.compose("exec", "web", "stat", "-c", "%s", "/data/app.db").stdout == f"{25 * 8192}\n"

    hang = "while sleep 1; do seq 2000 >> /data/app.log; date > /data/last-seen; done"
    assert "was rolled back" in deploy(shell, hang, volumes=volumes, code=10)


def test_database_statement_keeps_a_release_alive_until_it_has_finished(shell):
    deploy(shell, "true")
    output = deploy(shell, "nc db 5432 -e sh -c 'echo alter table; read result; echo $$result > /result'")
    assert "web is working in a database" in output
    assert shell.compose("exec", "web", "cat", "/result").stdout == "done\n"
