"""What `compose/` gives Prometheus, Alertmanager and Grafana: whole, of one mind, and asking for what there is."""

from __future__ import annotations

import json
import re
import subprocess
from pathlib import Path
from typing import Any

import pytest
import yaml

from cloudless.core.identity.identity_uri import ANY_COORDINATOR, IdentityKind, server_name
from tests.prometheus_expressions import dashboard_expressions, named_in, served
from tests.prometheus_tools import COMPOSE, DASHBOARDS, RULES, promtool, require
from tests.waiting import DEADLINE_S

TITLES = {"RAFT Consensus Health", "Coordinator Metrics", "Agent Metrics"}
GRAFANA = COMPOSE / "grafana" / "provisioning"
FILES = sorted(DASHBOARDS.glob("*.json"))
WIDTH = 24


def load(file: Path) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(file.read_text(encoding="utf-8"))
    return found


def load_yaml(file: Path) -> dict[str, Any]:
    found: dict[str, Any] = yaml.safe_load(file.read_text(encoding="utf-8"))
    return found


def targets_of(dashboard: dict[str, Any]) -> list[dict[str, Any]]:
    return [target for panel in dashboard["panels"] for target in panel.get("targets", ())]


def sources() -> dict[str, dict[str, Any]]:
    return {one["uid"]: one for one in load_yaml(GRAFANA / "datasources" / "datasources.yml")["datasources"]}


def test_there_are_the_three_dashboards() -> None:
    found = [load(file) for file in FILES]
    assert {one["title"] for one in found} == TITLES
    assert len({one["uid"] for one in found}) == len(found)


@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_a_dashboard_asks_for_what_is_declared(file: Path) -> None:
    named = named_in(file.read_text(encoding="utf-8"))
    assert named <= served().keys()
    assert named, "asks for nothing of ours"


@pytest.mark.extended
@pytest.mark.parametrize("file", FILES, ids=lambda file: file.stem)
def test_a_dashboards_panels_have_a_place_a_unit_a_legend_and_a_source(file: Path) -> None:
    dashboard = load(file)
    assert [one["name"] for one in dashboard["templating"]["list"]] == ["instance"]
    taken: set[tuple[int, int]] = set()
    for panel in dashboard["panels"]:
        at = panel["gridPos"]
        cells = {(x, y) for x in range(at["x"], at["x"] + at["w"]) for y in range(at["y"], at["y"] + at["h"])}
        assert at["x"] + at["w"] <= WIDTH
        assert not cells & taken, f"{panel['title']} lies on another panel"
        taken |= cells
        if panel["type"] in ("row", "logs"):
            continue
        assert panel["fieldConfig"]["defaults"]["unit"], panel["title"]
        assert len({target["refId"] for target in panel["targets"]}) == len(panel["targets"])
        assert all(target["legendFormat"] for target in panel["targets"]), panel["title"]
    assert all(target["datasource"]["uid"] in sources() for target in targets_of(dashboard))
    ids = [panel["id"] for panel in dashboard["panels"]]
    assert len(ids) == len(set(ids))


def test_rules_read_what_is_declared() -> None:
    document = load_yaml(RULES)
    for rule in (rule for group in document["groups"] for rule in group["rules"]):
        assert named_in(rule["expr"]) <= served().keys(), rule["alert"]


def test_everything_of_ours_is_shown_or_watched() -> None:
    """A metric that nobody looks at is dead weight."""
    named = named_in(RULES.read_text(encoding="utf-8")).union(
        *(named_in(file.read_text(encoding="utf-8")) for file in FILES)
    )
    seen = {served()[name].name for name in named}
    assert {one.name for one in served().values()} - seen <= NOT_SHOWN


NOT_SHOWN = {
    "workload_replicas_unwell",
    "volume_standby_ready",
    "volume_standby_lag_seconds",
    "volume_failovers_unacknowledged",
    "route_certificates_at_risk",
    "backup_bytes",
    "backup_damaged",
    "backup_failures_in_a_row",
    "writes_refused",
    "etcd_restarts",
    "terms_won",
    "candidates",
    "info",
    "trace_spans_dropped",
}
"""Details of problems that raise alerts, or for looking into one case only."""


def test_grafana_data_sources_match_the_compose_file() -> None:
    urls = {uid: one["url"] for uid, one in sources().items()}
    assert urls == {
        "prometheus": "http://prometheus:9090",
        "loki": "http://loki:3100",
        "jaeger": "http://jaeger:16686",
    }
    provider = load_yaml(GRAFANA / "dashboards" / "dashboards.yml")["providers"][0]
    assert provider["type"] == "file"


def test_logs_are_asked_for_as_loki_takes_it_by_labels_that_the_shipper_sets() -> None:
    """No Loki runs in tests. It refuses a selector that streams without any of its labels would meet."""
    shipped = set(re.findall(r'target_label\s*=\s*"(\w+)"', (COMPOSE / "alloy" / "config.alloy").read_text("utf-8")))
    asked = dashboard_expressions("loki")
    assert asked
    for expression in asked:
        found = re.fullmatch(r'\{((?:\w+=~?"[^"]*",?)+)\}(?: \|~ "[^"`]+")*', expression)
        assert found is not None, expression
        matchers = dict(re.findall(r'(\w+)=~?"([^"]*)"', found[1]))
        assert matchers.keys() <= shipped
        assert any(re.fullmatch(value, "") is None for value in matchers.values()), expression


@pytest.mark.system
def test_prometheus_takes_its_configuration() -> None:
    done = promtool("check", "config", "--syntax-only", COMPOSE / "prometheus" / "prometheus.yml")
    assert done.returncode == 0, done.stdout + done.stderr


def test_prometheus_knows_everybody_by_the_name_of_its_certificate() -> None:
    config = load_yaml(COMPOSE / "prometheus" / "prometheus.yml")
    jobs = {job["job_name"]: job for job in config["scrape_configs"]}
    for name in ("cloudless-coordinator", "etcd"):
        assert jobs[name]["tls_config"]["server_name"] == ANY_COORDINATOR
        assert jobs[name]["static_configs"][0]["targets"] == [f"coordinator-{n}:9090" for n in (1, 2, 3)]
    for number in (1, 2, 3):
        job = jobs[f"cloudless-agent-{number}"]
        assert job["tls_config"]["server_name"] == server_name(IdentityKind.AGENT, f"agent-{number}")
        assert job["static_configs"][0]["targets"] == [f"agent-{number}:9092"]
        assert {"target_label": "job", "replacement": "cloudless-agent"} in job["relabel_configs"]


@pytest.mark.system
def test_alertmanager_takes_its_configuration() -> None:
    file = COMPOSE / "alertmanager" / "alertmanager.yml"
    done = subprocess.run(
        [require("amtool"), "check-config", str(file)], capture_output=True, text=True, timeout=DEADLINE_S
    )
    assert done.returncode == 0, done.stdout + done.stderr


def test_alertmanager_notifies_declared_receivers_and_refers_to_existing_alerts() -> None:
    config = load_yaml(COMPOSE / "alertmanager" / "alertmanager.yml")
    declared = {one["name"] for one in config["receivers"]}
    routes = [config["route"], *config["route"]["routes"]]
    assert {route["receiver"] for route in routes} <= declared
    alerts = {rule["alert"] for group in load_yaml(RULES)["groups"] for rule in group["rules"]}
    assert set(re.findall(r"Cloudless\w+", str(config["inhibit_rules"]))) <= alerts


def test_a_coordinator_that_is_down_is_not_shown_in_green() -> None:
    (panel,) = [panel for file in FILES for panel in load(file)["panels"] if panel["title"] == "Coordinators down"]
    assert panel["targets"][0]["expr"].startswith('count(up{job="cloudless-coordinator"} == 0)')
    steps = panel["fieldConfig"]["defaults"]["thresholds"]["steps"]
    assert [(step["value"], step["color"]) for step in steps] == [(None, "green"), (1, "yellow"), (2, "red")]
