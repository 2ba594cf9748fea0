"""Run `cloudless compose` commands on a cluster whose nodes share the Docker engine that builds the images."""

import os
import urllib.request

import pytest

from tests.docker_engine import IMAGE
from tests.free_ports import free_ports
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


def test_shop_is_built_run_changed_stopped_and_removed(shell):
    (port,) = free_ports(1)
    shell.write("app/Dockerfile", f"FROM {IMAGE}\nCOPY version /version\n")
    shell.write("app/version", "one\n")
    shell.write("site/index.html", "hello\n")
    shell.write("password", "first\n")
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            <<: {{image: "{IMAGE}", {QUICK}}}
            command: sh -c 'echo db is up; echo started >> /data/starts; exec sleep 999'
            healthcheck: {{test: test -f /data/starts, interval: 1s}}
            volumes: ["db_data:/data"]
            secrets: [password]
          web:
            <<: {{build: app, {QUICK}}}
            command: httpd -f -p 8000 -h /site
            ports: ["8080:8000"]
            volumes: ["./site:/site:ro"]
            depends_on: {{db: {{condition: service_healthy, restart: true}}}}
          each:
            image: {IMAGE}
            init: true
            command: sleep 999
            deploy: {{mode: global, update_config: {{monitor: 1s}}}}
        volumes: {{db_data: }}
        secrets: {{password: {{file: password}}}}
        """,
    )
    moved = ("--port", f"8080={port}")
    assert "image shop-web would be built" in shell.compose("plan", *moved, code=1).stdout
    assert shell.compose("ls", "-o", "name").stdout == ""

    service, address = shell.compose("up", "-d", *moved).stdout.split()[:2]
    assert (service, address.rpartition(":")[2]) == ("web", str(port))
    with urllib.request.build_opener(urllib.request.ProxyHandler({})).open(
        f"http://127.0.0.1:{port}", timeout=10
    ) as page:
        assert page.read() == b"hello\n"
    first = shell.tasks()
    assert sorted(first.values()) == ["db", "each", "each", "web"]
    assert "building" not in shell.compose(*moved, "up", "-d").stderr
    assert shell.tasks() == first
    assert "secret password" not in shell.compose("plan", *moved).stdout
    assert "db-1 | db is up" in shell.compose("logs", "db").stdout

    shell.write("password", "second\n")
    shell.compose("up", "-d", "--update-secrets", *moved)
    assert sorted(first[task] for task in set(first) & set(shell.tasks())) == ["each", "each"]
    assert shell.compose("exec", "db", "cat", "/run/secrets/password").stdout == "second\n"
    shell.write("app/version", "two\n")
    shell.compose("build")
    shell.compose("up", "-d", *moved)
    assert shell.compose("exec", "-w", "/", "web", "cat", "version").stdout == "two\n"

    shell.compose("-p", "shop", "stop")
    assert shell.tasks() == {}
    shell.compose("-p", "shop", "start")
    assert sorted(shell.tasks().values()) == ["db", "each", "each", "web"]
    shell.compose("stop", "web")
    shell.compose("restart", "db")
    assert "web" not in shell.tasks().values()
    shell.compose("up", "-d", *moved)
    assert shell.compose("exec", "db", "grep", "-c", "started", "/data/starts").stdout == "4\n"

    assert "kept volume db-data" in shell.compose("down").stderr
    assert shell.volumes() == ["db-data"]
    shell.compose("down", "-v", "--yes")
    assert shell.volumes() == []


def test_tools_copy_inspect_and_kill_a_container_without_tar_or_a_shell(shell):
    shell.write("Dockerfile", f'FROM {IMAGE}\nRUN ["rm", "-f", "/bin/tar", "/bin/sh"]\n')
    shell.write("tree/sub/file", "content")
    (shell.folder / "tree/link").symlink_to("sub/file")
    settings = "user: '65534', stop_grace_period: 1h, restart: always, x-cloudless: {rollout: {minReady: 0s}}"
    shell.write("compose.yaml", f"services: {{web: {{build: ., command: sleep 999, tmpfs: /run, {settings}}}}}")
    shell.compose("up", "-d")
    shell.compose("cp", "-a", "tree", "web:/copy")
    assert shell.compose("exec", "web", "stat", "-c", "%u", "/copy/sub/file").stdout == "65534\n"
    assert "tmpfs mount" in shell.compose("cp", "tree", "web:/run/copy", code=5).stderr
    shell.compose("cp", "web:/copy/.", "back")
    assert ((shell.folder / "back/link").read_text(), os.readlink(shell.folder / "back/link")) == (
        "content",
        "sub/file",
    )
    assert "does not exist" in shell.compose("cp", "web:/missing", ".", code=4).stderr
    assert shell.compose("exec", "-u", "0", "web", "id", "-u").stdout == "0\n"
    assert "sleep 999" in shell.compose("top").stdout
    shell.compose("kill")
    assert shell.compose("rm", "-f").stdout == "service/web removed\n"
