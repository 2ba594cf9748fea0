"""With safe releases, a routed service prefers start-first updates and waits for its routed ports."""

import pytest

from cloudless.core.compose.convert.inputs_and_outputs import DeployedService
from tests.unit.core.compose.converting import Converted

LABELS = "labels: {traefik.http.routers.web.rule: Host(`example.com`)}"
INGRESS = "ingress: [{host: example.com}]"
PORT_CHECK = {"tcp": {"port": "tcp-80"}, "preferImage": True, "failureThreshold": 100, "requiredPorts": ["tcp-80"]}


def convert(folder, settings, others="", top=""):
    text = f"services: {{web: {{image: web, expose: [80], {settings}}}, {others}}}\n{top}"
    spec = Converted(folder, text, nodes={})["web"]
    return spec["rollout"].get("preferStartFirst"), spec.get("readinessProbe")


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ("", (None, None)),
        (LABELS, (True, PORT_CHECK)),
        (f"x-cloudless: {{{INGRESS}}}", (True, PORT_CHECK)),
        ("x-cloudless: {ingress: [{host: example.com, redirect: www.example.com}]}", (None, None)),
        (LABELS + ", deploy: {update_config: {order: stop-first}}", (None, PORT_CHECK)),
        (LABELS + ", x-cloudless: {rollout: {maxSurge: 0}}", (None, PORT_CHECK)),
        (LABELS + ", x-cloudless: {readinessProbe: {image: {}}}", (True, {"image": {}})),
        (LABELS + ", x-cloudless: {readinessProbe: null}", (True, None)),
        (
            LABELS + ", healthcheck: {start_period: 1m}",
            (True, {"image": {}, "startPeriod": 60, "requiredPorts": ["tcp-80"]}),
        ),
    ],
)
def test_the_defaults_apply_to_routed_services_without_explicit_settings(tmp_path, settings, expected):
    assert convert(tmp_path, settings) == expected


def test_nothing_is_added_without_safe_releases(tmp_path):
    settings = LABELS + ", healthcheck: {start_period: 1m}"
    assert convert(tmp_path, settings, top="x-cloudless: {safeReleases: false}") == (None, {"image": {}})


def test_a_port_that_a_sidecar_may_serve_is_not_checked(tmp_path):
    assert convert(tmp_path, LABELS, "app: {image: app, network_mode: 'service:web'}") == (True, None)


@pytest.mark.parametrize(
    ("facts", "top", "is_safe"),
    [
        ({"nodes": {}}, "", True),
        ({"nodes": {}, "deployed": {"web": DeployedService()}}, "", True),
        ({"nodes": {}}, "x-cloudless: {safeReleases: false}", False),
        ({}, "", False),
        ({}, "x-cloudless: {safeReleases: true}", True),
    ],
)
def test_every_deployment_has_safe_releases_unless_the_file_turns_them_off(tmp_path, facts, top, is_safe):
    text = f"services: {{web: {{image: web, healthcheck: {{test: ok, start_period: 1m}}}}}}\n{top}"
    spec = Converted(tmp_path, text, **facts)["web"]
    settings = (spec["rollout"].get("rollbackRelease"), spec["readinessProbe"].get("startPeriod"))
    assert settings == ((True, 60) if is_safe else (None, None))
