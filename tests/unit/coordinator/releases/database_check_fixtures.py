"""The setup that `test_database_check` shares with other test modules."""

from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

from cloudless.agent.api.databases import search_directory
from cloudless.coordinator.api.compose_plan import volume_search
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS
from tests.unit.coordinator.releases.registry_images_fixtures import (
    NEW,
    OLD,
    TAG,
    run_cluster,
    service,
    set_features,
    up,
)
from tests.unit.coordinator.releases.shop import mount

LAYOUTS = {OLD: ImageLayout("16", "/data"), NEW: ImageLayout("17", "/data")}


@asynccontextmanager
async def run_database(directory, monkeypatch):
    """Deploy PostgreSQL 16, and move its tag to version 17."""
    (volume := directory / "volume").mkdir()
    (volume / "PG_VERSION").write_text("16\n")
    async with run_cluster(directory) as shop:
        shop.search = AsyncMock(side_effect=lambda request: search_directory(volume, with_sqlite=request.with_sqlite))
        agent = SimpleNamespace(FindDatabases=shop.search)
        monkeypatch.setattr(volume_search, "connect_to_node_agent", lambda *_, **__: nullcontext())
        monkeypatch.setattr(volume_search, "AgentVolumeServiceStub", lambda channel: agent)
        shop.parts.dialer = None
        await set_features(shop, sorted(FEATURE_DESCRIPTIONS))
        shop.images.find_layout = AsyncMock(side_effect=lambda *args, may_pull: LAYOUTS.get(args[-1].registry_digest))
        await up(shop, service("db", volumes=mount("data")))
        shop.images.registry[TAG] = NEW
        shop.images.registry_queries.clear()
        yield shop
