"""Take over the containers and the data of projects that Docker Compose runs."""

import re
import subprocess

import pytest

from tests.docker_engine import IMAGE, image_layer
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK, TIMEOUT_S
from tests.processes.compose_config_fixtures import compose  # noqa: F401
from tests.processes.image_registry import ImageRegistry

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


def test_blog_moves_in_with_its_data_and_back_if_it_fails(shell):
    labels = [f"--label=com.docker.compose.{one}" for one in ("project=blog", "service=db", "config-hash=1")]
    mounts = ["-vblog_data:/data", "-vblog_logs:/logs", "-v/cache", f"-v{shell.folder}/files:/files"]
    last_words = "trap 'echo row > /data/rows; echo late > /files/f; chown 70:71 /data; exit' TERM"
    program = f"{last_words}; touch /cache/c; while sleep 0.1; do :; done"
    shell.docker("run", "-d", "--name=blog-db-1", "--restart=always", *labels, *mounts, IMAGE, "sh", "-c", program)
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            <<: {{image: "{IMAGE}", command: "$COMMAND", {QUICK}}}
            volumes: ["data:/data", "logs:/logs", "./files:/files"]
        volumes: {{data: , logs: }}
        """,
    )

    def old():
        return shell.docker("inspect", "--format={{.State.Running}} {{.HostConfig.RestartPolicy.Name}}", "blog-db-1")

    shell.write(".env", "COMMAND=false\n")
    refused = shell.compose("up", "-d", code=2).stderr
    assert "--take-over" in refused
    assert "/cache in container blog-db-1" in refused
    assert "the Docker containers were restarted" in shell.compose("up", "-d", "--take-over", code=10).stderr
    assert (old(), shell.volumes()) == ("true always", [])

    shell.docker("exec", "blog-db-1", "sh", "-c", "echo fresh > /logs/l; rm /files/f")
    shell.write(".env", "COMMAND=sleep 999\n")
    shell.compose("up", "-d", "--take-over")
    read = shell.compose("exec", "db", "sh", "-c", "cat /data/rows /logs/l /files/f; stat -c %u:%g /data")
    assert read.stdout.split() == ["row", "fresh", "late", "70:71"]
    assert old() == "false unless-stopped"
    assert {"blog_data", "blog_logs"} <= set(shell.docker("volume", "ls", "-q").split())
    assert "cloudless-reader" not in shell.docker("ps", "-a") + shell.docker("images")

    shell.compose("down", "-v", "--yes")
    assert [name.rpartition("-")[0] for name in shell.volumes()] == ["dir-files"]
    assert "Docker on this machine" not in shell.compose("up", "-d").stderr


def test_crm_takes_over_the_data_in_its_anonymous_volumes(shell):
    shell.write("Dockerfile", f"FROM {IMAGE}\nVOLUME /var/lib/db /named/inner\n")
    shell.docker("build", "-t", "crm-db", str(shell.folder))
    labels = [f"--label=com.docker.compose.{label}" for label in ("project=crm", "service=db", "config-hash=1")]
    paths = ("/var/lib/db", "/named", "/named/inner", "/anonymous")
    on_exit = "; ".join(f"echo {path} > {path}/rows; chown 70:71 {path}" for path in paths)
    program = f"trap '{on_exit}; exit' TERM; while sleep 0.1; do :; done"
    mounts = ["-vcrm_data:/named", "-v/anonymous"]
    shell.docker("run", "-d", "--name=crm-db-1", *labels, *mounts, "crm-db", "sh", "-c", program)
    shell.write(
        "compose.yaml",
        f"""
        services:
          db: {{image: crm-db, command: "$COMMAND", volumes: ["data:/named", "/anonymous"], {QUICK}}}
        volumes: {{data: }}
        """,
    )
    shell.write(".env", "COMMAND=false\n")
    shell.compose("up", "-d", "--take-over", code=10)
    assert shell.volumes() == []

    shell.write(".env", "COMMAND=sleep 999\n")
    output = shell.compose("up", "-d", "--take-over").stderr
    assert "will not be copied" not in output
    assert re.search(r"loaded image crm-db on agent-\d\n.*stop Docker container", output, re.DOTALL)
    read = "; ".join(f"cat {path}/rows; stat -c %u:%g {path}" for path in paths)
    expected = [line for path in paths for line in (path, "70:71")]
    assert shell.compose("exec", "db", "sh", "-c", read).stdout.split() == expected


def start_with_docker(shell, image, *options):
    """Start the service `web` as Docker Compose would, and return the container's name."""
    project = shell.folder.name
    labels = [f"--label=com.docker.compose.{label}" for label in (f"project={project}", "service=web", "config-hash=1")]
    shell.docker("run", "-d", "--init", f"--name={project}-web-1", *labels, *options, image, "sleep", "999")
    return f"{project}-web-1"


def test_wiki_keeps_running_in_docker_if_no_node_can_load_its_image(shell):
    container = start_with_docker(shell, IMAGE)
    with ImageRegistry(image_layer("wiki")) as registry:
        shell.write("compose.yaml", f"services: {{web: {{image: '{registry.image}'}}}}")
        registry.forbidden |= {f"/v2/web/blobs/{digest}": b"" for digest in registry.blobs}
        output = shell.compose("up", "-d", "--take-over", code=10).stderr
    assert "containers have not been stopped" in output
    assert shell.docker("inspect", "--format={{.State.Running}}", container) == "true"


def test_press_keeps_its_host_name_and_stays_with_its_data_after_a_takeover(shell):
    shell.write("Dockerfile", f"FROM {IMAGE}\nVOLUME /uploads\n")
    shell.docker("build", "-t", "press-web", str(shell.folder))
    hostname = shell.docker("exec", start_with_docker(shell, "press-web"), "hostname")
    shell.write("compose.yaml", f"services: {{web: {{image: press-web, command: sleep 999, {QUICK}}}}}")
    assert "stays with volume web.image-volumes.0" in shell.compose("up", "-d", "--take-over").stderr
    assert shell.compose("exec", "web", "hostname").stdout.strip() == hostname
    assert "web changed" not in shell.compose("up", "-d").stderr


def test_partial_takeover_keeps_the_host_name_for_a_later_deployment(shell):
    hostname = shell.docker("exec", start_with_docker(shell, IMAGE), "hostname")
    service = f"{{image: '{IMAGE}', command: sleep 999, {QUICK}}}"
    shell.write("compose.yaml", f"services: {{db: {service}, web: {service}}}")
    shell.compose("up", "-d", "--take-over", "db")
    shell.compose("up", "-d")
    assert shell.compose("exec", "web", "hostname").stdout.strip() == hostname


def test_wiki_is_handed_back_and_taken_over_again(shell, compose):  # noqa: F811
    def docker_compose(*words):
        options = {"cwd": shell.folder, "env": shell.environment, "stdin": subprocess.DEVNULL, "timeout": TIMEOUT_S}
        return subprocess.check_output([*compose, *words], text=True, **options)

    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            <<: {{image: "{IMAGE}", command: sleep 999, network_mode: none, {QUICK}}}
            volumes: ["data:/data", "./files:/files", "./db:/db", "/cache"]
        volumes: {{data: }}
        """,
    )
    shell.write("files/deleted", "")
    shell.write("db/aria_log_control", "")
    append = "for path in /data /files /db /cache; do echo $0 >> $path/rows; cat $path/rows; done"
    shell.compose("up", "-d")
    shell.compose("exec", "db", "sh", "-c", f"rm /files/deleted; chown 70:71 /data; {append}", "first")
    shell.write("files/draft", "")

    shell.compose("down", "--hand-back")
    assert sorted(path.name for path in (shell.folder / "files").iterdir()) == ["draft", "rows"]
    docker_compose("up", "-d")
    read = docker_compose("exec", "-T", "db", "sh", "-c", f"stat -c %u:%g /data; {append}", "second")
    assert read.split() == ["70:71", *["first", "second"] * 4]

    assert "was handed back" in shell.compose("up", "-d", "--yes", code=5).stderr
    output = shell.compose("up", "-d", "--take-over").stderr
    assert "is kept as a copy" in output
    assert "is not sent" not in output
    assert "keeps its own" not in output
    read = shell.compose("exec", "db", "sh", "-c", append, "third").stdout
    assert read.split() == ["first", "second", "third"] * 4
