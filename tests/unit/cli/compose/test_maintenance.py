"""`ingress maintenance`, its Python methods, and what other commands say during maintenance."""

import json

import pytest

import cloudless
from cloudless.client.transport import rpc_catalog
from cloudless.errors import FieldViolation, InvalidSpec
from cloudless.rpc.v1 import network_pb2 as pb
from tests.unit.cli.commands_fixtures import run
from tests.unit.cli.compose.projects import write

SITE = {"urls": ["https://shop.test"], "settings": {"message": "Back\x1b[2J", "allow_from": ["192.0.2.7/32"]}}


@pytest.fixture
def maintenance(coordinator):
    """Run the command. The coordinator answers the polls with `statuses`, and repeats the last one."""

    def run_command(*words, statuses=({"sites": [SITE]},), code=0):
        remaining = [pb.MaintenanceResponse(**status) for status in statuses]
        coordinator.answer(rpc_catalog.SET_MAINTENANCE, pb.MaintenanceResponse(header={"revision": 7}))
        coordinator.answer(rpc_catalog.GET_MAINTENANCE, lambda _: remaining.pop(0) if remaining[1:] else remaining[0])
        result = run(coordinator, "ingress", "maintenance", *words)
        assert result.exit_code == code, (result.output, result.exception)
        return result

    return run_command


def list_switches(coordinator):
    requests = (request for request in coordinator.requests if isinstance(request, pb.SetMaintenanceRequest))
    return [(r.namespace, r.workload, r.enabled, r.message, list(r.allow_from)) for r in requests]


def test_on_waits_for_the_proxies_and_names_what_it_does_not_cover(maintenance, coordinator):
    applied = {"sites": [SITE | {"direct_ports": ["8080/tcp (web)"]}], "unavailable_proxies": ["n3"]}
    statuses = [{}, applied | {"pending_proxies": {"n2": ""}}, applied]
    result = maintenance("on", "shop", "--message", "Back", "--allow-from", "192.0.2.7", statuses=statuses)
    assert list_switches(coordinator) == [("shop", "", True, "Back", ["192.0.2.7"])]
    assert [request.read.min_revision for request in coordinator.requests[-2:]] == [7, 7]
    assert result.stdout.splitlines() == [
        "project shop is in maintenance",
        "page at    https://shop.test",
        "message    Back\\u001b[2J",
        "open to    192.0.2.7/32",
        "to reopen  cloudless ingress maintenance off shop",
    ]
    assert "the proxy on n3 is offline" in result.stderr
    assert "these ports bypass the proxy and stay open: 8080/tcp (web)" in result.stderr


@pytest.mark.parametrize("position", ["on", "off"])
def test_a_pending_proxy_is_not_a_success(maintenance, position):
    status = {"pending_proxies": {"n2": "cannot reload", "n1": ""}}
    result = maintenance(position, "shop", "--wait-timeout", "0", statuses=[status], code=3)
    assert "the proxies on n1, n2 (cannot reload) have not applied the change yet" in result.stderr
    assert not result.stdout


@pytest.mark.parametrize(("position", "sites"), [("on", []), ("off", [SITE])])
def test_a_concurrent_switch_is_not_a_success(maintenance, position, sites):
    assert "in the meantime" in maintenance(position, "shop", statuses=[{"sites": sites}], code=5).stderr


@pytest.mark.parametrize(
    ("words", "target"),
    [([], ("shop", "")), (["My_Blog"], ("my-blog", "")), (["-n", "b"], ("b", "")), (["default/a"], ("default", "a"))],
)
def test_the_target_is_a_project_or_a_qualified_workload(maintenance, coordinator, words, target):
    write({"web": {"image": "x"}})
    document = json.loads(maintenance("off", *words, "-o", "json", statuses=[{}]).stdout)
    assert (document["namespace"], document["workload"], document["enabled"]) == (*target, False)
    assert list_switches(coordinator) == [(*target, False, "", [])]


@pytest.mark.parametrize("words", [["-n", "prod", "web"], ["shop/"], [""], ["shop", "--message", "\udcff"]])
def test_an_unclear_request_is_not_sent(maintenance, coordinator, words):
    write({"web": {"image": "x"}})
    maintenance("on", *words, code=2)
    assert not list_switches(coordinator)


def test_the_list_of_routes_shows_the_message_as_text(coordinator):
    route = {"url": "https://shop.test", "state": "MAINTENANCE", "maintenance": SITE["settings"]}
    coordinator.answer(rpc_catalog.LIST_ROUTES, pb.ListRoutesResponse(routes=[route]))
    cells = run(coordinator, "ingress", "list", "-o", "wide").stdout.split()
    assert cells[-2:] == ["192.0.2.7/32", "Back\\u001b[2J"]


@pytest.mark.usefixtures("cluster")
def test_up_and_down_say_that_the_page_stays(compose, coordinator):
    write({"web": {"image": "x"}})
    assert "maintenance page" not in compose("up", "-d").stderr
    coordinator.answer(rpc_catalog.GET_MAINTENANCE, pb.MaintenanceResponse(sites=[SITE]))
    assert compose("up", "-d").stderr.splitlines()[-1] == (
        "warning: project shop is in maintenance, so visitors of https://shop.test still see the maintenance page; to "
        "end that, run `cloudless ingress maintenance off shop`"
    )
    coordinator.answer(rpc_catalog.GET_MAINTENANCE, pb.MaintenanceResponse(sites=[{}]))
    assert "if you deploy its routes within a day" in compose("down").stderr


def test_the_python_methods_send_the_switch(coordinator):
    coordinator.answer(rpc_catalog.SET_MAINTENANCE, pb.MaintenanceResponse())
    with cloudless.connect(coordinators=[coordinator.address], namespace="shop") as cluster:
        coordinator.answer(rpc_catalog.GET_MAINTENANCE, pb.MaintenanceResponse(sites=[SITE]))
        cluster.routes.start_maintenance(message="Back", allow_from=["192.0.2.7"])
        coordinator.answer(rpc_catalog.GET_MAINTENANCE, pb.MaintenanceResponse())
        cluster.routes.end_maintenance(namespace="blog", workload="web")
    assert list_switches(coordinator) == [("shop", "", True, "Back", ["192.0.2.7"]), ("blog", "web", False, "", [])]


@pytest.mark.parametrize(("allowed", "warns"), [([], True), (["2001:db8::/64"], True), (["192.0.2.0/24"], False)])
def test_a_repeated_command_names_the_addresses_that_it_drops(coordinator, allowed, warns):
    coordinator.answer(rpc_catalog.GET_MAINTENANCE, pb.MaintenanceResponse(sites=[SITE]))
    coordinator.answer(
        rpc_catalog.SET_MAINTENANCE, pb.MaintenanceResponse(sites=[{"settings": {"allow_from": allowed}}])
    )
    stderr = run(coordinator, "ingress", "maintenance", "on", "shop", "--message", "Later").stderr
    assert ("repeat the command with `--allow-from 192.0.2.7/32`" in stderr) is warns


def test_an_error_names_the_flag(coordinator, monkeypatch):
    def reject(*_, **__):
        raise InvalidSpec([FieldViolation("allow_from", "must be an IP address")])

    monkeypatch.setattr("cloudless.client.operations.network.maintenance.start_maintenance", reject)
    result = run(coordinator, "ingress", "maintenance", "on", "shop", "--allow-from", "office")
    assert (result.exit_code, "--allow-from: must be an IP address" in result.stderr) == (2, True)
