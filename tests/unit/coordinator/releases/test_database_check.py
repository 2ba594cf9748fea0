"""Which queries CheckDatabases sends to the nodes, and what it reports if they fail."""

import json
from contextlib import asynccontextmanager, nullcontext
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from cloudless.agent.api.databases import search_directory
from cloudless.coordinator.api.compose_plan import database_changes, volume_search
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.core.tasks.node_features import FEATURE_DESCRIPTIONS
from cloudless.errors import InvalidSpec
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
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
from tests.waiting import NEVER_S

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


async def check(shop, claim="data", **fields):
    request = CheckDatabasesRequest(manifest=json.dumps(service("db", volumes=mount(claim))), **fields)
    response = await database_changes.DatabaseCheckHandler(shop.parts).CheckDatabases(request, context())
    shop.warnings = list(response.warnings)
    return [risk.kind for risk in response.risks]


@virtually
async def test_a_moved_tag_is_checked_only_if_it_is_pulled(tmp_path, monkeypatch):
    async with run_database(tmp_path, monkeypatch) as shop:
        assert await check(shop, pull="always") == ["database-version"]
        assert shop.warnings == []
        assert await check(shop) == []
        assert (shop.search.call_count, shop.images.registry_queries) == (1, [TAG])
        with pytest.raises(InvalidSpec, match="pull"):
            await check(shop, pull="sometimes")


@virtually
async def test_a_removed_service_is_compared_with_its_last_release(tmp_path, monkeypatch):
    async with run_database(tmp_path, monkeypatch) as shop:
        await shop.remove("db")
        assert await check(shop) == []
        assert await check(shop, "renamed") == ["empty-volume"]
        assert await check(shop, local_images={TAG: {"pg_major": "17", "pg_data": "/data"}}) == ["database-version"]
        assert await check(shop, unbuilt_images=[TAG], pull="always") == []


@virtually
async def test_an_unreachable_registry_or_node_causes_no_risk(tmp_path, monkeypatch):
    async def hang(*_, **__):
        await CLOCK.sleep(NEVER_S)

    async with run_database(tmp_path, monkeypatch) as shop:
        shop.images.registry.clear()
        assert await check(shop, pull="always") == []
        assert "cannot compare the image of service db" in shop.warnings[0]
        shop.search.side_effect = shop.images.find_layout.side_effect = hang
        assert await check(shop, "renamed") == []
        assert shop.warnings == [
            "cannot check whether service db can still use its data, because the query of its node failed"
        ]


@virtually
async def test_an_overloaded_node_is_still_checked(tmp_path, monkeypatch):
    async def search_slowly(request):
        await CLOCK.sleep(8)
        return search_directory(tmp_path / "volume", with_sqlite=False)

    async with run_database(tmp_path, monkeypatch) as shop:
        await shop.remove("db")
        shop.search.side_effect = search_slowly
        assert await check(shop, pull="always") == ["database-version"]


@virtually
async def test_a_viewer_causes_no_registry_query(tmp_path, monkeypatch):
    async with run_database(tmp_path, monkeypatch) as shop:
        monkeypatch.setattr(database_changes, "is_viewer", lambda: True)
        assert await check(shop, "renamed", pull="always") == ["empty-volume"]
        assert shop.images.registry_queries == []
        assert not any(call.kwargs["may_pull"] for call in shop.images.find_layout.call_args_list)


@virtually
async def test_a_readable_image_without_a_version_keeps_the_warning(tmp_path, monkeypatch):
    monkeypatch.setitem(LAYOUTS, NEW, ImageLayout(pg_data="/data"))
    async with run_database(tmp_path, monkeypatch) as shop:
        assert await check(shop, pull="always") == []
        assert "cannot compare the image of service db" in shop.warnings[0]


@virtually
async def test_a_moved_tag_of_mysql_is_checked(tmp_path, monkeypatch):
    for digest, series in ((OLD, "8.0"), (NEW, "9.7")):
        monkeypatch.setitem(LAYOUTS, digest, ImageLayout(engine="MySQL", engine_series=series))
    monkeypatch.setattr(database_changes.service_history, "is_running", lambda view, record: True)
    async with run_database(tmp_path, monkeypatch) as shop:
        (tmp_path / "volume/PG_VERSION").rename(tmp_path / "volume/ibdata1")
        assert (await check(shop, pull="always"), shop.warnings) == (["database-version"], [])
