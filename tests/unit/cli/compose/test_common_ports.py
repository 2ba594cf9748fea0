"""How `convert`, `plan` and `up` treat a project that publishes a port of the coordinators."""

import json

import pytest

from cloudless.client.operations.cluster import common_ports
from cloudless.client.transport import rpc_catalog
from cloudless.errors import Conflict, FieldViolation
from cloudless.rpc.v1 import objects_pb2
from tests.unit.cli.compose.projects import LEVEL, hold, service, specs, write

COMMAND = "`cloudless cluster free-ports`"
RECORD = {"id": "h1", "api_address": "10.0.0.1:8080", "raft_address": "10.0.0.1:3000"}


class ReservedPorts:
    """Rejects manifests that use a reserved port, until the ports are freed."""

    def __init__(self, coordinator, cluster):
        self.reserved = {8080, 3000, 8090}
        self._coordinator = coordinator
        self._apply = cluster._apply
        coordinator.answer(rpc_catalog.APPLY_WORKLOAD, lambda request: self._reject(request) or self._apply(request))
        coordinator.answer(rpc_catalog.PLAN_WORKLOAD, lambda request: self._reject(request) or self._plan(request))
        coordinator.answer(rpc_catalog.LIST_MEMBERS, rpc_catalog.LIST_MEMBERS.response())
        self.set_status()
        self.set_role(objects_pb2.ROLE_ADMIN)

    def set_status(self, **record):
        status = rpc_catalog.GET_STATUS.response(feature_level=LEVEL, coordinators=[{"record": RECORD | record}])
        self._coordinator.answer(rpc_catalog.GET_STATUS, status)

    def set_role(self, role):
        self._coordinator.answer(rpc_catalog.WHO_AM_I, rpc_catalog.WHO_AM_I.response(name="ann", role=role))

    def free(self, client):
        self.reserved -= {8080, 3000}

    def _reject(self, request):
        problems = [
            FieldViolation(
                f"spec.ports[{index}].publish",
                f"port {number}/tcp is reserved by cloudless (x)",
                f"shop/{name}",
                f"port-reserved/{number}/tcp",
            )
            for name, spec in specs(request.manifest).items()
            for index, port in enumerate(spec.get("ports", ()))
            if (number := port.get("publish") or port.get("hostPort")) in self.reserved
        ]
        return Conflict("rejected", problems=problems) if problems else None

    def _plan(self, request):
        plans = [{"namespace": "shop", "name": name, "action": "unchanged"} for name in specs(request.manifest)]
        return rpc_catalog.PLAN_WORKLOAD.response(workloads=plans)


@pytest.fixture(autouse=True)
def ports(coordinator, cluster, monkeypatch):
    write({"web": {"image": "x", "ports": ["8080:80", "3000:3000"]}, "db": {"image": "x"}})
    ports = ReservedPorts(coordinator, cluster)
    monkeypatch.setattr(common_ports, "free_ports", ports.free)
    return ports


@pytest.mark.parametrize("options", [(), ("--explain",)])
def test_convert_mentions_the_reserved_ports(compose, options):
    assert f"by default, coordinators reserve port 3000, 8080; {COMMAND}" in compose("convert", *options).stderr


def test_convert_does_not_mention_other_ports_or_udp(compose):
    write({"web": {"image": "x", "ports": ["8000:8080", "8080:80/udp"]}})
    assert COMMAND not in compose("convert").stderr


def test_plan_reports_the_step_and_the_services_that_need_it(coordinator, compose):
    hold(coordinator, service("web"), service("db"))
    done = compose("plan", "-o", "json", code=5)
    assert "port 3000, 8080 would be freed for web" in done.stderr
    assert {plan["name"]: plan["action"] for plan in json.loads(done.stdout)} == {"web": "changed", "db": "unchanged"}


def test_plan_still_rejects_a_port_that_cannot_be_freed(compose):
    write({"web": {"image": "x", "ports": ["8080:80", "8090:81"]}})
    stderr = compose("plan", code=5).stderr
    assert "port 8090/tcp is reserved" in stderr
    assert "port 8080/tcp is reserved" not in stderr


def test_up_frees_the_ports_after_an_admin_confirms(compose, terminal, ports):
    done = compose("up", "-d", stdin="y\n")
    assert "An existing firewall rule for an old port will expose the workload" in done.stderr
    assert ports.reserved == {8090}


@pytest.mark.parametrize(
    ("role", "options", "answer"),
    [
        (objects_pb2.ROLE_ADMIN, (), "n\n"),
        (objects_pb2.ROLE_OPERATOR, (), "y\n"),
        (objects_pb2.ROLE_ADMIN, ("-y",), "y\n"),
    ],
)
def test_without_an_admins_confirmation_up_prints_the_command(compose, terminal, ports, role, options, answer):
    ports.set_role(role)
    assert f"an admin must run {COMMAND}" in compose("up", "-d", *options, code=5, stdin=answer).stderr
    assert 8080 in ports.reserved


def test_up_does_not_ask_without_a_terminal(compose, ports):
    assert COMMAND in compose("up", "-d", code=5, stdin="y\n").stderr
    assert 8080 in ports.reserved


def test_up_does_not_ask_if_the_deployment_would_still_fail(compose, terminal, ports):
    write({"web": {"image": "x", "ports": ["8080:80", "8090:81"]}})
    compose("up", "-d", code=5, stdin="y\n")
    assert 8080 in ports.reserved


def test_a_development_cluster_keeps_its_ports(compose, terminal, ports):
    ports.set_status(api_address="127.0.0.1:8080")
    stderr = compose("up", "-d", code=5, stdin="y\n").stderr
    assert "--port FROM=TO" in stderr
    assert COMMAND not in stderr
