"""A route's error page belongs to the release, and reaches the proxies without restarting a task."""

from dataclasses import replace

import pytest

from cloudless.coordinator.agents.proxy_secrets import ProxySecretsBuilder
from cloudless.core.artifacts.kept_releases import RELEASES_MAX
from cloudless.core.compose.page_sources import annotate_page_sources
from cloudless.core.compose.releases.services import diff_services
from cloudless.core.keys import Kind
from cloudless.core.network.error_pages import derive_config_name
from cloudless.core.secrets import list_secrets
from cloudless.errors import Conflict, InvalidSpec
from cloudless.rpc.v1 import release_pb2, secret_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.releases.shop import build_manifest, run_shop


def build_web(**options):
    return build_manifest("web", ports=[{"name": "http", "containerPort": 80}], ingress=[{"host": "a.test", **options}])


async def store(shop, content, name=""):
    request = secret_pb2.SetConfigRequest(namespace="shop", name=name or derive_config_name(content), value=content)
    await shop.configs.SetConfig(request, context())
    return request.name


async def delete(shop, name):
    await shop.configs.DeleteConfig(secret_pb2.DeleteConfigRequest(namespace="shop", name=name), context())


async def list_served_pages(shop):
    return list((await ProxySecretsBuilder(None).build(shop.view)).error_pages.values())


@virtually
async def test_a_rollback_restores_the_page_and_no_change_restarts_a_task(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_web())
        await shop.up(build_web(errorPage=await store(shop, b"<p>first</p>")))
        await shop.up(build_web(errorPage=await store(shop, b"<p>second</p>"), holdTimeout="5s"))
        assert await list_served_pages(shop) == ["<p>second</p>"]
        await shop.roll_back()
        assert await list_served_pages(shop) == ["<p>first</p>"]
        assert shop.get_record("web").spec.service.routes[0].hold_timeout_s is None
        assert shop.started == ["web"]


@virtually
async def test_a_page_is_deleted_with_its_last_release(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_web(errorPage=await store(shop, b"<p>named</p>", "named")))
        numbers = [0, 1, 2, 1, *range(3, RELEASES_MAX)]  # The releases with the first two numbers expire.
        for number in [*numbers, 2]:
            await shop.up(build_web(errorPage=await store(shop, b"<p>%d</p>" % number)), wait_s=5)
        kept = {stored.newest.sealed for stored in list_secrets(shop.view, "shop", Kind.CONFIG)}
        assert kept == {b"<p>named</p>", *(b"<p>%d</p>" % number for number in range(1, RELEASES_MAX))}
        await shop.remove("web")
        await shop.releases.DeleteReleases(release_pb2.DeleteReleasesRequest(namespace="shop"), context())
        assert [stored.record.name for stored in list_secrets(shop.view, "shop", Kind.CONFIG)] == ["named"]


@virtually
async def test_only_a_dry_run_accepts_a_page_before_its_upload(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_web())
        manifest = build_web(errorPage=derive_config_name(b"<p>new</p>"))
        (result,) = (await shop.apply(manifest, dry_run=True)).results
        assert (result.changed_fields, result.starts_rollout) == (["ingress"], False)
        with pytest.raises(InvalidSpec, match=r"config error-page-.* does not exist"):
            await shop.apply(manifest)


@virtually
async def test_a_named_config_stays_a_valid_page_while_a_route_uses_it(tmp_path):
    async with run_shop(tmp_path) as shop:
        with pytest.raises(InvalidSpec, match="config page does not exist"):
            await shop.up(build_web(errorPage="page"))
        await store(shop, b"KEY=value", "page")
        with pytest.raises(InvalidSpec, match=r"ingress\[0\].errorPage: config page is not an HTML page"):
            await shop.up(build_web(errorPage="page"))
        await store(shop, b"<p>first</p>", "page")
        await shop.up(build_web(errorPage="page"))
        with pytest.raises(InvalidSpec, match="is not UTF-8 text"):
            await store(shop, b"<p>\xff</p>", "page")
        with pytest.raises(Conflict, match="in use by workload web"):
            await delete(shop, "page")
        await store(shop, b"<p>second</p>", "page")
        assert await list_served_pages(shop) == ["<p>second</p>"]
        await shop.up(build_web())
        assert shop.started == ["web"]
        await delete(shop, "page")
        with pytest.raises(Conflict, match="config page has been deleted"):
            await shop.roll_back()


@virtually
async def test_the_source_of_a_page_is_listed_as_a_change_of_the_routes(tmp_path):
    async with run_shop(tmp_path) as shop:
        await shop.up(build_web())
        before = shop.get_record("web")
        name = await store(shop, b"<p>first</p>")
        await shop.up(build_web(errorPage=name))
        plain = shop.get_record("web")
        annotated = replace(plain, annotations={**plain.annotations, **annotate_page_sources({name: "./error.html"})})
        assert diff_services(before, annotated) == diff_services(plain, annotated) == ("ingress",)
