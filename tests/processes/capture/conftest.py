"""Fixtures for a node that runs processes or containers."""

import pytest

from tests.processes.capture.node import running_node


@pytest.fixture(params=["process", pytest.param("docker", marks=pytest.mark.docker)])
def daemon(request):
    return request.getfixturevalue("docker_daemon") if request.param == "docker" else None


@pytest.fixture
async def node(tmp_path, daemon):
    async with running_node(tmp_path / "agent", daemon) as node:
        yield node
