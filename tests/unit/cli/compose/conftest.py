"""A project's folder, a machine without Docker, and a coordinator that has nothing."""

import pytest

from cloudless.cli.client import methods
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
        method = getattr(methods, f"LIST_{name}")
        made.answer(method, method.response())
    for method in (methods.APPLY_WORKLOAD, methods.DELETE_VOLUME, methods.SET_CONFIG):
        made.answer(method, method.response())
    yield made
    made.stop()
