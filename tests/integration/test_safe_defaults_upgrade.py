"""What release 0.14 has deployed keeps running after the upgrade, and gets the safe defaults when it changes."""

import json
import re
from dataclasses import replace

import pytest

from tests.docker_engine import IMAGE, find_lack
from tests.integration.earlier_release import unpack_shared
from tests.integration.upgrade_steps import run, start_old_cluster, upgrade

pytestmark = [
    pytest.mark.integration,
    pytest.mark.docker,
    pytest.mark.skipif(bool(find_lack()), reason=find_lack() or "runs here"),
]
COMPOSE_FILE = """
    services:
      app:
        build: app
        image: state:1
        command: sleep SECONDS
        init: true
        stop_grace_period: 1s
        deploy: {mode: global}
        x-cloudless: {rollout: {minReady: 1s}}
      uploads: {image: "state:1", volumes: ["nas:/uploads"], deploy: {replicas: 0}}
      report:
        image: state:1
        environment: {TZ: Asia/Tokyo}
        x-cloudless: {schedule: {cron: "0 9 29 2 *"}}
    volumes:
      nas: {driver_opts: {type: nfs, device: ":/uploads", o: addr=127.0.0.1}}
"""
MANIFEST = """
    apiVersion: cloudless/v1
    kind: Workload
    metadata: {name: plain, namespace: state}
    spec: {image: "state:1", command: [sleep, "SECONDS"], rollout: {minReady: 1s}}
"""


@pytest.fixture(scope="module")
def old_release(tmp_path_factory):
    return unpack_shared(tmp_path_factory, "0.14.0")


@pytest.fixture
def cluster(tmp_path_factory, docker_daemon, old_release):
    with start_old_cluster(tmp_path_factory, docker_daemon, old_release) as cluster:
        yield cluster


def test_state_of_global_services_and_manifests_survives_the_upgrade_and_updates(shell, cluster, old_release):
    def deploy(user, seconds):
        shell.write("compose.yaml", COMPOSE_FILE.replace("SECONDS", seconds))
        run(user, "compose", "up", "-d")
        shell.write("plain.yaml", MANIFEST.replace("SECONDS", seconds))
        run(user, "workload", "apply", "plain.yaml", "--wait")

    def list_running_tasks():
        tasks = json.loads(run(shell, "task", "list", "-n", "state", "-o", "json"))
        return {task["desired"]["id"] for task in tasks if task["state"] == "RUNNING"}

    def read_files():
        return [run(shell, "workload", "exec", f"state/{name}", "--", "cat", "/state/name") for name in names]

    names = ("app", "plain")
    shell.write("app/Dockerfile", f"FROM {IMAGE}\nVOLUME /state\n")
    old_client = replace(shell, environment=shell.environment | {"PYTHONPATH": str(old_release)})
    deploy(old_client, "997")
    for name in names:
        run(old_client, "workload", "exec", f"state/{name}", "--", "sh", "-c", f"echo {name} > /state/name")
    tasks = list_running_tasks()

    upgrade(cluster, shell)
    expected = {f"{name}.image-volumes.0" for name in names}
    cluster.until(lambda: expected <= set(shell.volumes()), "the leader has recorded the image volumes")
    assert list_running_tasks() == tasks
    plan = shell.compose("plan", code=1)
    assert [line.split()[0] for line in plan.stdout.splitlines() if "would be" in line] == ["report"]
    assert "moves from UTC to Asia/Tokyo" in plan.stderr
    output = shell.compose("up", "-d").stderr
    assert re.search(r"report is scheduled; the next run is at \d+-02-29 09:00 Asia/Tokyo", output)
    assert list_running_tasks() == tasks

    for seconds in ("998", "999"):
        deploy(shell, seconds)
        assert list_running_tasks().isdisjoint(tasks)
        assert read_files() == ["app\n", "plain\n"]
        tasks = list_running_tasks()
    run(shell, "workload", "delete", "state/plain", "--yes")
