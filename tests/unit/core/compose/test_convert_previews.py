"""A Compose file is adapted to a preview, or rejected at the line that a preview cannot have."""

import pytest

from cloudless.core.model import PreviewRecord
from tests.unit.core.compose.converting import Converted

PREVIEW = PreviewRecord(namespace="shop--pr-1", project="shop", name="pr-1", host="pr-1.p.test", secrets=("db",))


def convert(tmp_path, text):
    return Converted(tmp_path, text, namespace=PREVIEW.namespace, preview=PREVIEW)


def test_host_names_and_redirects_stay_within_the_preview(tmp_path):
    text = """
    services:
      web:
        image: web
        x-cloudless:
          ingress:
            - {host: shop.com, redirect: www.shop.com}
            - {hosts: [www.shop.com, api.shop.com, api.shop.de, "*.shop.com"], port: 80, tls: own}
    """
    redirect, route = convert(tmp_path, text)["web"]["ingress"]
    assert redirect == {"hosts": ["shop--pr-1.p.test"], "redirect": "pr-1.p.test"}
    assert route["hosts"] == [prefix + PREVIEW.host for prefix in ("", "api-shop-com--", "api-shop-de--", "any--")]
    assert "tls" not in route


def test_omitted_settings_are_reported_and_a_copied_secret_needs_no_file(tmp_path):
    text = """
    services:
      web: {image: web, ports: ["8000:80"], deploy: {replicas: 3}, secrets: [db]}
      agent: {image: agent, deploy: {mode: global}}
      db: {image: db, volumes: ["data:/data"]}
      mail: {image: web, x-cloudless: {schedule: {cron: "0 3 * * *"}}}
    volumes: {data: {x-cloudless: {protect: {failover: auto}}}}
    secrets: {db: {file: missing.txt}}
    """
    converted = convert(tmp_path, text)
    assert [converted[name]["replicas"] for name in ("web", "agent", "mail")] == [1, 1, 0]
    assert "publish" not in converted["web"]["ports"][0]
    assert "protect" not in converted["db"]["volumes"][0]
    assert converted.needs.secrets["db"].external
    assert sum("preview" in note for note in converted.said("differs").values()) == 6


@pytest.mark.parametrize(
    "line",
    [
        'volumes: ["old:/data"]',
        'volumes: ["/srv/data:/data"]',
        "networks: [shared]",
        "privileged: true",
        "network_mode: host",
    ],
)
def test_a_forbidden_setting_is_rejected_at_its_line(tmp_path, line):
    text = f"""
    services:
      web:
        image: web
        {line}
    volumes: {{old: {{external: true}}}}
    networks: {{shared: {{external: true}}}}
    """
    (rejected,) = convert(tmp_path, text).conversion.rejected
    assert rejected.place.line == (6 if "shared" in line else 4)
    assert "a preview cannot use" in rejected.message


@pytest.mark.parametrize("preview", [None, PREVIEW])
def test_bind_mounts_are_not_suggested_for_a_preview(tmp_path, preview):
    converted = Converted(tmp_path, "services: {web: {image: x, volumes: ['./in:/in']}}", ["in/a"], preview=preview)
    assert ("--bind-mounts" in repr(converted.conversion)) is (preview is None)
