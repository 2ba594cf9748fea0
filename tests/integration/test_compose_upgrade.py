"""Compose projects that release 0.3 deployed keep their volumes, secrets, routes and pushed images.

The cluster is stopped, and the current code starts on its data.
"""

import json
from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE, find_lack
from tests.integration.earlier_release import unpack_shared
from tests.integration.upgrade_steps import run, start_old_cluster, upgrade_stopped

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
]
COMPOSE_FILE = """
    services:
      db:
        build: app
        command: httpd -f -p 8000
        init: true
        stop_grace_period: 1s
        volumes: ["db:/named", "plain:/plain"]
        x-cloudless:
          rollout: {minReady: 1s}
          ports: [{name: http, containerPort: 8000}]
          ingress: [{host: shop.localhost}]
    volumes: {db: {name: "app_${STAGE:-prod}"}, plain: }
"""
SECRET_OVERRIDE = "{services: {db: {secrets: [password]}}, secrets: {password: {file: password}}}"


@pytest.fixture(scope="module")
def old_release(tmp_path_factory):
    return unpack_shared(tmp_path_factory, "0.3.0")


@pytest.fixture
def cluster(tmp_path_factory, docker_daemon, old_release):
    with start_old_cluster(tmp_path_factory, docker_daemon, old_release) as cluster:
        yield cluster


def test_shop_keeps_its_data(shell, cluster, old_release):
    def read_rows():
        return shell.compose("exec", "db", "cat", "/named/rows", "/plain/rows").stdout.split()

    shell.write("compose.yaml", COMPOSE_FILE)
    shell.write("app/Dockerfile", f"FROM {IMAGE}\nCOPY version /version\n")
    shell.write("app/version", "built\n")
    shell.write("compose.override.yaml", SECRET_OVERRIDE)
    shell.write("password", "first\n")
    old_client = replace(shell, environment=shell.environment | {"PYTHONPATH": str(old_release)})
    assert "0.3.0" in run(old_client, "--version")
    run(old_client, "network", "set", "--proxy-labels", "edge=true")  # No node has this label, so no proxy starts.
    run(old_client, "compose", "up", "-d")
    run(old_client, "compose", "exec", "db", "sh", "-c", "echo named > /named/rows; echo plain > /plain/rows")
    tasks = shell.tasks()
    upgrade_stopped(cluster, shell)
    assert shell.tasks() == tasks

    shell.compose("up", "-d")
    assert shell.compose("exec", "db", "cat", "/run/secrets/password").stdout == "first\n"
    shell.compose("up", "-d", "--scale", "db=0")
    shell.compose("rollback")
    history = json.loads(shell.compose("history", "-o", "json").stdout)
    assert [release["kind"] for release in history[:2] + history[-1:]] == ["ROLLBACK", "DEPLOYMENT", "ADOPTION"]
    assert read_rows() == ["named", "plain"]
    assert [route["host"] for route in json.loads(run(shell, "ingress", "list", "-o", "json"))] == ["shop.localhost"]

    # Without the image in Docker, the agent has to load the copy that the old release stored.
    image_id = shell.docker("image", "inspect", "--format", "{{.Id}}", "shop-db")
    shell.compose("down")
    shell.docker("image", "rm", "--force", image_id)
    shell.compose("up", "-d", "--no-build")
    assert shell.compose("exec", "db", "cat", "/version").stdout == "built\n"
    assert (read_rows(), shell.volumes()) == (["named", "plain"], ["db", "plain"])

    assert "volume undelete" in shell.compose("down", "-v", "--yes").stderr
    assert shell.volumes() == []
    for name in ("db", "plain"):
        cluster.until(lambda name=name: name in run(shell, "volume", "list", "-n", "shop", "--deleted"), name)
        run(shell, "volume", "undelete", f"shop/{name}")
    shell.compose("up", "-d")
    assert read_rows() == ["named", "plain"]
