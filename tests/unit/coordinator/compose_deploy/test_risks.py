"""The coordinator's part of the safeguards: the console's list, release sources, and concurrent releases."""

from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless.coordinator.api.releases.handlers import ReleaseHandlers
from cloudless.coordinator.api.runs import RunHandlers
from cloudless.coordinator.api.secrets.configs import ConfigHandlers
from cloudless.core import keys
from cloudless.core.compose.hand_back.record import HAND_BACK_CONFIG, HandBackRecord, encode_hand_back
from cloudless.core.model import ArtifactKind, ClusterRecord, Role
from cloudless.core.state.releases import find_project
from cloudless.errors import Conflict
from cloudless.rpc.v1.release_pb2 import ListReleasesRequest, RestoreReleaseRequest
from cloudless.rpc.v1.run_pb2 import StartRunRequest
from cloudless.rpc.v1.secret_pb2 import SetConfigRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, DeleteWorkloadRequest, ScaleWorkloadRequest
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context

FILE = "services: {db: {image: x, restart: always, environment: [POSTGRES_PASSWORD=$PW]}}\n"


@pytest.fixture(autouse=True)
async def releases(shop):
    await shop.deploy(FILE, "PW=hunter1")
    return ReleaseHandlers(SimpleNamespace(access=shop.service.access))


async def apply(shop, password, **fields):
    manifest = (await shop.plan(FILE, f"PW={password}")).plan.services[0].manifest
    return await shop.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=manifest, **fields), context())


def list_commits(shop):
    return [release.source and release.source.commit for release in find_project(shop.view, "shop").releases]


@pytest.mark.parametrize(("env", "cause"), [("", "variable PW is unset"), ("PW=hunter2", "the database password")])
async def test_a_risk_is_always_listed_and_needs_a_confirmation_unless_the_file_turns_that_off(shop, env, cause):
    (risk,) = (await shop.plan(FILE, env)).plan.risks
    assert risk.startswith(cause)
    with pytest.raises(Conflict, match=cause):
        await shop.deploy(FILE, env)
    assert (await shop.deploy(FILE + "x-cloudless: {confirmRisks: false}", env)).release == 2


async def test_closing_the_open_port_of_a_stored_service_is_a_risk_once(shop):
    text = FILE.replace("image: x", "image: x, expose: [80]")
    await shop.deploy(text, "PW=hunter1")
    await shop.put(keys.workload("shop", "db"), replace(shop["db"], defaults_level="0.2"))
    with pytest.raises(Conflict, match="port 80 of service db would no longer be reachable"):
        await shop.deploy(text, "PW=hunter1")
    await shop.deploy(text, "PW=hunter1", confirmed=True)
    assert not (await shop.plan(text, "PW=hunter1")).plan.risks


async def test_a_file_for_another_cluster_is_refused(shop):
    (problem,) = (await shop.plan(FILE, "CLOUDLESS_CLUSTER_ID=other")).plan.problems
    assert problem.message == f".env:1 binds the project to cluster ID other, but this is cluster {CLUSTER_ID}"
    assert not (await shop.plan(FILE, f"CLOUDLESS_CLUSTER_ID={CLUSTER_ID}")).plan.problems


@pytest.mark.parametrize(("is_drill", "own", "other"), [(True, "-drill", ""), (False, "", "-drill")])
async def test_a_cluster_and_its_drill_refuse_the_files_of_each_other(shop, is_drill, own, other):
    await shop.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level="0.15", drill=is_drill))
    (problem,) = (await shop.plan(FILE, f"PW=a\nCLOUDLESS_CLUSTER_ID={CLUSTER_ID}{other}")).plan.problems
    assert problem.message.endswith(f" {CLUSTER_ID}{own}")
    assert not (await shop.plan(FILE, f"PW=a\nCLOUDLESS_CLUSTER_ID={CLUSTER_ID}{own}")).plan.problems


async def test_an_apply_is_refused_after_a_later_release_but_its_own_retry_is_not(shop):
    fields = {"compose": {}, "if_newest_release": 1}
    for _ in range(2):
        assert (await apply(shop, "a", options={"request_id": "first"}, **fields)).release == 2
    with pytest.raises(Conflict, match="release 2 was submitted"):
        await apply(shop, "b", **fields)
    assert shop["db"].spec.env["POSTGRES_PASSWORD"] == "a"


async def test_an_apply_does_not_pin_the_upload_of_another_deployment(shop):
    await shop.push(ArtifactKind.FOLDER, "site", "b" * 64)
    with pytest.raises(Conflict, match="was replaced in the meantime"):
        await apply(shop, "a", if_newest_digests=["a" * 64])
    assert (await apply(shop, "a", if_newest_digests=["b" * 64])).release == 2


async def test_edits_and_rollbacks_keep_a_commit_but_an_up_without_a_source_does_not(shop, releases):
    await apply(shop, "a", compose={}, source={"commit": "abc"})
    await apply(shop, "b")
    await apply(shop, "c", compose={})
    await releases.RestoreRelease(RestoreReleaseRequest(namespace="shop", number=2), context())
    assert list_commits(shop) == ["", "abc", "abc", "", "abc"]


@pytest.mark.parametrize(("role", "password"), [(Role.OPERATOR, "hunter1"), (Role.VIEWER, "[redacted]")])
async def test_the_services_can_be_compared_after_down(shop, releases, role, password):
    await shop.workloads.DeleteWorkload(DeleteWorkloadRequest(namespace="shop", name="db"), context())
    shop.sign_in(role)
    response = await releases.ListReleases(ListReleasesRequest(namespace="shop", with_removed_services=True), context())
    assert response.removed_services[0].spec.env["POSTGRES_PASSWORD"] == password


async def test_a_handed_back_project_is_not_deployed_or_rolled_back(shop, releases):
    manifest = (await shop.plan(FILE, "PW=hunter1")).plan.services[0].manifest
    value = encode_hand_back(HandBackRecord(id="1", host="laptop", directory="/shop", engine_id="e", is_complete=True))
    request = SetConfigRequest(namespace="shop", name=HAND_BACK_CONFIG, value=value)
    await ConfigHandlers(shop.service.access).SetConfig(request, context())
    (problem,) = (await shop.plan(FILE, "PW=hunter1")).plan.problems
    assert "handed back to Docker Compose in laptop:/shop" in problem.message
    with pytest.raises(Conflict, match="handed back"):
        await shop.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=manifest), context())
    with pytest.raises(Conflict, match="handed back"):
        await releases.RestoreRelease(RestoreReleaseRequest(namespace="shop"), context())
    with pytest.raises(Conflict, match="handed back") as refusal:
        await shop.workloads.ScaleWorkload(ScaleWorkloadRequest(namespace="shop", name="db", replicas=2), context())
    assert "compose up --no-take-over" in refusal.value.hint
    runs = RunHandlers(SimpleNamespace(access=shop.service.access))
    with pytest.raises(Conflict, match="handed back"):
        await runs.StartRun(StartRunRequest(namespace="shop", name="db"), context())
    request.if_absent = True
    with pytest.raises(Conflict, match="already exists"):
        await ConfigHandlers(shop.service.access).SetConfig(request, context())


async def test_only_the_apply_of_a_takeover_is_allowed_after_its_import(shop, releases):
    manifest = (await shop.plan(FILE, "PW=hunter2")).plan.services[0].manifest
    value = encode_hand_back(HandBackRecord(id="1", host="laptop", directory="/shop", engine_id="e", is_imported=True))
    request = SetConfigRequest(namespace="shop", name=HAND_BACK_CONFIG, value=value)
    await ConfigHandlers(shop.service.access).SetConfig(request, context())
    response = await shop.workloads.ApplyWorkload(ApplyWorkloadRequest(manifest=manifest), context())
    assert response.results[0].action == "changed"
    with pytest.raises(Conflict, match=r"takeover .* is unfinished"):
        await releases.RestoreRelease(RestoreReleaseRequest(namespace="shop"), context())
