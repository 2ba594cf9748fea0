"""On one server, a typo in a mounted file is rolled back, and an abandoned `up` deploys nothing later."""

import signal
import subprocess
from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK, TIMEOUT_S

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(replace(COMPOSE_CLUSTER, agents=("agent-1",)))]

SITE = f"""
    services:
      web: {{
        image: {IMAGE}, restart: unless-stopped, {QUICK},
        command: "sh -c '! grep crash /site.conf && exec sleep 999'",
        healthcheck: {{test: "! grep -r unhealthy /site.conf /html", interval: 1s}},
        volumes: ["./site.conf:/site.conf", "./html:/html"]
      }}
      db: {{image: {IMAGE}, command: sleep 999, restart: always, {QUICK}, volumes: ["./db:/db"]}}
"""
BUILT = f"""
    services:
      web: {{
        build: ., command: sleep 999, restart: always, {QUICK}, environment: [MODE],
        volumes: ["./static:/static:ro", "./app.conf:/app.conf"], secrets: [key], configs: [settings]
      }}
    secrets: {{key: {{file: key}}}}
    configs: {{settings: {{file: settings}}}}
"""
FILES = {
    "code": "/code",
    "static/page": "/static/page",
    "app.conf": "/app.conf",
    "key": "/run/secrets/key",
    "settings": "/settings",
}


def execute(shell, service, script):
    return shell.compose("exec", "-T", service, "sh", "-c", script).stdout.split()


def test_typo_in_a_writable_file_is_rolled_back(shell):
    shell.write("compose.yaml", SITE)
    shell.write("site.conf", "good\n")
    shell.write("html/index", "index\n")
    shell.compose("up", "-d")
    execute(shell, "web", "echo upload >/html/upload")
    database = execute(shell, "db", "echo rows >/db/table; cat /db/table; hostname; stat -c %Y /proc/1")

    for typo in ("crash", "unhealthy"):
        shell.write("site.conf", typo)
        assert "is running again" in shell.compose("up", "-d", code=10).stderr
        assert execute(shell, "web", "cat /site.conf") == ["good"]

    shell.write("site.conf", "good\n")
    (shell.folder / "html/index").unlink()
    for number in range(8):
        shell.write(f"html/plugin/{number}", "unhealthy")
    assert "is running again" in shell.compose("up", "-d", "--accept=deleted-files", code=10).stderr
    assert execute(shell, "web", "ls /html; cat /html/*") == ["index", "upload"] * 2
    assert execute(shell, "db", "cat /db/table; hostname; stat -c %Y /proc/1") == database


def test_abandoned_uploads_are_never_deployed(shell):
    def write_version(text):
        for name in FILES:
            shell.write(name, f"{text}\n")

    def read_versions():
        return execute(shell, "web", f"cat {' '.join(FILES.values())}")

    shell.write("compose.yaml", BUILT)
    shell.write("Dockerfile", f"FROM {IMAGE}\nCOPY code /code\n")
    write_version("released")
    shell.compose("up", "-d")

    write_version("killed")
    with shell.start("compose", "up", "-d", "--build", "--update-secrets", stdout=subprocess.DEVNULL) as killed:
        has_pushed = any("push abandoned-web" in line for line in killed.stderr)
        killed.kill()
    assert has_pushed
    shell.compose("restart", "web")
    assert read_versions() == ["released"] * len(FILES)

    # Another release is created while this command uploads, so it is refused after all of its uploads.
    write_version("abandoned")
    with shell.start("compose", "up", "-d", "--build", "--update-secrets", stdout=subprocess.DEVNULL) as slow:
        try:
            assert any("push" in line and "app.conf" in line for line in slow.stderr)
            slow.send_signal(signal.SIGSTOP)
            write_version("released")
            shell.environment["MODE"] = "concurrent"
            shell.compose("up", "-d")
            assert read_versions() == ["released"] * len(FILES)
            write_version("abandoned")
            slow.send_signal(signal.SIGCONT)
            assert "--accept concurrent-release" in slow.communicate(timeout=TIMEOUT_S)[1]
        finally:
            slow.kill()

    assert "deploying" not in shell.compose("restart", "web").stderr
    shell.compose("stop")
    shell.compose("start")
    assert read_versions() == ["released"] * len(FILES)

    shell.compose("build")
    assert "web: deploying a new version of image abandoned-web:latest" in shell.compose("restart", "web").stderr
    assert read_versions() == ["abandoned", *["released"] * 4]

    write_version("next")
    assert "secret key replaced" in shell.compose("up", "-d", "--build", "--update-secrets").stderr
    assert read_versions() == ["next"] * len(FILES)
