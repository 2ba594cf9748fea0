"""A project's folder, a machine without Docker, and a coordinator that has nothing."""

import pytest

from cloudless.cli.options import confirmation
from cloudless.client.compose import project_apply
from cloudless.client.transport import rpc_catalog
from cloudless.errors import NotFound
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import LEVEL, Cluster, accept_manifests, has_written
from tests.unit.cli.scripted_coordinator import FakeCoordinator


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    (tmp_path / "shop").mkdir()
    (tmp_path / "bin").mkdir()
    monkeypatch.chdir(tmp_path / "shop")
    monkeypatch.setenv("PATH", str(tmp_path / "bin"))
    monkeypatch.setenv("DOCKER_HOST", f"unix://{tmp_path}/none.sock")
    return tmp_path / "shop"


@pytest.fixture
def coordinator():
    made = FakeCoordinator()
    for name in ("WORKLOADS", "NODES", "ARTIFACTS", "SECRETS", "CONFIGS", "VOLUMES", "TASKS"):
        method = getattr(rpc_catalog, f"LIST_{name}")
        made.answer(method, method.response())
    for method in (rpc_catalog.DELETE_VOLUME, rpc_catalog.SET_CONFIG):
        made.answer(method, method.response())
    made.answer(rpc_catalog.GET_CONFIG, NotFound("no such config"))
    made.answer(rpc_catalog.APPLY_WORKLOAD, accept_manifests)
    made.answer(rpc_catalog.GET_STATUS, rpc_catalog.GET_STATUS.response(feature_level=LEVEL))
    for name in (
        "RESOLVE_IMAGES",
        "LIST_RELEASES",
        "DELETE_RELEASES",
        "CHECK_DATABASES",
        "SEARCH_VOLUMES",
        "GET_WORKLOAD",
    ):
        method = getattr(rpc_catalog, name)
        made.answer(method, method.response())
    yield made
    made.stop()


@pytest.fixture
def cluster(coordinator, monkeypatch):
    """A coordinator that remembers what is deployed. `up` does not wait for tasks."""
    monkeypatch.setattr(project_apply, "run_services", lambda *_: None)
    return Cluster(coordinator)


@pytest.fixture
def compose(coordinator):
    """Run a `compose` command and check its exit code. A rejected command must not have written anything."""

    def run_command(*words, code=0, stdin=None):
        coordinator.requests.clear()
        done = run(coordinator, "compose", *words, stdin=stdin)
        assert done.exit_code == code, (done.output, done.exception)
        assert code == 0 or not has_written(coordinator)
        return done

    return run_command


@pytest.fixture
def terminal(monkeypatch):
    monkeypatch.setattr(confirmation, "is_interactive", lambda: True)
