"""The fixture of a published console that has one admin."""

import pytest

from tests.unit.coordinator.identity.serving import serving
from tests.unit.coordinator.identity.sign_in.published_api import Site


@pytest.fixture
async def site(tmp_path):
    async with serving(tmp_path) as service:
        site = Site(service)
        await site.start()
        yield site
