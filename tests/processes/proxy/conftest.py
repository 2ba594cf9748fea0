"""A node of its own for each test of the proxy."""

import pytest

from tests.processes.proxy.rig import Node


@pytest.fixture(scope="module")
def chosen_caddy(caddy_binary):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("CLOUDLESS_CADDY_BIN", str(caddy_binary))
        yield


@pytest.fixture
async def node(tmp_path, chosen_caddy):
    async with Node(tmp_path) as started:
        yield started
