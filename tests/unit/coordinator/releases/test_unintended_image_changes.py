"""Commands that are not meant to update a service keep its digest, and pulls are not lost."""

from cloudless.core import keys
from cloudless.core.compose.plan.manifests import as_stopped
from cloudless.core.model import VolumeRecord
from cloudless.core.registry_images.rollbacks import describe_unrestored_images
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.agent_pb2 import FindImageResponse
from tests.harness.builders import build_node
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.registry_images_fixtures import (
    NEW,
    NEWEST,
    OLD,
    TAG,
    list_running,
    pinning,
    resolve,
    restart,
    run_cluster,
    run_unpinned,
    service,
    up,
)
from tests.unit.coordinator.releases.shop import SETTLE_S, build_manifest, mount, run_shop

SAFE = {"autoRollback": True, "rollbackRelease": True}


@virtually
async def test_a_removed_service_returns_with_its_own_digest(tmp_path):
    async with run_unpinned(tmp_path) as shop:
        await shop.up(service("backup"), service("db"))
        shop.images.local = {
            task.id: NEW if task.desired.workload == "db" else OLD for task in shop.view.tasks.values()
        }
        async with pinning(shop):
            await CLOCK.sleep(SETTLE_S)
            await shop.remove("db")
            await up(shop, service("backup"), service("db"))
            assert shop.get_record("db").spec.registry_digest == NEW


@virtually
async def test_no_restart_brings_back_an_undone_image(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service())
        shop.images.registry[TAG] = NEW
        await up(shop, service(), pull="always")
        undo = pb.UpdateRolloutRequest(namespace="shop", name="web", action=pb.ROLLOUT_ACTION_UNDO)
        await shop.rollouts.UpdateRollout(undo, context())
        for _ in range(3):
            await restart(shop)
            assert list_running(shop) == [OLD]


@virtually
async def test_stop_and_start_keep_a_pushed_image_that_a_rollback_has_restored(tmp_path):
    async with run_shop(tmp_path) as shop:
        web = build_manifest("web", rollout=SAFE)
        await shop.up(web)
        await shop.push("v2")
        await shop.up(build_manifest("web", rollout=SAFE, env={"MODE": "crash"}))
        for manifest in (as_stopped(web), web):
            await shop.apply(manifest)
            await CLOCK.sleep(SETTLE_S)
        assert shop.map_digests() == {"web": "v1"}


@virtually
async def test_an_apply_without_a_lookup_does_not_retry_a_failed_image(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service(rollout=SAFE))
        shop.images.registry[TAG] = NEW
        await up(shop, service(rollout=SAFE, env={"MODE": "crash"}), pull="always")
        assert "--pull always" in (await shop.up(service(rollout=SAFE))).results[0].warnings[-1]
        assert list_running(shop) == [OLD]


@virtually
async def test_a_pull_stays_pending_during_an_edit_and_an_unrelated_rollback(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service())
        shop.images.registry[TAG] = NEW
        await resolve(shop, service(), pull="always")
        shop.images.registry[TAG] = NEWEST
        await shop.apply(service(replicas=2), record_edits=True)
        await CLOCK.sleep(SETTLE_S)
        assert list_running(shop) == [OLD, OLD]
        await shop.roll_back()
        await up(shop, service())
        assert list_running(shop) == [NEW]


@virtually
async def test_pulling_the_running_digest_does_not_restart_an_unpinned_service(tmp_path):
    async with run_unpinned(tmp_path) as shop:
        await shop.up(service())
        unpinned = {"web": shop.get_record("web")}
        shop.images.local = {TAG: "", **dict.fromkeys(shop.view.tasks, OLD)}
        async with pinning(shop):
            await up(shop, service(), pull="always")
            assert (shop.started, shop.get_record("web").spec.registry_digest) == (["web"], OLD)
            assert "is not restored" in next(describe_unrestored_images({"web": shop.get_record("web")}, unpinned))
            assert "pull_policy: never" in (await restart(shop)).warnings[-1]


@virtually
async def test_the_image_on_the_node_of_the_volume_is_preferred(tmp_path):
    async def find_local(view, node, *_, may_verify):
        return FindImageResponse(exists=True, digest=OLD if node.id == "n1" else NEW, created_at_ms=int(node.id[1]))

    async with run_cluster(tmp_path) as shop:
        await shop.put(keys.node_info("n2"), build_node("n2", agent_id="a2"))
        await shop.cluster.set_reachable("n2", True)
        await shop.put(keys.volume("shop", "data"), VolumeRecord(namespace="shop", name="data", id="v", node_id="n1"))
        shop.images.find_local = find_local
        assert (await resolve(shop, service())).images.digests[TAG] == NEW
        assert (await resolve(shop, service(volumes=mount("data")))).images.digests[TAG] == OLD


@virtually
async def test_an_explicit_pull_fails_even_for_a_service_without_replicas(tmp_path):
    async with run_cluster(tmp_path) as shop:
        assert (await resolve(shop, service(image="none:1", replicas=0), pull="always")).errors
