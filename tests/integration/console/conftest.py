"""Fixtures for browser tests on a small cluster with TLS and Docker."""

from contextlib import closing

import pytest

from cloudless.adapters.http.console_assets import Assets
from tests.integration.console.published import PublishedTeam
from tests.integration.console.team import Team
from tests.integration.console_page import chromium


@pytest.fixture(scope="module")
def browser():
    with chromium() as browser:
        yield browser


@pytest.fixture
def team(cluster, docker_daemon, browser):
    """Select `CONSOLE_CLUSTER` or `SHARED_CONSOLE_CLUSTER` with `with_cluster`."""
    with closing(Team(cluster, docker_daemon, browser)) as team:
        yield team


@pytest.fixture
def published(cluster, docker_daemon, browser):
    """Select `PUBLISHED_CLUSTER` with `with_cluster`."""
    with closing(PublishedTeam(cluster, docker_daemon, browser)) as team:
        yield team


@pytest.fixture
def terminal_bundle():
    if "vendor/xterm.js" not in Assets().names:
        pytest.skip("xterm.js is not bundled; install npm and run scripts/setup")
