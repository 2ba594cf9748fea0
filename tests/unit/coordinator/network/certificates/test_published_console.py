"""Publishing the console: the reservation of its host name, the recipients of its key, and its status."""

import asyncio
from contextlib import asynccontextmanager
from dataclasses import replace
from types import SimpleNamespace

import pytest

from cloudless import __version__
from cloudless.agent.network.local_service_map import decode_secrets
from cloudless.coordinator.agents.service_map.proxy_secret_cache import SecretsSource
from cloudless.coordinator.api.network.console_address import ConsoleAddressHandlers
from cloudless.core import keys
from cloudless.core.model import (
    ClusterRecord,
    CoordinatorRecord,
    IdentityRecord,
    NetworkRecord,
    NodeNetwork,
    Port,
    Role,
    Route,
    ServicePort,
    ServiceSpec,
)
from cloudless.core.monitoring.problems.console_problems import find_console_problems
from cloudless.core.network.certificates.certificate_catalog import find_issued, list_custom
from cloudless.core.network.console.coordinator_hosts import list_unverified, plan_hosts
from cloudless.core.network.console.publication import CONSOLE_NAMESPACE, find_published_console
from cloudless.core.network.console.status import START_TIMEOUT_MS
from cloudless.core.network.external_access.endpoint_reservations import guard_claims
from cloudless.core.network.service_map import ProxyConsole
from cloudless.core.plan import Change
from cloudless.core.versions import level_of
from cloudless.errors import Conflict, InvalidSpec
from cloudless.rpc.v1 import console_address_pb2 as pb
from cloudless.rpc.v1.common_pb2 import WriteOptions
from tests.harness.builders import build_node, build_workload
from tests.harness.virtual_time import running, virtually
from tests.unit.coordinator.identity.serving import CLUSTER_ID, context
from tests.unit.coordinator.network.certificates.rig import later, rigged
from tests.unit.coordinator.network.certificates.service_fixtures import own

HOST = "console.team.localhost"
WILDCARD = "*.team.localhost"


@asynccontextmanager
async def two_hosts(folder):
    """Yield a cluster with the coordinator host c1 and the worker n1."""
    async with rigged(folder) as rig:
        await rig.put(keys.CLUSTER, ClusterRecord(id=CLUSTER_ID, feature_level=level_of(__version__)))
        coordinator = CoordinatorRecord(id="c1", api_address="10.0.0.1:8080", http_address="10.0.0.1:8081")
        await rig.put(keys.coordinator("c1"), coordinator)
        await enroll(rig, Role.COORDINATOR, "c1")
        for name in ("c1", "n1"):
            await enroll(rig, Role.AGENT, name)
            await report(rig, name)
        yield rig


async def enroll(rig, role, name, **fields):
    await rig.put(keys.identity(role.value.lower(), name), IdentityRecord(name=name, role=role, **fields))


async def report(rig, node_id, address="10.0.0.1:8090", **network):
    await rig.cluster.set_reachable(node_id, True)
    await rig.put(keys.node_info(node_id), build_node(node_id, address=address, network=NodeNetwork(**network)))


async def call(rig, method, **fields):
    handlers = ConsoleAddressHandlers(SimpleNamespace(access=rig.service.access, issuer=rig.service.issuer))
    return await getattr(handlers, method)(getattr(pb, f"{method}Request")(**fields), context())


async def publish(rig, host=HOST, **fields):
    return await call(rig, "PublishConsole", host=host, **fields)


async def verify_candidates(rig, members=("c1",)):
    (put,) = plan_hosts(rig.view, members, [candidate.node for candidate in list_unverified(rig.view)]).puts
    await rig.put(put.key, put.record)


async def read_secrets(rig, node_id):
    source, built = SecretsSource(rig.view, rig.builder(), rig.clock), asyncio.Event()
    async with running(source.run(built.set)):
        await built.wait()
        return decode_secrets(source.find_for(node_id).encoded)


def build_publisher(port):
    return build_workload(
        ports=(Port(name="web"),), service=ServiceSpec(ports=(ServicePort(name="web", published=port),))
    )


@virtually
async def test_invalid_requests_and_dry_runs_store_nothing(tmp_path):
    async with two_hosts(tmp_path) as rig:
        for host in ("", "*", WILDCARD, "10.0.0.1", f"http://{HOST}", f"{HOST}/admin", f"{HOST}:70000", "{env.HOME}"):
            with pytest.raises(InvalidSpec, match="host"):
                await publish(rig, host)
        for fields in ({"tls": "ROUTE_TLS_NONE"}, {"tls": 99}, {"tls": "ROUTE_TLS_OWN"}, {"private_key": "x"}):
            with pytest.raises(InvalidSpec):
                await publish(rig, **fields)
        plan = await publish(rig, "https://Console.Example.com./", dry_run=True)
        assert (plan.host, plan.certificate_source, plan.addresses) == ("console.example.com", "ACME", ["10.0.0.1"])
        assert (await call(rig, "GetConsoleStatus")).state == "PRIVATE"


@virtually
async def test_requests_take_effect_once_and_only_a_new_host_ends_sessions(tmp_path):
    async with two_hosts(tmp_path) as rig:
        await publish(rig, tls="ROUTE_TLS_INTERNAL", options=WriteOptions(request_id="first"))
        first = find_published_console(rig.view)
        rig.clock.ahead_ms += 1000
        assert not (await publish(rig)).changed
        await publish(rig, f"{HOST}:8443")
        assert find_published_console(rig.view) == replace(first, port=8443)
        with pytest.raises(Conflict, match="already published"):
            await publish(rig, "other.localhost", if_private=True)
        assert (await publish(rig, "other.localhost")).replaced_host == HOST
        assert find_published_console(rig.view).published_at_ms > first.published_at_ms
        assert [(await call(rig, "UnpublishConsole")).changed for _ in range(2)] == [True, False]
        await publish(rig, tls="ROUTE_TLS_INTERNAL", options=WriteOptions(request_id="first"))
        assert find_published_console(rig.view) is None


@pytest.mark.parametrize(
    "workload",
    [
        *(build_workload(service=ServiceSpec(routes=(Route(hosts=(host,)),))) for host in (HOST, WILDCARD)),
        build_publisher(443),
        build_workload(ports=(Port(name="web", host_port=80),)),
    ],
    ids=["route", "wildcard", "published-port", "host-port"],
)
@virtually
async def test_a_workload_conflicts_with_the_console_in_either_order(tmp_path, workload):
    async with two_hosts(tmp_path) as rig:
        await publish(rig)
        await verify_candidates(rig)
        with pytest.raises(Conflict, match=r"console is published|port of the proxy on c1"):
            guard_claims(rig.view, Change(), [(None, workload)], lambda namespace: True)
        await call(rig, "UnpublishConsole")
        guard_claims(rig.view, Change(), [(None, workload)], lambda namespace: True)
        await rig.put(keys.workload("default", "web"), workload)
        with pytest.raises(Conflict, match="workload default/web"):
            await publish(rig)


@pytest.mark.parametrize("order", [1, -1])
@virtually
async def test_a_concurrent_custom_certificate_conflicts_with_the_console(tmp_path, order):
    async with two_hosts(tmp_path) as rig:
        requests = [publish(rig), rig.call("SetCertificate", **own(rig, WILDCARD))][::order]
        results = await asyncio.gather(*requests, return_exceptions=True)
        assert sum(isinstance(result, Conflict) for result in results) == 1
        assert bool(list_custom(rig.view)) != bool(find_published_console(rig.view))


@virtually
async def test_the_console_never_shares_a_key_with_a_route(tmp_path):
    async with two_hosts(tmp_path) as rig, rig.leading():
        await rig.route(HOST)
        await later(rig)
        route_key = (await rig.served())[HOST].key
        await rig.route("app.localhost")
        await publish(rig)
        await later(rig)
        assert (await read_secrets(rig, "c1")).console == ProxyConsole(host=HOST)

        await verify_candidates(rig)
        assert (await read_secrets(rig, "c1")).console.certificate.key != route_key
        worker = await read_secrets(rig, "n1")
        assert worker.console == ProxyConsole(host=HOST)
        assert [certificate.hosts for certificate in worker.certificates] == [("app.localhost",)]

        await rig.put(keys.NETWORK, NetworkRecord(proxy_labels={"edge": "true"}))
        console_only = await read_secrets(rig, "c1")
        assert (console_only.certificates, console_only.console.upstreams) == ((), ("10.0.0.1:8081",))

        await call(rig, "UnpublishConsole")
        assert find_issued(rig.view, HOST).key is None


@pytest.mark.parametrize(
    "change",
    [
        lambda rig: enroll(rig, Role.AGENT, "c1", enrolled_at_ms=5),
        lambda rig: enroll(rig, Role.COORDINATOR, "c1", revoked_at_ms=5),
        lambda rig: verify_candidates(rig, members=("c2",)),
    ],
    ids=["agent-replaced", "coordinator-revoked", "coordinator-removed"],
)
@virtually
async def test_a_node_stops_receiving_the_key(tmp_path, change):
    async with two_hosts(tmp_path) as rig:
        await publish(rig)
        await verify_candidates(rig)
        assert (await read_secrets(rig, "c1")).console.upstreams
        await change(rig)
        assert (await read_secrets(rig, "c1")).console == ProxyConsole(host=HOST)


@virtually
async def test_an_agent_is_verified_at_the_address_of_the_coordinator_but_not_through_a_published_port(tmp_path):
    async with two_hosts(tmp_path) as rig:
        await publish(rig)
        await report(rig, "c1", "10.0.0.9:5000")
        assert [(node.id, address) for node, address in list_unverified(rig.view)] == [("c1", "10.0.0.1:5000")]
        await rig.put(keys.workload("default", "web"), build_publisher(5000))
        assert list_unverified(rig.view) == []


@virtually
async def test_a_custom_certificate_belongs_to_the_console_alone(tmp_path):
    async with two_hosts(tmp_path) as rig:
        files = own(rig, WILDCARD)
        await rig.route("app.team.localhost")
        await publish(rig, certificate=files["chain"], private_key=files["private_key"])
        await verify_candidates(rig)
        assert (await read_secrets(rig, "c1")).console.certificate.chain == files["chain"]
        assert await rig.served() == {}
        with pytest.raises(InvalidSpec, match="valid for other"):
            await publish(rig, "other.localhost", tls="ROUTE_TLS_OWN")
        with pytest.raises(InvalidSpec, match="namespace"):
            await rig.call("DeleteCertificate", namespace=CONSOLE_NAMESPACE, name="console", force=True)
        await call(rig, "UnpublishConsole")
        assert list_custom(rig.view) == []


@virtually
async def test_the_status_follows_the_reports_of_the_proxy(tmp_path):
    async def observe():
        problems = find_console_problems(rig.view, rig.clock.wall_ms())
        return (await call(rig, "GetConsoleStatus")).state, " ".join(problem.message for problem in problems)

    async with two_hosts(tmp_path) as rig, rig.leading():
        await publish(rig)
        await verify_candidates(rig)
        await later(rig)
        await report(rig, "c1", https_port=443)
        assert await observe() == ("STARTING", "")
        await report(rig, "c1", proxy_fault="port 443 is in use")
        assert (await observe())[1].endswith("unavailable: node c1 does not serve the console: port 443 is in use")
        await report(rig, "c1", https_port=443, console_host=HOST)
        assert await observe() == ("READY", "")
        assert (await call(rig, "GetConsoleStatus")).url == f"https://{HOST}"

        await rig.put(keys.coordinator("n1"), CoordinatorRecord(id="n1", api_address="10.0.0.2:8080"))
        await later(rig, START_TIMEOUT_MS)
        assert (await observe())[0] == "DEGRADED"
        await rig.cluster.set_reachable("c1", False)
        await later(rig)
        assert (await observe())[0] == "UNAVAILABLE"


@virtually
async def test_the_console_can_be_unpublished_while_the_store_is_full(tmp_path):
    async with two_hosts(tmp_path) as rig:
        await publish(rig)
        async with rig.leading():
            await later(rig)
        rig.cluster.memory.full = True
        await call(rig, "UnpublishConsole")
        assert (find_published_console(rig.view), find_issued(rig.view, HOST)) == (None, None)
