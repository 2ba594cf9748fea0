"""DeployCompose is atomic, detects concurrent changes, protects data, and never returns a secret."""

import asyncio
import json
from types import SimpleNamespace

import pytest

from cloudless.adapters.manifest_reader.compose_process import convert_in_subprocess
from cloudless.coordinator.api.compose_deploy import handler
from cloudless.coordinator.api.compose_deploy.project_store import get_record
from cloudless.coordinator.api.projects.handler import ProjectHandler
from cloudless.core import keys
from cloudless.core.compose.bind_mounts import BindMounts
from cloudless.core.compose.plan.manifests import as_stopped
from cloudless.core.compose.project import Origin
from cloudless.core.compose_labels import EDITS_ANNOTATION, PENDING_START_ANNOTATION, SOURCE_CONFIG
from cloudless.core.keys import Kind
from cloudless.core.manifest import to_manifest
from cloudless.core.model import Role, SecretRecord
from cloudless.core.plan import Change
from cloudless.errors import Conflict, InvalidSpec, TooLarge
from cloudless.rpc.v1.project_pb2 import ListProjectsRequest
from cloudless.rpc.v1.secret_pb2 import GetConfigRequest
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest
from tests.unit.coordinator.compose_deploy.compose_deploy_fixtures import ENV, SHOP
from tests.waiting import DEADLINE_S


def list_actions(response):
    assert not response.plan.problems
    return {service.service: service.action for service in response.plan.services}


async def test_one_audited_transaction_stores_the_whole_project(shop):
    shop.sign_in(Role.OPERATOR)
    assert list_actions(await shop.plan(SHOP, ENV)) == {"db": "create", "web": "create"}
    response = await shop.deploy(SHOP, ENV)
    kinds = (Kind.SECRET, Kind.CONFIG, Kind.PROJECT, Kind.RELEASE)
    entries = [
        *shop.view.workloads.values(),
        *(e for kind in kinds for e in shop.view.entries_of(kind.declaration.record_class).values()),
    ]
    assert [entry.mod_revision for entry in entries] == [response.header.revision] * 8
    assert (response.release, shop.read_secret("key"), shop["db"].spec.secrets[0].version) == (1, "canary-1", 1)
    record = get_record(shop.view, "shop")
    assert (record.claims, str(record.origins[0])) == ({"shop_data": "data"}, "the web console")
    audited = {event.kind for event in shop.view.events.values() if event.actor.endswith("ann")}
    assert audited == {"WorkloadApplied", "SecretSet", "ConfigSet", "ReleaseCreated"}
    again = await shop.deploy(SHOP, ENV)
    assert (again.release, again.header.revision) == (0, response.header.revision)


async def test_the_subprocess_returns_the_values(shop, monkeypatch):
    monkeypatch.setattr(handler, "convert_in_subprocess", convert_in_subprocess)
    assert [entry.name for entry in (await shop.plan(SHOP, ENV)).plan.requirements] == ["key", "conf"]


async def test_a_secret_that_is_also_a_password_variable_can_be_deployed_again(shop):
    text = SHOP.replace("configs: [conf]", "environment: {DB_PASSWORD: $KEY}")
    await shop.deploy(text, ENV)
    await shop.deploy(text, (await shop.read_source()).env_file + "TAG=2")
    assert shop["web"].spec.env["DB_PASSWORD"] == "canary-1"


async def test_an_apply_detects_a_workload_that_was_created_since_its_plan(shop):
    await shop.deploy(SHOP, ENV)
    request = ApplyWorkloadRequest(manifest=json.dumps(to_manifest(shop["web"])), planned_revisions={"shop/web": 0})
    with pytest.raises(Conflict, match="changed since the plan"):
        await shop.workloads.ApplyWorkload(request, None)


async def test_a_retry_returns_the_first_response(shop):
    fields = {"plan_token": (await shop.plan(SHOP, ENV)).plan_token, "options": {"request_id": "once"}}
    await shop.send(SHOP, ENV, **fields)
    await shop.deploy(SHOP, ENV + "TAG=2")
    assert (await shop.send(SHOP, ENV, **fields)).release == 1
    assert shop["web"].spec.image == "web:2"


@pytest.mark.parametrize("change", [lambda shop: shop.scale("db"), lambda shop: shop.set_secret("key", b"rotated")])
async def test_a_change_after_the_plan_is_a_conflict(shop, change):
    await shop.deploy(SHOP, ENV)
    planned = await shop.plan(SHOP, "KEY=new\nTAG=2")
    await change(shop)
    revision = shop.view.revision
    with pytest.raises(Conflict, match="changed since the plan"):
        await shop.send(SHOP, "KEY=new\nTAG=2", plan_token=planned.plan_token, confirmed=True)
    assert shop.view.revision == revision


async def test_only_one_of_two_concurrent_deployments_is_committed(shop):
    files = ["services: {a: {image: x}}", "services: {b: {image: x}}"]
    calls = [shop.send(text, plan_token=(await shop.plan(text)).plan_token) for text in files]
    results = await asyncio.gather(*calls, return_exceptions=True)
    assert sum(isinstance(result, Conflict) for result in results) == len(shop.view.workloads) == 1


async def test_replacing_a_newer_source_needs_a_confirmation(shop):
    await shop.deploy(SHOP, ENV, source_version=0)
    await shop.deploy(SHOP, ENV + "TAG=2", source_version=1)
    with pytest.raises(Conflict, match="not loaded into the editor"):
        await shop.deploy(SHOP, ENV + "TAG=3", source_version=1)


async def test_a_new_secret_value_needs_a_confirmation_and_restarts_dependents(shop):
    await shop.deploy(SHOP, ENV)
    generation = shop["web"].rollout_generation
    assert list_actions(await shop.plan(SHOP, "KEY=new")) == {"db": "restart", "web": "restart"}
    with pytest.raises(Conflict, match="secret key"):
        await shop.deploy(SHOP, "KEY=new")
    await shop.deploy(SHOP, "KEY=new", confirmed=True)
    assert shop["db"].spec.secrets[0].version == 2
    assert shop["web"].rollout_generation > generation


@pytest.mark.parametrize("value", ["canary-1", "'canary\ncanary'", '"canary\\n\\"1"'])
async def test_the_source_hides_secrets_and_keeps_a_rotated_value(shop, value):
    env = f"# production\nKEY={value} # note\nTAG=2\n"
    assert "canary" not in str(await shop.plan(SHOP, env))
    await shop.deploy(SHOP, env)
    source = await shop.read_source()
    assert (source.compose_file, source.env_file) == (SHOP, env.replace(value, "[redacted]"))
    await shop.set_secret("key", b"rotated")
    assert (await shop.deploy(SHOP, source.env_file)).release == 0
    assert shop.read_secret("key") == "rotated"
    shop.sign_in(Role.VIEWER)
    config = await shop.configs.GetConfig(GetConfigRequest(namespace="shop", name=SOURCE_CONFIG), None)
    assert config.value == b"[redacted]"


@pytest.mark.parametrize(
    ("old", "new"),
    [("MODE", "KEY"), ("key", "renamed")]
    + [("configs: [conf]", use) for use in ("environment: {A: $KEY}", "labels: {a: $KEY}", "working_dir: /$KEY")],
)
async def test_a_placeholder_is_never_deployed_or_revealed(shop, old, new):
    await shop.deploy(SHOP, ENV)
    planned = await shop.plan(SHOP.replace(old, new), "KEY=[redacted]")
    assert "[redacted]" in planned.plan.problems[0].message
    assert "canary" not in str(planned)


async def test_basic_auth_passwords_are_hidden_and_restored_per_user(shop):
    hashed = "$2y$05$" + "a" * 53
    await shop.deploy(f"""\
services:
  web:
    image: web
    labels:
      traefik.enable: "true"
      traefik.http.routers.web.rule: Host(`shop.example.com`)
      traefik.http.routers.web.middlewares: staff
      traefik.http.services.web.loadbalancer.server.port: "80"
      traefik.http.middlewares.staff.basicauth.users: ann:{hashed.replace("$", "$$")},bob:canary
""")
    text = (await shop.read_source()).compose_file
    assert text.endswith("ann:[redacted],bob:[redacted]\n")
    await shop.deploy(text)
    await shop.deploy(text.replace(",bob:[redacted]", ""), confirmed=True)
    assert shop.read_secret("logins-staff") == f"ann:{hashed}"


async def test_a_secret_of_another_workload_is_not_replaced(shop):
    await shop.deploy(SHOP, ENV)
    spec = {"image": "x", "secrets": [{"name": "key", "file": "key"}]}
    await shop.apply({**to_manifest(shop["db"]), "metadata": {"namespace": "shop", "name": "report"}, "spec": spec})
    assert "outside this project" in (await shop.plan(SHOP, "KEY=new")).plan.problems[0].message


@pytest.mark.parametrize(
    "setting", ["build: .", "volumes: [./data:/data]", "env_file: app.env", "privileged: true", "imagee: x"]
)
async def test_problems_have_a_line_and_prevent_all_writes(shop, setting):
    shop.sign_in(Role.OPERATOR)
    text = SHOP.replace("configs: [conf]", setting)
    planned = await shop.plan(text, ENV)
    assert [(problem.file, problem.line) for problem in planned.plan.problems] == [("compose.yaml", 5)]
    with pytest.raises(InvalidSpec):
        await shop.send(text, ENV, plan_token="any")
    assert not shop.view.workloads
    assert not shop.view.entries_of(SecretRecord)


@pytest.mark.parametrize("text", ["services: {}", "# empty", "[", "a: 1", "- 1"])
async def test_a_file_without_services_removes_nothing(shop, text):
    assert (await shop.plan(text, remove_orphans=True)).plan.problems


async def test_invalid_requests_are_rejected(shop):
    with pytest.raises(InvalidSpec, match="plan_token"):
        await shop.send(SHOP, ENV)
    with pytest.raises(TooLarge):
        await shop.plan("#" * 300_000)


async def test_unmounting_a_volume_needs_a_confirmation(shop):
    await shop.deploy(SHOP, ENV)
    await shop.add_volume("data")
    with pytest.raises(Conflict, match="no longer mount volume data"):
        await shop.deploy(SHOP.replace("data:/data", "other:/data"), ENV)


async def test_a_renamed_service_takes_over_a_port_but_not_a_volume(shop):
    await shop.deploy(SHOP, ENV)
    planned = await shop.plan(SHOP.replace("db:", "store:"), ENV, remove_orphans=True)
    assert "would both write" in planned.plan.problems[0].message
    renamed = SHOP.replace("web:", "site:")
    assert (await shop.plan(renamed, ENV)).plan.problems
    response = await shop.deploy(renamed, ENV, remove_orphans=True)
    assert [workload.name for workload in response.workloads if workload.removed] == ["web"]
    assert shop["web"].deleted_at_ms


async def test_a_stopped_service_starts_after_its_dependencies(shop):
    await shop.deploy(SHOP, ENV)
    await shop.apply(as_stopped(to_manifest(shop["web"])))
    await shop.deploy(SHOP, ENV)
    assert (shop["web"].spec.replicas, shop["web"].annotations[PENDING_START_ANNOTATION]) == (0, "db")


async def test_a_paste_over_a_checkout_keeps_its_name_and_claims_and_counts_as_an_edit(shop):
    origin = Origin(host="laptop", directory="/src/shop", user="bob")
    await shop.change_metadata(name="my_shop", origins=(origin,), claims={"my_shop_data": "old-data"})
    with pytest.raises(Conflict, match="by bob from laptop:/src/shop"):
        await shop.deploy(SHOP, ENV)
    await shop.deploy(SHOP, ENV, confirmed=True)
    assert shop["db"].spec.volumes[0].claim == "old-data"
    await shop.deploy(SHOP, ENV + "TAG=2")
    assert "image" in shop["web"].annotations[EDITS_ANNOTATION]
    assert list_actions(await shop.plan(SHOP, ENV + "TAG=2"))["web"] == "unchanged"
    services = (await shop.plan(SHOP, ENV)).plan.services
    assert [edit.field for service in services for edit in service.plan.overwritten_edits] == ["image"]
    await shop.change_metadata(bind_mounts=BindMounts(node="n1", directory="/src/shop", home="/root"))
    assert "bind mounts" in (await shop.plan(SHOP, ENV)).plan.problems[0].message


async def test_a_removal_follows_the_reverse_dependency_order_and_keeps_volumes(shop):
    await shop.deploy(SHOP, ENV)
    await shop.add_volume("data")
    await shop.add_volume("imported")
    planned = await shop.remove(dry_run=True)
    assert (list(planned.volumes), planned.other_volumes) == (["data"], ["imported"])
    for name in ("web", "db"):
        for _ in range(2):
            assert not (await shop.remove(plan_revision=planned.header.revision)).can_continue
        assert [key[1] for key, workload in shop.view.workloads.items() if workload.record.deleted_at_ms] == [name]
        await shop.service.cluster.committer.commit(
            Change(deletes=(keys.workload("shop", name),)), timeout_s=DEADLINE_S
        )
        await shop.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
    assert (await shop.read_source()).compose_file == SHOP
    done = await shop.remove(plan_revision=planned.header.revision, delete_source=True)
    assert (done.workloads, list(done.volumes), (await shop.read_source()).version) == ([], ["data"], 0)


async def test_a_removed_project_is_created_again_with_its_volume_and_without_a_conflict(shop):
    async def is_removed():
        listed = await ProjectHandler(SimpleNamespace(access=shop.service.access)).ListProjects(request, None)
        return listed.projects[0].is_removed

    request = ListProjectsRequest(namespace="shop")
    await shop.deploy(SHOP, ENV)
    await shop.add_volume("data")
    assert not await is_removed()
    assert "was kept" not in str((await shop.plan(SHOP, ENV)).plan.warnings)
    deletion = Change(deletes=(keys.workload("shop", "web"), keys.workload("shop", "db")))
    await shop.service.cluster.committer.commit(deletion, timeout_s=DEADLINE_S)
    await shop.service.cluster.replica.linearize(timeout_s=DEADLINE_S)
    assert await is_removed()
    planned = await shop.plan(SHOP, ENV, source_version=0)
    assert (planned.confirmations, planned.plan.risks) == ([], [])
    assert [warning for warning in planned.plan.warnings if "was kept" in warning] == [
        "volume data was kept when the project was removed, so the services start with its existing data"
    ]
    assert "was kept" not in str((await shop.plan("services: {db: {image: db}}")).plan.warnings)
    await shop.deploy(SHOP, ENV, source_version=0)
    assert not await is_removed()


async def test_a_removal_detects_a_concurrent_change(shop):
    await shop.deploy(SHOP, ENV)
    planned = await shop.remove(dry_run=True)
    await shop.scale("db")
    with pytest.raises(Conflict, match="service db has changed"):
        await shop.remove(plan_revision=planned.header.revision)
