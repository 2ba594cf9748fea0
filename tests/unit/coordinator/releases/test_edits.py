"""An edit changes only the requested settings, and a plan reports the edits that a deployment would overwrite."""

import json
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.registry_images.resolver import ImageResolver
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.core.compose.names import STOPPED_ANNOTATION
from cloudless.core.compose.plan.manifests import as_stopped
from cloudless.core.compose_labels import EDITS_ANNOTATION
from cloudless.core.identity.authorization import Caller
from cloudless.core.manifest import parse_manifests, to_manifest
from cloudless.core.model import Role
from cloudless.errors import Conflict, Denied, InvalidSpec
from cloudless.rpc.v1 import edit_pb2, secret_pb2, workload_pb2
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import be
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.releases.fake_nodes import FakeNodeImages
from tests.unit.coordinator.releases.shop import build_manifest, run_shop

ENV = {"Z": "1", "A": "2"}
WEB = build_manifest("web", env=ENV)


@asynccontextmanager
async def deploy(directory, manifest=WEB):
    async with run_shop(directory) as shop:
        resolver = ImageResolver(shop.access, FakeNodeImages())
        shop.edits = EditHandlers(
            SimpleNamespace(access=shop.access, planner=RequestPlanner(), image_resolver=resolver)
        )
        await shop.set_secret(b"first value", from_compose=True)
        await shop.up(manifest)
        be(Caller("ann", Role.OPERATOR))
        yield shop


async def edit(shop, **fields):
    return await shop.edits.EditWorkload(
        edit_pb2.EditWorkloadRequest(namespace="shop", name="web", **fields), context()
    )


async def plan_rollout(shop, action):
    request = edit_pb2.PlanRolloutRequest(namespace="shop", name="web", action=f"ROLLOUT_ACTION_{action}")
    return await shop.edits.PlanRollout(request, context())


async def list_overwritten(shop, manifest=WEB):
    request = workload_pb2.PlanWorkloadRequest(manifest=json.dumps(manifest))
    (plan,) = (await shop.workloads.PlanWorkload(request, context())).workloads
    return {edit.field: edit.edited_by.removeprefix("person/") for edit in plan.overwritten_edits}


@virtually
async def test_an_edit_is_a_release_that_keeps_pinned_versions_and_the_order_of_variables(tmp_path):
    async with deploy(tmp_path, build_manifest("web", env=ENV, secrets=[{"name": "key"}])) as shop:
        before = shop.get_record("web")
        await shop.push("v2")
        await shop.set_secret(b"second value", from_compose=True)
        response = await edit(shop, set_env={"B": "022\r\n$x"}, remove_env=["A"])
        after = shop.get_record("web")
        assert after.spec == replace(before.spec, env={"Z": "1", "B": "022\r\n$x"})
        assert (after.env_names, response.generation, response.release) == (("Z", "B"), after.generation, 2)
        assert [list(change.fields) for change in (await shop.list_releases())[0].changes] == [["env"]]


@pytest.mark.parametrize(("image", "digest"), [("app:1", "v2"), ("nginx:1", "")])
@virtually
async def test_a_new_image_does_not_keep_the_old_digest(tmp_path, image, digest):
    async with deploy(tmp_path) as shop:
        await shop.push("v2")
        await edit(shop, image=image)
        assert shop.get_record("web").spec.image_digest == digest


@virtually
async def test_a_plan_is_applied_once_and_only_to_its_revision(tmp_path):
    async with deploy(tmp_path) as shop:
        planned = await edit(shop, replicas=2, dry_run=True)
        assert (len(planned.plan.starts), planned.plan.changes_template) == (1, False)
        options = {"request_id": "first", "if_revision": planned.revision}
        assert [(await edit(shop, replicas=2, options=options)).release for _ in range(2)] == [2, 2]
        with pytest.raises(Conflict):
            await edit(shop, replicas=3, options={"if_revision": planned.revision})
        assert (await edit(shop, replicas=2, dry_run=True)).plan.action == "unchanged"
        assert (await edit(shop, replicas=2)).release == 0


@pytest.mark.parametrize(
    ("spec", "fields"),
    [
        ({}, {"replicas": -1}),
        ({}, {"image": ""}),
        ({}, {"set_env": {"A=B": "1"}}),
        ({}, {"set_env": {"A": "1"}, "remove_env": ["A"]}),
        ({"mode": "PER_NODE"}, {"replicas": 2}),
        ({"schedule": {"cron": "0 3 * * *"}}, {"replicas": 2}),
        ({"secrets": [{"name": "key", "env": "KEY"}]}, {"set_env": {"KEY": "1"}}),
    ],
)
@virtually
async def test_an_edit_is_validated_like_a_manifest(tmp_path, spec, fields):
    async with deploy(tmp_path, build_manifest("web", **spec)) as shop:
        with pytest.raises(InvalidSpec):
            await edit(shop, **fields)
        assert (await edit(shop, set_env={"VALID": "1"})).release == 2


@pytest.mark.parametrize("dry_run", [True, False])
@virtually
async def test_a_bound_user_cannot_edit_a_privileged_workload(tmp_path, dry_run):
    volumes = [{"name": "host", "hostPath": "/srv", "mountPath": "/srv"}]
    async with deploy(tmp_path, build_manifest("web", volumes=volumes)) as shop:
        be(Caller("bob", Role.OPERATOR, ("shop",)))
        with pytest.raises(Denied):
            await edit(shop, image="other:1", dry_run=dry_run)


@virtually
async def test_only_scaling_starts_a_stopped_service(tmp_path):
    async with deploy(tmp_path, as_stopped(WEB)) as shop:
        await edit(shop, set_env={"A": "3"})
        assert shop.get_record("web").spec.replicas == 0
        await edit(shop, replicas=1)
        assert STOPPED_ANNOTATION not in shop.get_record("web").annotations
        assert await list_overwritten(shop) == {"env.A": "ann"}


@virtually
async def test_a_plan_reports_only_the_edits_that_the_file_does_not_contain(tmp_path):
    async with deploy(tmp_path) as shop:
        await edit(shop, set_env={"A": "3"}, remove_env=["Z"])
        be(Caller("bob", Role.OPERATOR))
        await edit(shop, replicas=2)
        assert await list_overwritten(shop) == {"env.A": "ann", "env.Z": "ann", "replicas": "bob"}
        updated_file = build_manifest("web", image="app:2", env={"A": "3", "NEW": "1"})
        assert await list_overwritten(shop, updated_file) == {"replicas": "bob"}
        (result,) = (await shop.up(updated_file)).results
        assert "this deployment overwrites the console edits of replicas" in result.warnings
        assert await list_overwritten(shop) == {}
        await shop.roll_back(number=2)
        assert await list_overwritten(shop) == {"env.A": "ann", "env.Z": "ann"}


@virtually
async def test_an_edit_that_was_undone_is_not_reported(tmp_path):
    async with deploy(tmp_path) as shop:
        await edit(shop, set_env={"A": "3"}, replicas=2)
        await edit(shop, set_env={"A": "2"})
        updated_file = build_manifest("web", env={**ENV, "A": "4"})
        assert await list_overwritten(shop, updated_file) == {"replicas": "ann"}
        await shop.up(updated_file)
        await edit(shop, set_env={"A": "2"})
        assert await list_overwritten(shop, updated_file) == {"env.A": "ann"}


@virtually
async def test_deploying_a_file_that_contains_the_edit_restarts_nothing(tmp_path):
    async with deploy(tmp_path) as shop:
        edited = await edit(shop, set_env={"A": "3"})
        response = await shop.up(build_manifest("web", env={**ENV, "A": "3"}))
        assert (response.release, shop.get_record("web").generation) == (0, edited.generation)


@virtually
async def test_a_viewer_cannot_test_a_guess_of_an_edited_password(tmp_path):
    async with deploy(tmp_path) as shop:
        await edit(shop, set_env={"DB_PASSWORD": "correct-horse"}, replicas=2)
        be(Caller("vera", Role.VIEWER))
        for guess in ("correct-horse", "wrong-horse"):
            manifest = build_manifest("web", env={**ENV, "DB_PASSWORD": guess})
            assert await list_overwritten(shop, manifest) == {"replicas": "ann"}


@virtually
async def test_an_edited_manifest_is_recorded_on_request(tmp_path):
    async with deploy(tmp_path) as shop:
        await shop.apply(build_manifest("web", env=ENV, args=["serve"]), record_edits=True)
        assert await list_overwritten(shop) == {"args": "ann"}


@virtually
async def test_many_edits_keep_the_manifest_valid(tmp_path):
    async with deploy(tmp_path) as shop:
        await edit(shop, set_env={f"{'V' * 60}{number}": "1" for number in range(100)})
        parse_manifests([to_manifest(shop.get_record("web"))])
        assert await list_overwritten(shop) == {"env": "ann"}


@pytest.mark.parametrize("text", ["", "[]", '{"fields": 1}', "[" * 4000], ids=["empty", "list", "number", "nested"])
@virtually
async def test_an_invalid_annotation_is_ignored(tmp_path, text):
    manifest = build_manifest("web")
    manifest["metadata"]["annotations"][EDITS_ANNOTATION] = text
    async with deploy(tmp_path, manifest) as shop:
        assert await list_overwritten(shop) == {}


@virtually
async def test_restarts_and_rollbacks_are_previewed_with_their_data_loss(tmp_path):
    async with deploy(tmp_path, build_manifest("web", volumes=[{"name": "cache", "mountPath": "/cache"}])) as shop:
        await edit(shop, set_env={"A": "3"})
        before = shop.get_record("web")
        restart, undo = await plan_rollout(shop, "RESTART"), await plan_rollout(shop, "UNDO")
        assert ([field.path for field in undo.plan.fields], undo.task_generation) == (["env"], 1)
        for plan in (restart.plan, undo.plan):
            assert plan.changes_template
            assert sum("temporary volumes (cache)" in warning for warning in plan.warnings) == 1
        assert shop.get_record("web") == before
        with pytest.raises(InvalidSpec):
            await plan_rollout(shop, "PAUSE")


@virtually
async def test_creating_a_secret_does_not_replace_a_secret_that_was_created_concurrently(tmp_path):
    async with deploy(tmp_path) as shop:
        request = secret_pb2.SetSecretRequest(
            namespace="shop", name="new", value=b"some value", if_absent=True, options={"request_id": "first"}
        )
        assert [(await shop.secrets.SetSecret(request, context())).version for _ in range(2)] == [1, 1]
        request.options.request_id = "second"
        with pytest.raises(Conflict):
            await shop.secrets.SetSecret(request, context())
