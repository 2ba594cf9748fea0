"""Deployments and removals with pushed content, a second coordinator, and a full store."""

import copy

import pytest

from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.core import keys
from cloudless.core.artifacts.names import normalize_image
from cloudless.core.artifacts.pinned_versions import list_pins
from cloudless.core.model import ArtifactKind
from cloudless.core.plan import Change
from cloudless.errors import Conflict, NoSpace
from tests.harness.virtual_time import running
from tests.unit.coordinator.compose_deploy.compose_deploy_fixtures import ENV, SHOP
from tests.unit.coordinator.compose_deploy.conftest import Shop
from tests.unit.coordinator.identity.serving import Service
from tests.unit.coordinator.leading import CLOCK
from tests.waiting import DEADLINE_S


@pytest.mark.parametrize(
    ("setting", "kind", "name"),
    [
        ("build: .", ArtifactKind.IMAGE, normalize_image("app:1")),
        ("volumes: ['./site:/site:ro']", ArtifactKind.FOLDER, "dir-site-3ab360"),
    ],
)
async def test_pushed_content_is_reused_unless_it_changes_after_the_plan(shop, setting, kind, name):
    text = f"services: {{web: {{image: 'app:1', {setting}}}}}"
    await shop.push(kind, name, "v1")
    planned = await shop.plan(text)
    assert not planned.plan.problems
    await shop.push(kind, name, "v2")
    with pytest.raises(Conflict, match="changed since the plan"):
        await shop.send(text, plan_token=planned.plan_token)
    await shop.deploy(text)
    assert [pin.digest for pin in list_pins(shop["web"].spec)] == ["v2"]


async def test_another_coordinator_accepts_the_plan_and_the_retry(shop, tmp_path):
    cluster = copy.copy(shop.service.cluster)
    cluster.replica = Replica(cluster.store, CLOCK)
    other = Shop(Service(cluster, tmp_path / "coordinator", own_id="c2"))
    async with running(cluster.replica.run(), other.service.issuer.run()):
        await shop.deploy(SHOP, ENV)
        env = "KEY=[redacted]\nTAG=2"
        fields = {"plan_token": (await shop.plan(SHOP, env)).plan_token, "options": {"request_id": "once"}}
        assert [(await coordinator.send(SHOP, env, **fields)).release for coordinator in (other, shop)] == [2, 2]


async def test_a_full_store_rejects_a_deployment_but_not_a_removal(shop):
    await shop.deploy(SHOP, ENV)
    await shop.add_volume("data")
    cluster, revision = shop.service.cluster, shop.view.revision
    cluster.memory.full = True
    with pytest.raises(NoSpace):
        await shop.deploy("services: {other: {image: x}}", remove_orphans=True, confirmed=True)
    assert shop.view.revision == revision
    assert [list((await shop.remove(plan_revision=revision)).workloads) for _ in range(2)] == [["db"], []]
    await cluster.committer.commit(Change(deletes=(keys.volume("shop", "data"),)), timeout_s=DEADLINE_S)
    await shop.remove(plan_revision=revision, delete_source=True)
    assert (await shop.read_source()).version == 0
