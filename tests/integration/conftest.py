"""The `cluster` fixture, and the logs of the cluster in the report of a failed test."""

from __future__ import annotations

import os
import shutil
from collections.abc import Generator, Iterator
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest

from cloudless.core.text.folder_names import is_folder_name
from tests.docker_engine import DockerDaemon
from tests.integration.cluster import LocalCluster
from tests.integration.cluster_pool import ClusterPool
from tests.integration.cluster_spec import find_shared_spec, get_spec
from tests.integration.compose_shell import Shell, open_shell

POOL = pytest.StashKey[ClusterPool]()


@pytest.fixture(scope="session")
def cluster_pool(tmp_path_factory: pytest.TempPathFactory, pytestconfig: pytest.Config) -> Iterator[ClusterPool]:
    with closing(ClusterPool(partial(tmp_path_factory.mktemp, "cluster"))) as pool:
        pytestconfig.stash[POOL] = pool
        yield pool


@pytest.fixture
def cluster(cluster_pool: ClusterPool, request: pytest.FixtureRequest) -> Iterator[LocalCluster]:
    """A ready cluster with the spec that `with_cluster` has selected, or with the standard spec."""
    spec = get_spec(request.node)
    docker_daemon = request.getfixturevalue("docker_daemon") if spec.docker else None
    if spec.proxy:
        request.getfixturevalue("caddy_binary")  # This skips the test if Caddy is missing.
    yield cluster_pool.acquire(spec, docker_daemon)
    cluster_pool.release()


@pytest.fixture
def shell(
    cluster: LocalCluster, docker_daemon: DockerDaemon, tmp_path: Path, request: pytest.FixtureRequest
) -> Iterator[Shell]:
    """A shell in an empty Compose project, which is named after the first word of the test."""
    project = request.node.name.split("_")[1]
    shell = open_shell(cluster, docker_daemon, tmp_path / project)
    yield shell
    shell.compose("-p", project, "down", "-v", "--yes")
    # `down` keeps mounted folders. With them, the next project in a shared cluster looks like a rename of this one.
    if folders := [name for name in shell.volumes(project) if is_folder_name(name)]:
        shell.cloudless("volume", "delete", "-n", project, "--yes", *folders)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_teardown(item: pytest.Item, nextitem: pytest.Item | None) -> Generator[None, None, None]:
    """Stop the shared cluster unless the next test uses it. The current test may have been skipped."""
    directories = getattr(item, "funcargs", {}).get("tmp_path_factory")
    shared_spec = find_shared_spec(item)
    keeps_cluster = shared_spec is not None and shared_spec == find_shared_spec(nextitem)
    try:
        yield
    finally:
        if not keeps_cluster and POOL in item.config.stash:
            item.config.stash[POOL].close()
    file_has_ended = nextitem is None or nextitem.path != item.path
    if file_has_ended and not keeps_cluster and directories is not None:
        _delete_etcd_logs(directories.getbasetemp())


def _delete_etcd_logs(root: Path) -> None:
    """Delete the preallocated write-ahead logs of stopped clusters. pytest would keep them until the run ends."""
    for directory, _, _ in os.walk(root):
        if directory.endswith("/member/wal"):
            shutil.rmtree(directory, ignore_errors=True)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any, Any]:
    report = yield
    if report.failed:
        if POOL in item.config.stash:
            item.config.stash[POOL].keep_files()
        values = {id(value): value for value in getattr(item, "funcargs", {}).values()}  # one by several names
        for value in values.values():
            if isinstance(value, LocalCluster):
                report.sections += [(f"end of {name}'s log", tail) for name, tail in value.tails()]
    return report
