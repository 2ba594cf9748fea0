"""Which queries CheckDatabases sends to the nodes, and what it reports if they fail."""

import json

import pytest

from cloudless.agent.api.databases import search_directory
from cloudless.coordinator.api.compose_plan import database_changes
from cloudless.core.artifacts.image_layout import ImageLayout
from cloudless.errors import InvalidSpec
from cloudless.rpc.v1.database_check_pb2 import CheckDatabasesRequest
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.database_check_fixtures import LAYOUTS, run_database
from tests.unit.coordinator.releases.registry_images_fixtures import (
    NEW,
    OLD,
    TAG,
    service,
)
from tests.unit.coordinator.releases.shop import mount
from tests.waiting import NEVER_S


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
