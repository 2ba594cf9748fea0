"""Services that join another service's namespaces become sidecars."""

from functools import partial

import pytest

from tests.unit.core.compose.converting import Converted


@pytest.fixture
def convert(tmp_path):
    return partial(Converted, tmp_path)


def project(client, vpn=""):
    return f"""
    services:
      client: {{image: client, {client}}}
      vpn: {{image: vpn, {vpn}}}
      other: {{image: other}}
    """


@pytest.mark.parametrize(
    ("mode", "vpn"), [("service:vpn", ""), ("container:shop-vpn-1", ""), ("container:tunnel", "container_name: tunnel")]
)
def test_a_service_in_the_network_of_another_service_has_no_network_settings_of_its_own(convert, mode, vpn):
    made = convert(project(f"network_mode: '{mode}', container_name: app, expose: [80]", vpn))
    client = made["client"]
    assert client["sidecarOf"] == {"workload": "vpn", "network": True}
    assert client["after"] == [{"workload": "vpn", "condition": "STARTED"}]
    assert client["placement"]["group"] == made["vpn"]["placement"]["group"]
    assert not client.keys() & {"aliases", "discoverPorts", "dns", "hostname", "ports"}
    assert client["networks"] == ["docker-no-network"]
    assert "services.client.network_mode" in made.said("minor")


def test_a_sidecar_that_depends_on_a_healthy_owner_waits_for_it_at_every_start(convert):
    made = convert(project("network_mode: 'service:vpn', depends_on: {vpn: {condition: service_healthy}}"))
    assert made["client"]["sidecarOf"] == {"workload": "vpn", "network": True, "whenReady": True}
    assert made.needs.restarts == {"client": ["vpn"]}


def test_a_service_that_joins_only_the_pid_and_ipc_namespaces_keeps_its_network(convert):
    made = convert(project("pid: 'service:vpn', ipc: 'service:vpn', ports: ['81:80']", "ipc: shareable"))
    assert made["client"]["sidecarOf"] == {"workload": "vpn", "pid": True, "ipc": True}
    assert (made["client"]["ports"][0]["publish"], made["vpn"]["shareableIpc"]) == (81, True)


def test_the_routers_of_a_sidecar_become_routes_of_its_owner(convert):
    labels = (
        "{traefik.http.routers.a.rule: 'Host(`a.example.com`)', traefik.http.services.a.loadbalancer.server.port: 81}"
    )
    made = convert(project(f"network_mode: 'service:vpn', labels: {labels}"))
    ((route,), (port,)) = made["vpn"]["ingress"], made["vpn"]["ports"]
    assert (route["host"], port["containerPort"]) == ("a.example.com", 81)
    assert "ingress" not in made["client"]


@pytest.mark.parametrize(
    ("client", "key", "message"),
    [
        ("network_mode: 'container:elsewhere'", "network_mode", "another service that this project starts"),
        ("network_mode: 'container:shop-client-1'", "network_mode", "another service that this project starts"),
        ("network_mode: 'service:vpn', ports: ['81:80']", "ports", "move it to the service whose network is used"),
        ("network_mode: 'service:vpn', dns: [10.0.0.1]", "dns", "move it to the service whose network is used"),
        ("network_mode: 'service:vpn', hostname: a", "hostname", "move it to the service whose network is used"),
        ("network_mode: 'service:vpn', pid: 'service:other'", "pid", "must refer to the same service"),
        ("network_mode: 'service:vpn', deploy: {mode: global}", "network_mode", "a global service cannot join"),
    ],
)
def test_an_invalid_sidecar_is_rejected_with_one_problem(convert, client, key, message):
    ((path, problem),) = convert(project(client)).said("refused").items()
    assert path == f"services.client.{key}"
    assert message in problem


@pytest.mark.parametrize(("vpn", "is_privileged"), [("", False), ("cap_add: [NET_ADMIN]", True)])
def test_only_the_sidecars_of_a_privileged_owner_request_a_privilege(convert, vpn, is_privileged):
    text = project("network_mode: 'service:other'", vpn).replace("image: other", "image: other, pid: 'service:vpn'")
    made = convert(text)
    assert ["privilegedOwner" in made[service]["sidecarOf"] for service in ("client", "other")] == [is_privileged] * 2
