"""Only a deployment changes the digest that a registry tag is pinned to."""

from dataclasses import replace

import pytest

from cloudless.adapters.docker.engine_errors import classify_pull_error
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.core import keys
from cloudless.core.artifacts.image_references import list_registry_images
from cloudless.core.compose.plan.manifests import as_stopped
from cloudless.core.compose_labels import ONE_OFF_ANNOTATION, PULL_INTERVAL_ANNOTATION
from cloudless.core.model import TaskState
from cloudless.core.monitoring.problems.image_problems import find_mixed_versions
from cloudless.core.monitoring.problems.problem_list import find_suspects, find_workload_problems
from cloudless.errors import InvalidSpec
from cloudless.rpc.v1 import workload_pb2 as pb
from cloudless.rpc.v1.edit_pb2 import EditWorkloadRequest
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
    plain,
    resolve,
    restart,
    run_cluster,
    run_unpinned,
    service,
    up,
)
from tests.unit.coordinator.releases.shop import JOB, SETTLE_S


@virtually
async def test_a_tag_is_resolved_once_and_survives_scaling_restarts_edits_and_down(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service(), service("worker"))
        shop.images.registry[TAG] = NEW
        await shop.scale("web", 2)
        await restart(shop)
        await EditHandlers(shop.parts).EditWorkload(
            EditWorkloadRequest(namespace="shop", name="web", set_env={"A": "1"}), context()
        )
        await shop.up(service("run", {ONE_OFF_ANNOTATION: "true"}))
        assert list_running(shop) == [OLD] * 4
        await shop.remove("web", "worker", "run")
        await up(shop, service())
        assert (list_running(shop), shop.images.registry_queries) == ([OLD], [TAG])


@pytest.mark.parametrize("command", ["up", "restart", "start"])
@virtually
async def test_a_pulled_image_is_deployed_as_a_release_and_rolled_back_without_the_registry(tmp_path, command):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service())
        shop.images.registry[TAG] = NEW
        await resolve(shop, service(), pull="always")
        shop.images.registry.clear()
        if command == "start":
            await shop.apply(as_stopped(service()))
        assert shop.get_record("web").spec.registry_digest == OLD
        await (
            restart(shop) if command == "restart" else up(shop, service()) if command == "up" else shop.apply(service())
        )
        await CLOCK.sleep(SETTLE_S)
        assert (list_running(shop), shop.list_statuses()) == ([NEW], {1: "HEALTHY", 2: "HEALTHY"})
        assert f"{TAG}@{OLD}" in list_registry_images(shop.view)
        await shop.roll_back()
        await restart(shop)
        await up(shop, service())
        assert list_running(shop) == [OLD]
        assert "--pull always" in (await resolve(shop, service())).warnings[0]


@virtually
async def test_a_restart_with_the_policy_always_skips_a_rolled_back_image_and_tolerates_an_outage(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service(imagePullPolicy="ALWAYS"))
        shop.images.registry[TAG] = NEW
        assert (await up(shop, service(imagePullPolicy="ALWAYS"))).results[0].changed_fields == ["image (digest)"]
        await shop.roll_back()
        await restart(shop)
        assert list_running(shop) == [OLD]
        shop.images.registry[TAG] = NEWEST
        await restart(shop)
        shop.images.registry = None
        assert "not updated" in (await restart(shop)).warnings[-1]
        assert list_running(shop) == [NEWEST]
        assert (await resolve(shop, service(imagePullPolicy="ALWAYS"))).errors


@virtually
async def test_a_pull_interval_delays_the_next_pull(tmp_path):
    async with run_cluster(tmp_path) as shop:
        for interval_s, pushed, expected in ((900, OLD, OLD), (900, NEW, OLD), (0, NEW, NEW), (900, NEWEST, NEW)):
            shop.images.registry[TAG] = pushed
            await up(shop, service(annotations={PULL_INTERVAL_ANNOTATION: str(interval_s)}))
            assert list_running(shop) == [expected]


@virtually
async def test_a_missing_or_foreign_image_is_rejected_and_not_recorded(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service())
        assert (await resolve(shop, service(image="none:1"))).errors == ["web: cannot pull image none:1"]
        assert not (await resolve(shop, service(image="none:1", replicas=0))).errors
        assert "--pull never" in (await resolve(shop, service(image="none:1"), pull="never")).errors[0]
        shop.images.registry[TAG], shop.images.platforms = NEW, ["linux/arm64", "windows/amd64"]
        assert "linux/amd64" in (await resolve(shop, service(), pull="always")).errors[0]
        assert not (await up(shop, service())).release


@virtually
async def test_malformed_requests_are_rejected(tmp_path):
    async with run_cluster(tmp_path) as shop:
        with pytest.raises(InvalidSpec):
            await resolve(shop, service(), pull="often")
        with pytest.raises(InvalidSpec):
            await shop.apply(service(), images=pb.ResolvedImages(digests={TAG: "latest"}))


@virtually
async def test_a_new_image_in_a_step_or_an_edit_is_pinned(tmp_path):
    async with run_cluster(tmp_path) as shop:
        shop.images.registry |= {"tools:1": NEW, "web:2": NEWEST}
        await up(shop, service(preDeploy=[{"image": "tools:1"}]))
        await EditHandlers(shop.parts).EditWorkload(
            EditWorkloadRequest(namespace="shop", name="web", image="web:2"), context()
        )
        spec = shop.get_record("web").spec
        assert (spec.registry_digest, spec.pre_deploy[0].registry_digest) == (NEWEST, NEW)


@pytest.mark.parametrize(("policy", "local"), [("ALWAYS", OLD), ("NEVER", OLD), ("IF_NOT_PRESENT", "")])
@virtually
async def test_some_manifests_keep_using_the_tag(tmp_path, policy, local):
    async with run_cluster(tmp_path) as shop:
        shop.images.local[TAG] = local
        await shop.apply(plain(imagePullPolicy=policy))
        await CLOCK.sleep(SETTLE_S)
        assert (list_running(shop), shop.images.registry_queries) == ([""], [])


@virtually
async def test_a_manifest_gets_an_image_that_was_pulled_on_a_node_only_with_a_restart(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await shop.apply(plain())
        shop.images.local[TAG] = NEW
        await shop.apply(plain(replicas=2))
        await CLOCK.sleep(SETTLE_S)
        assert list_running(shop) == [OLD, OLD]
        await restart(shop)
        assert list_running(shop) == [NEW, NEW]


@virtually
async def test_unpinned_services_adopt_the_running_digests_without_a_restart(tmp_path):
    async with run_unpinned(tmp_path) as shop:
        shop.images.local[TAG], shop.images.registry[TAG] = OLD, NEW
        await shop.up(service(env={"A": "1"}))
        await shop.up(service(), service("job", **JOB))
        assert list_running(shop) == [""]
        shop.started.clear()
        async with pinning(shop):
            await CLOCK.sleep(1)
            assert not (await up(shop, service(), service("job", **JOB))).release
            assert (list_running(shop), shop.get_record("job").spec.registry_digest, shop.started) == ([OLD], OLD, [])
            await up(shop, service(), pull="always")
            shop.images.local.clear()
            assert list_running(shop) == [NEW]
            await shop.roll_back()
            assert list_running(shop) == [OLD]


@virtually
async def test_mixed_versions_are_reported_until_a_pull(tmp_path):
    async with run_unpinned(tmp_path) as shop:
        await shop.up(service(replicas=2))
        shop.images.local = dict(zip(shop.view.tasks, (OLD, NEW), strict=True))
        async with pinning(shop):
            await up(shop, service(replicas=2))
            assert list_running(shop) == [OLD, NEW]
            (problem,) = find_mixed_versions(shop.view)
            assert "runs 2 versions" in problem.message
            await up(shop, service(replicas=2), pull="always")
            assert (list_running(shop), list(find_mixed_versions(shop.view))) == ([OLD, OLD], [])


@virtually
async def test_only_up_retries_an_image_that_the_cluster_has_rolled_back(tmp_path):
    async with run_cluster(tmp_path) as shop:
        rollout = {"autoRollback": True, "rollbackRelease": True}
        await up(shop, service(rollout=rollout))
        shop.images.registry[TAG] = NEW
        await up(shop, service(rollout=rollout, env={"MODE": "crash"}), pull="always")
        await restart(shop)
        assert list_running(shop) == [OLD]
        await up(shop, service(rollout=rollout))
        assert list_running(shop) == [NEW]


@virtually
async def test_a_digest_is_not_adopted_if_a_node_has_loaded_the_image(tmp_path):
    async with run_unpinned(tmp_path) as shop:
        await shop.up(service())
        shop.images.local = {TAG: "", **dict.fromkeys(shop.view.tasks, OLD)}
        async with pinning(shop):
            await CLOCK.sleep(SETTLE_S)
            assert (list_running(shop), shop.get_record("web").spec.registry_digest) == ([OLD], "")


@virtually
async def test_a_deleted_digest_is_a_problem_with_a_fix(tmp_path):
    async with run_cluster(tmp_path) as shop:
        await up(shop, service(env={"MODE": "slow"}))
        (task,) = shop.view.tasks.values()
        message = str(classify_pull_error(f"{TAG}@{OLD}", "manifest unknown"))
        await shop.put(keys.task_observed(task.id), replace(task.observed, state=TaskState.FAILED, message=message))
        (problem,) = find_workload_problems(shop.view, find_suspects(shop.view), CLOCK.wall_ms()).problems
        assert problem.kind == "workload-image-deleted"
        assert "--pull always" in problem.fix
