"""A stored workload with older defaults stays as it is until its manifest is deployed again."""

from contextlib import asynccontextmanager
from dataclasses import replace

import pytest

from cloudless.adapters.yaml_documents import load_documents
from cloudless.coordinator.api.rollouts.edits import EditHandlers
from cloudless.coordinator.api.workload_risks import RiskCheck
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.workers.planner_thread import RequestPlanner
from cloudless.core import keys
from cloudless.core.identity.authorization import Caller
from cloudless.core.model import KillMode, Role, SpreadTopology
from cloudless.core.network.map.service_map_entry_builder import derive_service
from cloudless.core.orchestration.reconcile_policy import may_keep_original
from cloudless.errors import Conflict
from cloudless.rpc.v1 import edit_pb2
from cloudless.rpc.v1 import workload_pb2 as pb
from tests.harness.virtual_time import virtually
from tests.unit.coordinator.api.privileges_fixtures import be
from tests.unit.coordinator.identity.serving import context
from tests.unit.coordinator.leading import CLOCK
from tests.unit.coordinator.releases.database_check_fixtures import run_database
from tests.unit.coordinator.releases.shop import SETTLE_S, build_manifest

WEB = {"namespace": "shop", "name": "web"}
PORT = "ports: [{name: http, containerPort: 80}]"


def write(*lines):
    head = "apiVersion: cloudless/v1\nkind: Workload\nmetadata: {name: web, namespace: shop}\nspec:\n  image: app:1\n"
    return head + "".join(f"  {line}\n" for line in lines)


async def apply(shop, manifest, **fields):
    response = await shop.workloads.ApplyWorkload(pb.ApplyWorkloadRequest(manifest=manifest, **fields), context())
    return response.results[0].action


async def find_risks(shop, manifest):
    return (await shop.risks.FindRisks(pb.FindRisksRequest(manifest=manifest), context())).risks


async def store_as_old(shop, level="", **changes):
    record = shop.get_record("web")
    spec = replace(record.spec, **changes)
    await shop.put(keys.workload("shop", "web"), replace(record, spec=spec, created_level=level, defaults_level=level))


def is_open(shop):
    return derive_service(shop.view, "shop", "web").service.open_ports


@pytest.fixture
def run_shop(tmp_path, monkeypatch):
    @asynccontextmanager
    async def run():
        async with run_database(tmp_path, monkeypatch) as shop:
            shop.parts.planner = RequestPlanner()
            shop.risks = RiskCheck(shop.parts)
            shop.workloads = WorkloadHandlers(shop.access, risks=shop.risks)
            yield shop

    return run


@pytest.fixture
def run_old(run_shop):
    """Start a cluster that has the workload `web` as version 0.1 has stored it."""

    @asynccontextmanager
    async def run(*lines):
        async with run_shop() as shop:
            await shop.set_secret(b"one", from_compose=False)
            await apply(
                shop, write("init: false", "killMode: CONTROL_GROUP", "placement: {spreadTopology: none}", *lines)
            )
            await store_as_old(shop)
            await CLOCK.sleep(SETTLE_S)
            yield shop

    return run


async def scale(shop):
    await shop.scale("web", 2)


async def restart(shop):
    await shop.rollouts.UpdateRollout(pb.UpdateRolloutRequest(**WEB, action=pb.ROLLOUT_ACTION_RESTART), context())


async def rotate_secret(shop):
    await shop.set_secret(b"two", from_compose=False)


async def edit(shop):
    await EditHandlers(shop.parts).EditWorkload(edit_pb2.EditWorkloadRequest(**WEB, set_env={"B": "1"}), context())


@pytest.mark.parametrize("change", [scale, restart, rotate_secret, edit])
@virtually
async def test_a_change_without_a_manifest_keeps_the_defaults(run_old, change):
    async with run_old(PORT, "env: {UMASK: '18'}", "secrets: [key]") as shop:
        generation = shop.get_record("web").generation
        await change(shop)
        await CLOCK.sleep(SETTLE_S)
        record = shop.get_record("web")
        assert record.generation > generation
        assert (is_open(shop), may_keep_original(record), record.spec.env["UMASK"]) == (True, False, "18")
        assert (record.spec.init, record.spec.kill_mode) == (False, KillMode.CONTROL_GROUP)


@pytest.mark.parametrize("level", ["0.14", "0.15"])
@pytest.mark.parametrize("consent", [{"accepted_risks": ["closed-port"]}, {"new_defaults": True}])
@virtually
async def test_closing_a_port_is_a_risk_once(run_old, level, consent):
    async with run_old(PORT) as shop:
        await shop.set_level(level)
        assert [risk.kind for risk in await find_risks(shop, write(PORT))] == ["closed-port"]
        with pytest.raises(Conflict, match=r"port http of workload web .*`publish`.*`ingress`") as refusal:
            await apply(shop, write(PORT), accepted_risks=["unquoted-value"])
        assert "--accept closed-port" in refusal.value.hint
        assert is_open(shop)

        assert await apply(shop, write(PORT), **consent) == "changed"
        record = shop.get_record("web")
        assert (is_open(shop), may_keep_original(record), record.defaults_level) == (False, True, level)
        assert (record.spec.init, record.spec.placement.spread_topology) == (True, SpreadTopology.NODE)
        assert await apply(shop, write(PORT)) == "unchanged"


@pytest.mark.parametrize(
    "lines",
    [
        ["ports: [{name: http, containerPort: 80, publish: 8080}]"],
        ["ports: [{name: http, containerPort: 80, hostPort: 8080}]"],
        [PORT, "ingress: [{host: a.test}]"],
        ["ports: [{name: http, containerPort: 80, publish: 8080}, {name: new, containerPort: 81}]"],
        [],
    ],
)
@virtually
async def test_a_port_that_stays_reachable_or_is_removed_is_no_risk(run_old, lines):
    async with run_old(PORT) as shop:
        assert await apply(shop, write(*lines)) == "changed"
        assert not is_open(shop)


@virtually
async def test_a_changed_variable_is_a_risk_once(run_old):
    manifest = write("env: {UMASK: 022, COUNT: 4}")
    async with run_old("env: {UMASK: '18', COUNT: '4'}") as shop:
        (risk,) = await find_risks(shop, manifest)
        assert (risk.kind, "UMASK" in risk.problem, "quote" in risk.remedy) == ("unquoted-value", True, True)
        with pytest.raises(Conflict, match="variable UMASK of workload web would change"):
            await apply(shop, manifest, new_defaults=True)
        assert shop.get_record("web").spec.env["UMASK"] == "18"
        await apply(shop, manifest, accepted_risks=["unquoted-value"])
        assert shop.get_record("web").spec.env == {"UMASK": "022", "COUNT": "4"}
        assert await apply(shop, manifest) == "unchanged"


@pytest.mark.parametrize("value", ["18", "022"])
@virtually
async def test_a_quoted_value_is_no_risk(run_old, value):
    async with run_old("env: {UMASK: '18'}") as shop:
        await apply(shop, write(f"env: {{UMASK: '{value}'}}"))
        assert shop.get_record("web").spec.env == {"UMASK": value}


@virtually
async def test_a_viewer_cannot_test_a_guess_of_a_hidden_value(run_old):
    async with run_old("env: {DB_PASSWORD: '4711'}") as shop:
        guess = write("env: {DB_PASSWORD: 4_711}")
        assert await find_risks(shop, guess)
        be(Caller("eve", Role.VIEWER, ("shop",)))
        assert not await find_risks(shop, guess)


@virtually
async def test_applying_the_stored_manifest_replaces_no_task(run_old):
    async with run_old(PORT, "env: {UMASK: '18', DEBUG: 'false'}") as shop:
        before, started = shop.get_record("web"), list(shop.started)
        stored = await shop.workloads.GetWorkload(pb.GetWorkloadRequest(**WEB, with_manifest=True), context())
        assert [risk.kind for risk in await find_risks(shop, stored.manifest)] == ["closed-port"]
        await apply(shop, stored.manifest, accepted_risks=["closed-port"])
        await CLOCK.sleep(SETTLE_S)
        assert (shop.get_record("web").spec, shop.started, is_open(shop)) == (before.spec, started, False)


@virtually
async def test_an_undo_restores_the_template_and_leaves_the_ports_private(run_old):
    manifest = write(PORT, "env: {UMASK: 022}")
    async with run_old(PORT, "env: {UMASK: '18'}") as shop:
        before = shop.get_record("web").spec
        await apply(shop, manifest, accepted_risks=["closed-port", "unquoted-value"])
        await CLOCK.sleep(SETTLE_S)
        await shop.rollouts.UpdateRollout(pb.UpdateRolloutRequest(**WEB, action=pb.ROLLOUT_ACTION_UNDO), context())
        after = shop.get_record("web").spec
        assert (after.env, after.init, after.kill_mode) == (before.env, False, KillMode.CONTROL_GROUP)
        assert not is_open(shop)
        assert [risk.kind for risk in await find_risks(shop, manifest)] == ["unquoted-value"]


@virtually
async def test_compose_stop_keeps_the_defaults_and_up_replaces_them(run_shop):
    service = build_manifest("web", ports=[{"name": "http", "containerPort": 80}], resources={"requests": {"gpu": 1}})
    async with run_shop() as shop:
        await shop.up(service)
        await store_as_old(shop, "0.2", gives_gpus=False)
        stored = await shop.workloads.GetWorkload(pb.GetWorkloadRequest(**WEB, with_manifest=True), context())
        (manifest,) = load_documents(stored.manifest)
        manifest["spec"]["replicas"] = 0
        response = await shop.apply(manifest, options={"if_revision": stored.workload.revision}, images={})
        assert (response.results[0].changed_fields, is_open(shop)) == (["replicas"], True)
        await shop.up(service)
        assert (shop.get_record("web").spec.gives_gpus, is_open(shop)) == (True, False)


@virtually
async def test_compose_up_keeps_the_ports_open_until_the_upgrade_is_finished(run_shop):
    service = build_manifest("web", ports=[{"name": "http", "containerPort": 80}])
    async with run_shop() as shop:
        await shop.up(service)
        await store_as_old(shop, "0.2")
        await shop.set_level("0.14")
        await shop.up(service)
        assert is_open(shop)
        stored = await shop.workloads.GetWorkload(pb.GetWorkloadRequest(**WEB, with_manifest=True), context())
        assert not await find_risks(shop, stored.manifest)
        await shop.set_level("0.15")
        await shop.up(service)
        assert not is_open(shop)


@pytest.mark.parametrize(
    "lines", [["ports: [{name: http, containerPort: 80, publish: 8080}]"], [PORT, "ingress: [{host: a.test}]"]]
)
@virtually
async def test_an_existing_route_or_published_port_does_not_replace_the_direct_access(run_old, lines):
    async with run_old(*lines) as shop:
        assert [risk.kind for risk in await find_risks(shop, write(*lines))] == ["closed-port"]
        request = pb.ApplyWorkloadRequest(manifest=write(*lines), accepted_risks=["closed-port"])
        (result,) = (await shop.workloads.ApplyWorkload(request, context())).results
        assert any("end the direct access to these ports" in warning for warning in result.warnings)
