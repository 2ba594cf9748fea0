"""The next deployment of the stored files keeps an edit, and an edit deploys nothing else."""

import pytest
import yaml

from cloudless.core.compose.project import Origin
from cloudless.core.compose.releases.services import as_started, stays_stopped
from cloudless.core.compose_labels import PENDING_START_ANNOTATION
from cloudless.core.network.error_pages import derive_config_name
from cloudless.errors import Conflict, InvalidSpec

FILE = """\
# The shop
x-common: &common {MODE: old, OTHER: x}
services:
  db:
    image: db:1
    environment: ["PASSWORD=${PASSWORD}"]  # shared
  web:
    image: web:1   # pinned
    depends_on: [db]
"""
ENV = "# Variables\nPASSWORD=first # rotate\nMODE=old\n"
ROUTED = ("expose: ['3000']", "x-cloudless: {ingress: [a.example.com]}")


async def deploy(shop, *settings, top=""):
    await shop.deploy(FILE + "".join(f"    {line}\n" for line in settings) + top, ENV, confirmed=True)


async def edit_and_redeploy(shop, **fields):
    planned = await shop.edit("web", update_source=True, dry_run=True, **fields)
    await shop.edit("web", update_source=True, plan_token=planned.plan_token, **fields)
    source, edited = await shop.read_source(), [shop[name].spec for name in ("web", "db")]
    assert planned.updates_source
    assert source.compose_file.startswith(FILE)
    assert not source.outdated
    await shop.deploy(source.compose_file, source.env_file)
    for name, spec in zip(("web", "db"), edited, strict=True):
        assert (shop[name].spec.env, shop[name].spec.service.routes) == (spec.env, spec.service.routes)
    return planned, source


def list_routes(shop):
    routes = shop["web"].spec.service.routes
    return {host[0] + path: route.port for route in routes for host in route.hosts for path in route.prefixes}


@pytest.mark.extended
@pytest.mark.parametrize(
    "setting",
    [
        "init: true",
        "environment: {MODE: 1.10}",
        "environment: [MODE=old, B=c]",
        "environment: [MODE]",
        "environment:\n      MODE:",
        "environment: {MODE: '${UNSET:-old}'}",
        "environment: {MODE: 'a-${MODE}'}",
        "environment: *common",
        "<<: {environment: *common}",
        "env_file: .env",
    ],
)
async def test_a_variable_is_changed_and_removed(shop, setting):
    await deploy(shop, setting)
    for value in ('it\'s "$x" #1\\\r\né: ${y}', "022", ""):
        await edit_and_redeploy(shop, set_env={"MODE": value})
        assert shop["web"].spec.env["MODE"] == value
    await edit_and_redeploy(shop, remove_env=["MODE"])
    assert "MODE" not in shop["web"].spec.env


async def test_a_shared_variable_changes_in_all_services(shop):
    await deploy(shop, "environment: {DB: $PASSWORD, URL: 'db://u:${PASSWORD}@db'}")
    planned, source = await edit_and_redeploy(shop, set_env={"DB": "second"})
    assert [plan.name for plan in planned.other_plans] == ["db"]
    assert source.env_file == ENV.replace("first", "second")
    assert shop["web"].spec.env["URL"] == "db://u:second@db"


@pytest.mark.parametrize(
    ("setting", "top", "cause"),
    [
        ("command: [run, $MODE]", "", "would also change `args` of service web"),
        ("secrets: [key]", "secrets: {key: {environment: MODE}}", "MODE contains the value of a secret"),
        ("configs: [app]", "configs: {app: {content: $MODE}}", "also used in a secret, a config"),
    ],
)
async def test_an_edit_with_other_effects_is_rejected(shop, setting, top, cause):
    await deploy(shop, "environment: [MODE]", setting, top=top)
    with pytest.raises(Conflict, match=cause):
        await shop.edit("web", set_env={"MODE": "new"}, update_source=True)
    assert shop["web"].generation == 1


async def test_concurrent_edits_are_detected_and_a_retry_is_not(shop):
    await deploy(shop)
    loaded, request = await shop.read_source(), {"set_env": {"A": "b"}, "update_source": True}
    token = (await shop.edit("web", dry_run=True, **request)).plan_token
    await shop.edit("db", **request)
    with pytest.raises(Conflict, match="has changed"):
        await shop.edit("web", plan_token=token, **request)
    token = (await shop.edit("web", dry_run=True, **request)).plan_token
    for _ in range(2):
        assert (await shop.edit("web", plan_token=token, options={"request_id": "retried"}, **request)).release == 3
    assert (await shop.plan(loaded.compose_file, ENV, source_version=loaded.version)).confirmations


@pytest.mark.extended
@pytest.mark.parametrize(
    "settings",
    [
        ROUTED,
        ("x-cloudless: {ports: [{name: tcp-3000, containerPort: 3000}], ingress: ['${HOST:-a.example.com}']}",),
        ("expose: [3000]", "labels: {traefik.enable: 'true', traefik.http.routers.a.rule: 'Host(`a.example.com`)'}"),
        ("x-cloudless: {ingress: [{host: a.example.com, port: 3000}]}",),
    ],
)
async def test_a_domain_is_added_corrected_and_removed(shop, settings):
    await deploy(shop, *settings)
    await edit_and_redeploy(shop, route={"action": "ADD", "host": "B.example.com", "port": "81"})
    await edit_and_redeploy(shop, route={"action": "SET_PORT", "host": "b.example.com", "port": "80"})
    assert list_routes(shop) == {"a/": "tcp-3000", "b/": "tcp-80"}
    for host in ("a.example.com", "b.example.com"):
        await edit_and_redeploy(shop, route={"action": "REMOVE", "host": host})
    assert not list_routes(shop)


async def test_other_hosts_and_paths_of_a_route_are_kept(shop):
    await deploy(shop, ROUTED[0], "x-cloudless: {ingress: [{hosts: [a.test, b.test], paths: [/x, /y]}]}")
    await edit_and_redeploy(shop, route={"action": "SET_PORT", "host": "a.test", "path": "/x", "port": "80"})
    assert list_routes(shop) == {"a/x": "tcp-80"} | dict.fromkeys(("a/y", "b/x", "b/y"), "tcp-3000")


async def test_a_second_domain_keeps_the_password_and_the_tasks(shop):
    await shop.set_secret("logins", b"user:password")
    await deploy(shop, ROUTED[0], "x-cloudless: {ingress: [{host: a.test, basicAuth: logins}]}")
    await edit_and_redeploy(shop, route={"action": "ADD", "host": "b.test", "port": "3000"})
    assert [route.basic_auth for route in shop["web"].spec.service.routes] == ["logins", "logins"]
    assert shop["web"].task_generation == 1


PRIVATE_ADMIN = "x-cloudless: {ingress: [a.test, {host: a.test, path: /admin, allowFrom: [10.0.0.0/8]}]}"


async def test_a_second_domain_keeps_the_restriction_of_a_path(shop):
    await deploy(shop, ROUTED[0], PRIVATE_ADMIN)
    planned, _ = await edit_and_redeploy(shop, route={"action": "ADD", "host": "b.test", "port": "3000", "tls": "NONE"})
    added = [(route.hosts, route.paths, route.allow_from, route.tls.name) for route in shop["web"].spec.service.routes]
    assert added[2:] == [(("b.test",), (), (), "NONE"), (("b.test",), ("/admin",), ("10.0.0.0/8",), "NONE")]
    assert not planned.risks


async def test_the_removal_of_a_restriction_from_one_domain_needs_a_confirmation(shop):
    await deploy(shop, ROUTED[0], PRIVATE_ADMIN)
    await edit_and_redeploy(shop, route={"action": "ADD", "host": "b.test", "port": "3000"})
    route = {"action": "REMOVE", "host": "b.test", "path": "/admin"}
    assert [risk.kind for risk in (await shop.edit("web", route=route, dry_run=True)).risks] == ["route-bypass"]
    with pytest.raises(Conflict, match=r"b\.test/admin of service web would let everyone bypass the `allowFrom` of a"):
        await shop.edit("web", route=route)
    assert "b/admin" in list_routes(shop)
    await edit_and_redeploy(shop, route=route, accepted_risks=["route-bypass"])
    assert "b/admin" not in list_routes(shop)


@pytest.mark.parametrize(("path", "secret"), [("/admin/users", "logins"), ("/administrators", "")])
async def test_a_route_below_a_protected_path_keeps_the_password(shop, path, secret):
    await shop.set_secret("logins", b"user:password")
    await deploy(shop, ROUTED[0], "x-cloudless: {ingress: [a.test, {host: a.test, path: /admin, basicAuth: logins}]}")
    await edit_and_redeploy(shop, route={"action": "ADD", "host": "a.test", "path": path, "port": "3000"})
    assert shop["web"].spec.service.routes[-1].basic_auth == secret


async def test_a_project_from_a_checkout_gets_the_text_for_its_file(shop):
    await deploy(shop, *ROUTED)
    await shop.change_metadata(origins=(Origin(host="laptop", directory="/shop", user="ann"),))
    request = {"route": {"action": "SET_PORT", "host": "a.example.com", "port": "80"}, "update_source": True}
    planned = await shop.edit("web", dry_run=True, **request)
    await shop.edit("web", **request)
    assert (await shop.read_source()).version == 1
    edited, settings = shop["web"].spec, yaml.safe_load(planned.compose_fragment)["services"]["web"]
    await deploy(shop, *yaml.safe_dump(settings).splitlines())
    assert (shop["web"].spec.service, shop["web"].spec.readiness_probe) == (edited.service, edited.readiness_probe)
    assert edited.readiness_probe.port == "tcp-80"


async def test_invalid_routes_are_rejected(shop):
    await deploy(shop, *ROUTED)
    route = {"action": "ADD", "host": "a.example.com", "port": "80"}
    for name in ("web", "db"):
        with pytest.raises(Conflict, match=r"a\.example\.com"):
            await shop.edit(name, route=route, update_source=True)
    for field, value in {"action": "", "host": "a b", "path": "x", "port": "65536", "tls": "x"}.items():
        with pytest.raises(InvalidSpec, match=f"route.{field}"):
            await shop.edit("web", route=route | {field: value})


async def test_a_stop_keeps_the_replicas_and_a_start_includes_the_dependencies(shop):
    await deploy(shop, "scale: 3")
    assert "web depends on db" in (await shop.edit("db", running=False, dry_run=True)).plan.warnings[-1]
    for name in ("db", "web", "web"):
        await shop.edit(name, running=False)
    await shop.edit("web", set_env={"A": "b"}, update_source=True)
    assert stays_stopped(shop["web"])
    assert [plan.name for plan in (await shop.edit("web", running=True, dry_run=True)).other_plans] == ["db"]
    await shop.edit("web", running=True)
    assert [shop[name].annotations[PENDING_START_ANNOTATION] for name in ("db", "web")] == ["", "db"]
    await shop.edit("web", running=False)
    assert stays_stopped(shop["web"])
    assert as_started(shop["web"]).spec.replicas == 3


@pytest.mark.parametrize(
    "settings",
    [
        ("labels: {traefik.http.routers.a.rule: 'Host(`a.test`)'}", "x-cloudless: {errorPage: page, holdTimeout: 0}"),
        ("x-cloudless: {ingress: [{host: a.test, errorPage: page, holdTimeout: 5s}]}",),
    ],
)
async def test_a_second_domain_gets_the_error_page_of_the_first(shop, settings):
    text = FILE + "".join(f"    {line}\n" for line in (ROUTED[0], *settings))
    await shop.deploy(text + "configs: {page: {content: '<p>first</p>'}}\n", ENV, confirmed=True)
    _, source = await edit_and_redeploy(shop, route={"action": "ADD", "host": "b.test", "port": "3000"})
    await shop.deploy(source.compose_file.replace("<p>first", "<p>second"), source.env_file)
    assert [route.error_page for route in shop["web"].spec.service.routes] == [derive_config_name(b"<p>second</p>")] * 2
    assert shop["web"].task_generation == 1


async def test_a_deployment_without_files_cannot_read_an_error_page(shop, tmp_path):
    (path := tmp_path / "error.html").write_text("<p>on the coordinator</p>")
    planned = await shop.plan(
        FILE + f"    {ROUTED[0]}\n    x-cloudless: {{errorPage: {path}, ingress: [a.test]}}\n", ENV
    )
    (problem,) = planned.plan.problems
    assert "is missing; correct the path, or name a config" in problem.message
