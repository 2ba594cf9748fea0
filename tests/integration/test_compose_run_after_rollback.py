"""`compose run` uses the restored images, for every source of an image and every kind of rollback."""

import json
from contextlib import closing

import pytest

from tests.distribution_registry import DistributionRegistry
from tests.docker_engine import IMAGE
from tests.integration.cluster_spec import with_cluster
from tests.integration.compose_shell import COMPOSE_CLUSTER

pytestmark = [pytest.mark.integration, pytest.mark.docker, with_cluster(COMPOSE_CLUSTER)]

SERVICE = {
    "command": "sh -c 'grep -v broken /etc/mark && exec sleep 999'",
    "healthcheck": {"test": "grep -v broken /etc/mark", "interval": "1s"},
    "restart": "no",
    "init": True,
    "stop_grace_period": "1s",
    "x-cloudless": {"rollout": {"minReady": "1s"}},
}
EVERYDAY_CASES = {("rebuilt", "manual"), ("always-pulled", "automatic"), ("built", "per-service")}
CASES = [
    pytest.param(source, rollback, marks=() if (source, rollback) in EVERYDAY_CASES else pytest.mark.slow)
    for source in ("built", "rebuilt", "local", "pulled", "always-pulled", "retagged")
    for rollback in ("manual", "automatic", "per-service")
]


@pytest.fixture
def registry(tmp_path):
    with closing(DistributionRegistry(tmp_path)) as started:
        yield started


def publish(shell, registry, source, mark):
    """Create an image that contains `mark`, and return the Compose keys that select it."""
    shell.write("Dockerfile", f"FROM {IMAGE}\nCOPY mark /etc/mark\n")
    shell.write("mark", mark)
    if source == "local":
        shell.docker("build", "-t", "rollback-api", str(shell.folder))
        return {"image": "rollback-api"}
    if source in ("built", "rebuilt"):
        return {"build": "."} | ({"pull_policy": "build"} if source == "rebuilt" else {})
    name = f"api:{mark if source == 'retagged' else 1}"
    registry.push(name, mark)
    return {"image": f"{registry.address}/{name}", "pull_policy": "always" if source == "always-pulled" else "missing"}


def write_project(shell, api):
    services = {"api": SERVICE | api, "tool": {"image": IMAGE, "depends_on": ["api"], "profiles": ["tools"]}}
    shell.write("compose.yaml", json.dumps({"services": services}))


@pytest.mark.parametrize(("source", "rollback"), CASES)
def test_run_keeps_the_restored_image(shell, registry, source, rollback):
    def deploy(mark):
        write_project(shell, publish(shell, registry, source, mark))
        option = "--pull=always" if source == "pulled" else "--build"
        shell.compose("up", "-d", option, code=10 if mark == "broken" else 0)

    def is_restored():
        return shell.cloudless("exec", "api", "cat", "/etc/mark").stdout == "good"

    failed = "broken" if rollback == "automatic" else "wrong"
    deploy("good")
    deploy(failed)
    if rollback == "manual":
        shell.compose("rollback", "--yes")
    elif rollback == "per-service":
        assert shell.cloudless("workload", "rollout", "undo", "run/api").returncode == 0
    shell.cluster.until(is_restored, "the earlier image runs")

    assert "api was rolled back, and keeps its version" in shell.compose("run", "tool", "true").stderr
    container = shell.compose("exec", "api", "cat", "/etc/mark", "/etc/hostname").stdout
    assert container.startswith("good")
    one_off = shell.compose("run", "api", "cat", "/etc/mark")
    assert one_off.stdout.split()[-1] == (failed if source == "retagged" else "good")
    assert ("was rolled back to image" in one_off.stderr) == (source == "retagged")
    assert shell.compose("exec", "api", "cat", "/etc/mark", "/etc/hostname").stdout == container
    shell.compose("restart", "api")
    shell.compose("run", "tool", "true")
    assert shell.compose("exec", "api", "cat", "/etc/mark").stdout == "good"

    if source != "retagged":
        publish(shell, registry, source, "fixed")
        if source.endswith("pulled"):
            shell.compose("pull", "api")
        assert shell.compose("run", "--build", "api", "cat", "/etc/mark").stdout.split()[-1] == "fixed"


def test_settings_of_a_dependency_stay_rolled_back(shell, registry):
    for value in ("good", "wrong"):
        write_project(shell, publish(shell, registry, "built", "good") | {"environment": {"MODE": value}})
        shell.compose("up", "-d")
    shell.compose("rollback", "--yes")
    shell.compose("run", "tool", "true")
    assert shell.compose("exec", "api", "sh", "-c", "echo $MODE").stdout == "good\n"
