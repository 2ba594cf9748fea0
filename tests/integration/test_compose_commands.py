"""Run `cloudless compose` commands on a cluster whose nodes share the Docker engine that builds the images."""

import json
import os
import re
import signal
import urllib.request

import pytest

from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, GET_WORKLOAD
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, GetWorkloadRequest, ResolvedImages
from tests.docker_engine import IMAGE, image_layer
from tests.free_ports import free_ports
from tests.integration.compose_commands_fixtures import (
    QUICK,
    TIMEOUT_S,
)
from tests.integration.compose_commands_fixtures import cluster as cluster
from tests.integration.compose_commands_fixtures import pytestmark as pytestmark
from tests.integration.compose_commands_fixtures import shell as shell
from tests.processes.image_registry import ImageRegistry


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
    shell.compose("up", "-d", *moved)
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
    shell.compose("down", "-v")
    assert shell.volumes() == []


def test_notes_that_a_service_has_changed_are_kept_and_named(shell):
    shell.write("data/f", "first\n")
    shell.write(
        "compose.yaml",
        f"services: {{app: {{image: '{IMAGE}', command: sleep 999, volumes: ['./data:/data'], {QUICK}}}}}",
    )
    shell.compose("up", "-d")
    shell.compose("plan")
    shell.compose("exec", "app", "sh", "-c", "echo theirs > /data/f")
    shell.write("data/f", "mine\n")
    assert "notes/app would be changed" in shell.compose("plan", code=1).stdout
    output = shell.compose("up", "-d").stderr
    assert re.search(
        r"keeps its own version of these files instead of the version in the pushed folder \S+: f\b", output
    )
    assert shell.compose("exec", "app", "cat", "/data/f").stdout == "theirs\n"
    assert "Your edits were not applied" in shell.compose("up", "-d").stderr
    shell.paste(re.search(r"cloudless compose .* tee .*", output)[0])
    assert shell.compose("exec", "app", "cat", "/data/f").stdout == "mine\n"
    shell.compose("restart", "app")
    assert "keeps its own" not in shell.compose("up", "-d").stderr


def test_generated_files_are_downloaded_and_their_edits_are_deployed(shell):
    shell.write(
        "compose.yaml",
        f"services: {{app: {{image: '{IMAGE}', command: sleep 999, volumes: ['./files:/data'], {QUICK}}}}}",
    )
    generate = "mkdir keys; echo generated | tee app.conf keys/key; chmod 600 app.conf; chown -R 991 ."
    shell.compose("run", "--rm", "-w", "/data", "app", "sh", "-c", generate)
    assert (shell.folder / "files/app.conf").read_text() == "generated\n"

    output = shell.compose("run", "app", "sh", "-c", "echo rotated > /data/keys/key; exit 3", code=3).stderr
    assert (shell.folder / "files/keys/key").read_text() == "generated\n"

    shell.write("files/app.conf", "edited\n")
    assert "keeps its own" not in shell.compose("up", "-d").stderr
    state = shell.compose("exec", "-w", "/data", "app", "sh", "-c", "cat app.conf keys/key; stat -c %u:%a app.conf .")
    assert state.stdout.split() == ["edited", "rotated", "991:600", "991:755"]
    shell.paste(re.search(r"`(cloudless volume export .*)`", output)[1])
    assert (shell.folder / "files/keys/key").read_text() == "rotated\n"

    (shell.folder / "files/app.conf").unlink()
    shell.compose("up", "-d")
    assert shell.compose("exec", "app", "cat", "/data/app.conf").stdout == "edited\n"


def test_uploads_that_another_checkout_lacks_are_named_before_they_are_deleted(shell):
    shell.write("data/db.sqlite3", "SQLite format 3\0rows")
    shell.write("data/photo.png", "photo")
    shell.write("data/settings.json", "{}")
    shell.write(
        "compose.yaml",
        f"services: {{app: {{image: '{IMAGE}', command: sleep 999, volumes: ['./data:/data'], {QUICK}}}}}",
    )
    shell.compose("up", "-d")
    for name in ("db.sqlite3", "photo.png"):
        (shell.folder / "data" / name).unlink()
    for message in (shell.compose("plan", code=1).stderr, shell.compose("up", "-d").stderr):
        assert "will be deleted from volume dir-data" in message
        assert [line.strip() for line in message.splitlines() if line.startswith("    ")] == ["photo.png"]
    assert shell.compose("exec", "app", "ls", "/data").stdout.split() == ["db.sqlite3", "settings.json"]


def test_volumes_follow_their_name_and_anonymous_volumes_are_renewed(shell):
    def deploy(key, name, *options):
        service = f"{{image: '{IMAGE}', command: sleep 999, volumes: ['{key}:/data', /cache], {QUICK}}}"
        shell.write("compose.yaml", f"services: {{db: {service}}}\nvolumes: {{{key}: {{name: {name}}}}}")
        shell.compose("up", "-d", *options)
        return shell.compose("exec", "db", "find", "/data", "/cache", "-type", "f").stdout.split()

    deploy("db", "app_prod")
    shell.compose("exec", "db", "touch", "/data/rows", "/cache/page")
    assert deploy("db", "app_test") == ["/cache/page"]
    assert deploy("pgdata", "app_prod") == ["/data/rows", "/cache/page"]
    assert deploy("pgdata", "app_prod", "-V") == ["/data/rows"]
    tasks = shell.tasks()
    shell.compose("plan")
    shell.compose("up", "-d")
    assert shell.tasks() == tasks
    shell.compose("down", "-v")
    assert shell.volumes() == ["app-test"]


def test_declared_paths_are_renewed_and_deleted_like_anonymous_volumes(shell):
    shell.write("app/Dockerfile", f"FROM {IMAGE}\nVOLUME /state\n")
    shell.write("compose.yaml", f"services: {{app: {{build: app, command: sleep 999, {QUICK}}}}}")
    assert "not mounted by any service" not in shell.compose("up", "-d").stderr
    shell.compose("exec", "app", "touch", "/state/old")
    assert "volume undelete declared/app.image-volumes.0" in shell.compose("up", "-d", "-V").stderr
    assert shell.compose("exec", "app", "ls", "/state").stdout == ""
    assert "kept volume app.image-volumes.0" in shell.compose("down").stderr
    shell.compose("down", "-v", "--purge")
    assert shell.volumes() == []


def test_jobs_report_their_output_and_exit_code(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          job: {{image: "{IMAGE}", command: "sh -c 'echo no table; exit $CODE'", environment: {{A: a}}, {QUICK}}}
          web:
            <<: {{image: "{IMAGE}", command: "sh -c 'echo serving; exec sleep 999'", {QUICK}}}
            depends_on: {{job: {{condition: service_completed_successfully}}}}
        """,
    )
    shell.write(".env", "CODE=3\n")
    ran = shell.compose(
        "run", "--rm", "--no-interactive", "-e", "B=b", "job", "sh", "-c", "echo $A$B; echo oh >&2; exit 7", code=7
    )
    assert (ran.stdout, ran.stderr.splitlines()[-1]) == ("ab\n", "oh")
    assert shell.compose("run", "job", "tr", "a-z", "A-Z", given="typed\n").stdout == "TYPED\n"
    with (
        (shell.folder / "dump").open("wb") as dump,
        shell.start("compose", "run", "job", "printf", r"\377\000\376", stdout=dump) as process,
    ):
        errors = process.communicate(timeout=TIMEOUT_S)[1]
    assert (process.returncode, (shell.folder / "dump").read_bytes()) == (0, b"\xff\x00\xfe"), errors
    assert "no-such-program" in shell.compose("run", "--no-interactive", "job", "no-such-program", code=127).stderr

    failed = shell.compose("up", "-d", code=10).stderr
    assert "no table" in failed
    shell.write(".env", "CODE=0\n")
    with shell.start("compose", "up") as following:
        try:
            assert any("serving" in line for line in following.stdout)
            following.send_signal(signal.SIGINT)
            assert "the services keep running" in following.communicate(timeout=TIMEOUT_S)[1]
        finally:
            following.kill()
    assert list(shell.tasks().values()) == ["web"]
    assert "job has exited; starting it again" in shell.compose("up", "-d").stderr
    before = shell.compose("ps", "-aq", "job").stdout
    shell.compose("stop", "job")
    shell.compose("start", "job")
    assert shell.compose("ps", "-aq", "job").stdout not in ("", before)

    shell.write("compose.yaml", f"services: {{other: {{image: '{IMAGE}', command: 'true'}}}}")
    assert "no longer in the project: job, web" in shell.compose("up", "-d").stderr
    shell.compose("up", "-d", "--remove-orphans")
    assert shell.compose("ps", "-a", "--services").stdout == "other\n"


def test_order_holds_whenever_a_job_runs_again(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          job:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], secrets: [key], {QUICK}}}
            command: sh -c 'echo begun $J >> /data/log; sleep 2; cat /run/secrets/key | tee -a /data/log'
          web:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], {QUICK}}}
            command: sh -c 'echo web $V >> /data/log; exec sleep 999'
            depends_on: {{job: {{condition: service_completed_successfully}}}}
        volumes: {{data: }}
        secrets: {{key: {{file: key}}}}
        """,
    )

    def run(*words, job, web, key):
        shell.write(".env", f"J={job}\nV={web}\n")
        shell.write("key", f"{key}\n")
        said = shell.compose(*words).stderr
        log = shell.compose("exec", "web", "sh", "-c", "cat /data/log; rm /data/log").stdout
        assert log.splitlines() == [f"begun {job}", key, f"web {web}"]
        return said

    run("up", "-d", job=1, web=1, key="a")
    said = run("up", "-d", job=1, web=2, key="a")
    assert "job has exited; starting it again" in said
    assert "job changed" not in said
    run("up", "-d", job=1, web=3, key="b")
    run("up", "-d", job=2, web=4, key="c")
    run("restart", job=2, web=4, key="c")
    shell.compose("stop", "web")
    run("start", job=2, web=4, key="c")
    shell.compose("stop", "job")
    run("up", "-d", job=2, web=5, key="d")
    assert shell.compose("logs", "--tail", "1", "job").stdout == "job-1 | d\n"


def test_ended_or_stopped_database_is_back_before_a_changed_service(shell):
    shell.write(
        "compose.yaml",
        f"""
        services:
          db:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], tmpfs: [/run], {QUICK}}}
            command: sh -c 'sleep 2; touch /data/up /run/ready; while test -f /data/up; do sleep 0.1; done'
            healthcheck: {{test: test -f /run/ready, interval: 1s}}
          web:
            <<: {{image: "{IMAGE}", volumes: ["data:/data"], {QUICK}}}
            command: sh -c 'test -f /data/up && exec sleep 99$V'
            depends_on: {{db: {{condition: service_healthy}}}}
        volumes: {{data: }}
        """,
    )
    for version in (1, 2, 3):
        shell.write(".env", f"V={version}\n")
        shell.compose("up", "-d")
        shell.compose("exec", "web", "rm", "/data/up")
        shell.cluster.until(lambda: "db" not in shell.tasks().values(), "the database has ended")
        if version == 2:
            shell.compose("stop", "db")


def test_news_come_from_a_registry_by_pull_and_restart(shell):
    with ImageRegistry(image_layer("old")) as registry, ImageRegistry(image_layer("new")) as newer:
        shell.write("compose.yaml", f"services: {{web: {{image: '{registry.image}', command: sleep 999, {QUICK}}}}}")
        shell.compose("up", "-d")
        registry.blobs |= newer.blobs
        registry.manifest = newer.manifest
        assert f"pulled {registry.image} on agent-1, agent-2" in shell.compose("pull").stderr
        shell.compose("restart")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        tasks = shell.tasks()
        shell.compose("up", "-d", "--pull", "always")
        assert shell.tasks() == tasks
        with ImageRegistry(image_layer("newest")) as newest:
            registry.blobs |= newest.blobs
            registry.manifest = newest.manifest
        shell.compose("up", "-d", "--pull", "always")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "newest"
        shell.compose("rollback", "--yes")  # The registry no longer has that digest.
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        with ImageRegistry(bytes(1024)) as empty:
            registry.blobs |= empty.blobs
            registry.manifest = empty.manifest
        shell.compose("pull")
        assert "was rolled back" in shell.compose("restart", code=10).stderr
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "new"
        shell.write("compose.yaml", f"services: {{web: {{image: '{registry.address}/none:1'}}}}")
        assert "web: cannot pull image" in shell.compose("pull", code=7).stderr
        assert "no service was changed" in shell.compose("up", "-d", code=10).stderr


def test_adoption_pins_the_running_image_and_a_crash_keeps_it(shell):
    def read_digest():
        response = shell.cluster.call(GET_WORKLOAD, GetWorkloadRequest(namespace="adoption", name="web"))
        return response.workload.record.spec.registry_digest

    def list_containers():
        return shell.docker("ps", "--quiet", "--filter", "label=cloudless.namespace=adoption")

    with ImageRegistry(image_layer("adopted")) as registry, ImageRegistry(image_layer("later")) as newer:
        service = f"image: '{registry.image}', command: sleep 999, restart: always, {QUICK}"
        shell.write("compose.yaml", f"services: {{web: {{{service}}}}}")
        unresolved = ApplyWorkloadRequest(manifest=shell.compose("convert").stdout, images=ResolvedImages())
        shell.cluster.call(APPLY_WORKLOAD, unresolved)
        container = shell.cluster.until(list_containers, "the task runs")
        registry.blobs, registry.manifest = newer.blobs, newer.manifest
        shell.docker("pull", registry.image)
        shell.cluster.until(read_digest, "the digest is adopted")
    assert list_containers() == container
    shell.docker("kill", container)
    shell.cluster.until(lambda: list_containers() not in ("", container), "the task has restarted")
    assert shell.docker("exec", list_containers(), "cat", "/etc/mark") == "adopted"


def test_prefetch_keeps_the_old_task_until_the_new_image_is_on_its_node(shell):
    with ImageRegistry(image_layer("prefetched")) as registry:
        service = f"command: sleep 999, {QUICK}"
        shell.write("compose.yaml", f"services: {{web: {{image: '{IMAGE}', {service}}}}}")
        shell.compose("up", "-d")
        tasks = shell.tasks()
        pulled = f"services: {{web: {{image: '{registry.image}', pull_policy: always, {service}}}}}"
        shell.write("compose.yaml", pulled)
        registry.open.clear()
        with shell.start("compose", "up", "-d") as up:
            try:
                shell.cluster.until(lambda: registry.layers_asked, "the node pulls the image")
                assert shell.tasks() == tasks
                registry.forbidden["/v2/web/manifests"] = b"{}"  # The replacement cannot pull again.
            finally:
                registry.open.set()
            assert up.wait(TIMEOUT_S) == 0, up.communicate()
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "prefetched"

        registry.forbidden.clear()
        tasks, registry.login = shell.tasks(), "ann:secret"
        shell.write("compose.yaml", pulled.replace("sleep 999", "sleep 998"))
        failure = shell.compose("up", "-d", code=10).stderr
        assert "requires authentication" in failure
        registry.login = ""
        first_manifest = registry.manifest
        with ImageRegistry(image_layer("forbidden")) as newer:  # The tag resolves, but the download fails.
            registry.blobs |= newer.blobs
            registry.manifest = newer.manifest
        registry.forbidden[f"/v2/web/blobs/{next(iter(newer.blobs))}"] = b""
        shell.compose("up", "-d", code=10)
        reason = "web cannot fetch its new image"
        shell.cluster.until(lambda: reason in shell.compose("history", "-o", "json").stdout, "the release has failed")
        assert shell.tasks() == tasks
        registry.forbidden.clear()
        shell.compose("up", "-d")
        assert shell.tasks() != tasks
        shell.compose("plan")
        registry.manifest = first_manifest
        assert "a newer image of web" in shell.compose("plan", code=1).stdout
        shell.compose("restart")
        assert shell.compose("exec", "web", "cat", "/etc/mark").stdout == "prefetched"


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

    shell.compose("down", "-v")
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


def test_dependency_keeps_its_image_in_a_run_after_a_rollback(shell):
    shell.write("Dockerfile", f"FROM {IMAGE}\nCOPY version /version\n")
    shell.write(
        "compose.yaml",
        f"""
        services:
          api:
            <<: {{build: ., command: "sh -c 'grep good /version && exec sleep 999'", {QUICK}}}
            healthcheck: {{test: grep good /version, interval: 1s}}
          tool: {{image: "{IMAGE}", depends_on: [api], profiles: [tools]}}
        """,
    )
    shell.write("version", "good")
    shell.compose("up", "-d")
    shell.write("version", "bad")
    assert "rolled back" in shell.compose("up", "-d", "--build", code=10).stderr
    tasks = shell.compose("ps", "-q", "api").stdout
    shell.compose("run", "tool", "true")
    assert shell.compose("ps", "-q", "api").stdout == tasks
    shell.compose("stop")
    shell.compose("run", "tool", "true")
    assert shell.compose("exec", "api", "cat", "/version").stdout == "good"


def test_cache_starts_again_after_an_interrupted_renewal(shell):
    def list_files():
        return shell.compose("exec", "db", "find", "/named", "/anonymous", "-type", "f").stdout.split()

    shell.write(
        "compose.yaml",
        f"""
        services:
          db: {{image: "{IMAGE}", command: sleep 999, volumes: ["data:/named", "/anonymous"], {QUICK}}}
        volumes: {{data: }}
        """,
    )
    shell.compose("up", "-d")
    shell.compose("exec", "db", "touch", "/named/rows", "/anonymous/rows")
    with shell.start("compose", "up", "-d", "-V") as renewal:
        undo = next(line for line in renewal.stderr if "volume undelete" in line)
        renewal.send_signal(signal.SIGTERM)
        assert "db may still be stopped" in renewal.stderr.read()
    assert (renewal.returncode, "cache/db.anonymous" in undo) == (130, True)
    shell.compose("up", "-d")
    assert list_files() == ["/named/rows"]


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_jobs_run_before_each_release_and_on_a_schedule(shell):
    def write(step, failure_action="rollback"):
        shell.write(
            "compose.yaml",
            f"""
            services:
              web:
                {{image: {IMAGE}, command: [sleep, "1000"], volumes: ["data:/data"], {QUICK},
                 deploy: {{update_config: {{failure_action: {failure_action}}}}},
                 pre_start: [{{command: [sh, -c, "{step}"]}}]}}
              report:
                image: {IMAGE}
                command: [cat, /data/log]
                volumes: ["data:/data:ro"]
                depends_on: [web]
                x-cloudless: {{schedule: {{cron: "* * * * *"}}}}
            volumes: {{data: {{}}}}
            """,
        )

    def list_states(service):
        listed = shell.cloudless("workload", "runs", f"jobs/{service}", "-o", "json")
        return [run["state"] for run in json.loads(listed.stdout)]

    write("echo first >> /data/log")
    assert "report is scheduled" in shell.compose("up", "-d").stderr
    for failure_action in ("rollback", "pause", "pause"):
        write("echo no such table; exit 4", failure_action)
        output = shell.compose("up", "-d", code=10).stderr
        assert "no such table" in output
        assert "cloudless workload runs jobs/web" in output
    assert "pre-deploy step 1 failed" in shell.compose("ps").stderr
    shell.compose("rollback", "-y")
    write("echo second >> /data/log")
    for command in (("up", "-d"), ("up", "-d"), ("restart",), ("stop",), ("start",), ("stop",), ("up", "-d")):
        shell.compose(*command)
    assert shell.compose("exec", "-T", "web", "cat", "/data/log").stdout == "first\nsecond\n"
    assert list_states("web") == ["SUCCEEDED", "FAILED", "FAILED", "FAILED", "SUCCEEDED"]
    shell.cluster.until(lambda: "SUCCEEDED" in list_states("report"), "a scheduled run has succeeded", 120)
    shell.cluster.until(lambda: "SCHEDULED" in shell.compose("ps").stdout, "the service is between two runs")
    shell.compose("down", "-v", "-y")


@pytest.mark.slow
@pytest.mark.timeout(400)
def test_ofelia_jobs_and_workers_keep_their_version_after_a_failed_migration(shell):
    def write(version, step):
        shell.write(
            "compose.yaml",
            f"""
            services:
              web:
                {{image: {IMAGE}, command: [sh, -c, "echo {version} > /version; sleep 1000"], {QUICK},
                 deploy: {{update_config: {{failure_action: rollback}}}},
                 pre_start: [{{command: [sh, -c, "{step}"]}}],
                 labels: [ofelia.enabled=true, ofelia.job-exec.show.schedule=@yearly,
                          ofelia.job-exec.show.command=cat /version]}}
              worker:
                {{image: {IMAGE}, command: [sleep, "1000"], environment: [V={version}], depends_on: [web], {QUICK}}}
              cron:
                image: mcuadros/ofelia
                labels: [ofelia.job-run.hi.schedule=@yearly, "ofelia.job-run.hi.image={IMAGE}",
                         ofelia.job-run.hi.command=echo hi]
            """,
        )

    def run(job):
        done = shell.cloudless("workload", "run", f"ofelia/{job}", "--wait", "--wait-timeout", "60")
        assert done.returncode == 0, done.stderr
        return done.stdout

    def has_problem():
        return "pre-deploy-failed" in shell.cloudless("cluster", "status", "-o", "json").stdout

    write("v1", "exit 0")
    shell.compose("up", "-d")
    assert run("cron-hi") == "hi\n"
    for revert in (("rollback", "-y"), ("up", "-d")):
        write("v2", "exit 4")
        shell.compose("up", "-d", code=10)
        assert run("web-show") == shell.compose("exec", "-T", "worker", "sh", "-c", "echo $V").stdout == "v1\n"
        shell.cluster.until(has_problem, "the failure is reported")
        write("v1", "exit 0")
        shell.compose(*revert)
        shell.cluster.until(lambda: not has_problem(), "the problem is resolved")
