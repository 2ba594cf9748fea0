"""A real PostgreSQL server, deployed from a Compose file, accepts the TLS key that it gets as a secret."""

import subprocess

import pytest

from tests import postgresql
from tests.docker_engine import find_lack
from tests.free_ports import free_ports
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

LACK = find_lack() or postgresql.find_lack()
pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(LACK), reason=LACK or "runs here"),
    with_cluster(COMPOSE_CLUSTER),
]


def test_tls_connections_work_with_a_key_that_belongs_to_the_user_postgres(shell, docker_daemon):
    postgresql.load_image(docker_daemon, "tls")
    request = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -keyout key.pem -out crt.pem"
    subprocess.run(request.split(), cwd=shell.folder, capture_output=True, check=True)
    (port,) = free_ports(1)
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            image: {postgresql.IMAGE}:tls
            command: postgres -h * -c ssl=on -c ssl_cert_file=/run/secrets/crt -c ssl_key_file=/run/secrets/key
            secrets: [crt, {{source: key, uid: postgres, gid: "70", mode: 0400}}]
            stop_signal: SIGINT
            x-cloudless:
              ports: [{{name: sql, containerPort: {postgresql.PORT}, hostPort: {port}, publishAddress: 0.0.0.0}}]
              rollout: {{minReady: 1s}}
        secrets:
          key: {{file: key.pem}}
          crt: {{file: crt.pem}}
        """,
    )
    assert "secrets[" not in shell.compose("up", "-d").stderr
    server, query = postgresql.Bench(port), "select ssl from pg_stat_ssl where pid = pg_backend_pid()"
    assert shell.cluster.until(lambda: server.ask(query), "PostgreSQL accepts connections") == ["t"]
