"""The manifests that commands make of a service's: stopped, for one run, and grouped by their volumes."""

import pytest

from cloudless.client.compose.conversion_inputs import collect_file_facts
from cloudless.client.compose.migration.takeover.volume_placement import group_volumes
from cloudless.client.compose.project_options import ProjectOptions
from cloudless.client.compose.run import RunOptions, build_one_off
from cloudless.core.compose.plan.conversion import convert
from cloudless.core.compose.plan.manifests import as_started, as_stopped
from cloudless.core.manifest.document import parse_manifest
from tests.unit.cli.compose.projects import write


def manifests_of(services, **rest):
    write({name: {"image": "x", **one} for name, one in services.items()}, **rest)
    project = ProjectOptions().load()
    return convert(project, collect_file_facts(ProjectOptions(), project)).manifests


@pytest.mark.parametrize("deploy", [{}, {"replicas": 3}, {"mode": "global"}])
def test_a_stopped_service_starts_as_it_was(deploy):
    manifest = manifests_of({"web": {"deploy": deploy}})["web"]
    assert parse_manifest(as_stopped(manifest)).spec.replicas == 0
    assert parse_manifest(as_started(as_stopped(manifest))) == parse_manifest(manifest)


def test_a_one_off_has_the_settings_of_its_service_and_nothing_that_leads_to_it():
    web = {
        "ports": ["81:80"],
        "hostname": "front",
        "restart": "always",
        "healthcheck": {"test": "true"},
        "deploy": {"replicas": 3},
        "entrypoint": "serve",
        "command": "fast",
        "volumes": ["data:/data", "/cache"],
        "labels": ["traefik.http.routers.web.rule=Host(`a.example.com`)"],
    }
    manifest = manifests_of({"web": web}, volumes={"data": None})["web"]
    spec = parse_manifest(build_one_off(manifest, RunOptions(service="web", command=["slow"], user="7:8"))).spec
    assert (spec.command, spec.args, spec.replicas) == (("serve",), ("slow",), 1)
    assert not any((spec.ports, spec.service.routes, spec.service.aliases, spec.readiness_probe))
    assert [(one.claim, one.persistent) for one in spec.volumes] == [("data", True), ("", False)]
    assert (spec.security_context.run_as_user, spec.security_context.run_as_group) == (7, 8)
    bare = parse_manifest(build_one_off(manifest, RunOptions(service="web", entrypoint=[], command=["sh"]))).spec
    assert (bare.command, bare.args) == (("sh",), ())


def test_a_one_off_keeps_the_links_of_its_service_but_not_its_names():
    services = {"web": {"hostname": "web.test", "links": ["db:sql"]}, "db": {}}
    spec = build_one_off(manifests_of(services)["web"], RunOptions(service="web"))["spec"]
    assert (spec["networkNames"], spec.get("hostname")) == ({"links": {"sql": "db"}}, None)


def test_a_one_off_that_calls_its_service_does_not_reach_itself():
    manifest = manifests_of({"db": {"healthcheck": {"test": "pg_isready -h db"}}})["db"]
    assert "hostname" not in build_one_off(manifest, RunOptions(service="db"))["spec"]


def test_volumes_share_a_node_if_services_link_them():
    mounts = {"s1": "a", "s2": "b", "s3": "ab", "s4": "c"}
    services = {name: {"volumes": [f"{one}:/{one}" for one in own]} for name, own in mounts.items()}
    manifests = manifests_of(services, volumes=dict.fromkeys("abc")).values()
    mounted = [{mount["claim"] for mount in manifest["spec"].get("volumes", ())} for manifest in manifests]
    assert group_volumes(mounted) == [{"a", "b"}, {"c"}]
