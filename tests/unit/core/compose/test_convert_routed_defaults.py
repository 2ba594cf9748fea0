"""With safe releases, a routed service prefers start-first updates and waits for its routed ports."""

import pytest

from cloudless.core.manifest import parse_manifest
from cloudless.core.scheduling.required_features import needed_features
from tests.unit.core.compose.converting import Converted

LABELS = "labels: {traefik.http.routers.web.rule: Host(`example.com`)}"
INGRESS = "ingress: [{host: example.com}]"
PORT_CHECK = {"tcp": {"port": "tcp-80"}, "preferImage": True, "failureThreshold": 100, "requiredPorts": ["tcp-80"]}


def convert(folder, settings, others="", safe_releases=True):
    text = f"services: {{web: {{image: web, expose: [80], {settings}}}, {others}}}"
    spec = Converted(folder, text, safe_releases=safe_releases)["web"]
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
    assert convert(tmp_path, settings, safe_releases=False) == (None, {"image": {}})


def test_a_port_that_a_sidecar_may_serve_is_not_checked(tmp_path):
    assert convert(tmp_path, LABELS, "app: {image: app, network_mode: 'service:web'}") == (True, None)


def test_the_defaults_require_no_newer_agent(tmp_path):
    text = f"services: {{web: {{image: web, expose: [80], {LABELS}}}}}"
    manifests = (Converted(tmp_path, text, safe_releases=safe).conversion.manifests["web"] for safe in (False, True))
    before, after = (needed_features(parse_manifest(manifest).spec) for manifest in manifests)
    assert before == after
