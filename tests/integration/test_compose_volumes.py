"""Deploy Compose projects with volumes and writable folders."""

import re
import signal
import subprocess

import pytest

from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER, QUICK

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]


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
    assert "app would be changed" in shell.compose("plan", code=1).stdout
    output = shell.compose("up", "-d").stderr
    assert re.search(
        r"keeps its own version of these files instead of the version in the pushed folder \S+: f\b", output
    )
    assert shell.compose("exec", "app", "cat", "/data/f").stdout == "theirs\n"
    repeated = shell.compose("up", "-d").stderr
    assert "volume ./data keeps its own" in repeated
    assert "Your edits were not applied" in repeated
    assert "✓ push" not in repeated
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
    shell.compose("up", "-d", "--accept=deleted-files")
    assert shell.compose("exec", "app", "cat", "/data/app.conf").stdout == "edited\n"


def test_uploads_that_another_checkout_lacks_are_deleted_only_after_a_confirmation(shell):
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
    for message in (shell.compose("plan", code=1).stderr, shell.compose("up", "-d", "--yes", code=5).stderr):
        assert "will be deleted from its volume" in message
        assert re.findall(r"(?m)^ +(\S+)$", message) == ["photo.png"]
        assert "add --accept deleted-files" in message
    assert "photo.png" in shell.compose("exec", "app", "ls", "/data").stdout
    shell.compose("up", "-d", "--accept=deleted-files")
    assert shell.compose("exec", "app", "ls", "/data").stdout.split() == ["db.sqlite3", "settings.json"]


def test_tracked_files_and_rebuilt_assets_are_deleted_without_a_question(shell):
    def commit():
        identity = ("-c", "user.name=test", "-c", "user.email=test@example.com")
        for words in (("init", "-q"), ("add", "--all"), ("commit", "-qm", "change")):
            subprocess.run(["git", *identity, *words], cwd=shell.folder, check=True)

    shell.write(".gitignore", "*.js")
    shell.write("site/old.php", "old")
    shell.write("site/app.1.js", "1")
    shell.write(
        "compose.yaml",
        f"services: {{app: {{image: '{IMAGE}', command: sleep 999, volumes: ['./site:/site'], {QUICK}}}}}",
    )
    commit()
    shell.compose("up", "-d")
    (shell.folder / "site/old.php").unlink()
    (shell.folder / "site/app.1.js").rename(shell.folder / "site/app.2.js")
    commit()
    shell.compose("up", "-d")
    assert shell.compose("exec", "app", "ls", "/site").stdout.split() == ["app.2.js"]


def test_volumes_follow_their_name_and_anonymous_volumes_are_renewed(shell):
    def deploy(key, name, *options):
        service = f"{{image: '{IMAGE}', command: sleep 999, volumes: ['{key}:/data', /cache], {QUICK}}}"
        shell.write("compose.yaml", f"services: {{db: {service}}}\nvolumes: {{{key}: {{name: {name}}}}}")
        shell.compose("up", "-d", *options)
        return shell.compose("exec", "db", "find", "/data", "/cache", "-type", "f").stdout.split()

    deploy("db", "app_prod")
    shell.compose("exec", "db", "touch", "/data/rows", "/cache/page")
    assert deploy("db", "app_test", "--accept=empty-volume") == ["/cache/page"]
    assert deploy("pgdata", "app_prod", "--accept=empty-volume") == ["/data/rows", "/cache/page"]
    assert deploy("pgdata", "app_prod", "-V", "--yes") == ["/data/rows"]
    tasks = shell.tasks()
    shell.compose("plan")
    shell.compose("up", "-d")
    assert shell.tasks() == tasks
    shell.compose("down", "-v", "--yes")
    assert shell.volumes() == ["app-test"]


def test_declared_paths_are_renewed_and_deleted_like_anonymous_volumes(shell):
    shell.write("app/Dockerfile", f"FROM {IMAGE}\nVOLUME /state\n")
    shell.write("compose.yaml", f"services: {{app: {{build: app, command: sleep 999, {QUICK}}}}}")
    assert "not mounted by any service" not in shell.compose("up", "-d").stderr
    shell.compose("exec", "app", "touch", "/state/old")
    assert "volume undelete declared/app.image-volumes.0" in shell.compose("up", "-d", "-V", "--yes").stderr
    assert shell.compose("exec", "app", "ls", "/state").stdout == ""
    assert "kept volume app.image-volumes.0" in shell.compose("down").stderr
    shell.compose("down", "-v", "--purge", "--yes")
    assert shell.volumes() == []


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
    with shell.start("compose", "up", "-d", "-V", "--yes") as renewal:
        undo = next(line for line in renewal.stderr if "volume undelete" in line)
        renewal.send_signal(signal.SIGTERM)
        assert "db may still be stopped" in renewal.stderr.read()
    assert (renewal.returncode, "cache/db.anonymous" in undo) == (130, True)
    shell.compose("up", "-d")
    assert list_files() == ["/named/rows"]
