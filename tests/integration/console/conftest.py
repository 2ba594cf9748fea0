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
def team(tmp_path_factory, binary, docker_daemon, browser):
    with closing(Team(tmp_path_factory.mktemp("team"), binary, docker_daemon, browser)) as team:
        team.start()
        yield team


@pytest.fixture
def published(tmp_path_factory, binary, docker_daemon, browser, caddy_binary):
    root = tmp_path_factory.mktemp("published")
    with closing(PublishedTeam(root, binary, docker_daemon, browser, caddy_binary)) as team:
        team.start()
        yield team


@pytest.fixture
def terminal_bundle():
    if "vendor/xterm.js" not in Assets().names:
        pytest.skip("xterm.js is not bundled; install npm and run scripts/setup")
