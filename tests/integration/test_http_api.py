"""The HTTP API of a real cluster with certificates: through any coordinator, watched over the loss of one."""

from __future__ import annotations

import asyncio
import json
import ssl
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import grpc
import grpc.aio
import pytest

from cloudless.adapters.grpc.channel import server_name_options, to_channel_credentials
from cloudless.adapters.grpc.identity_client import call_identity_service
from cloudless.adapters.pki.csr import build_csr, key_to_pem, new_key
from cloudless.adapters.pki.enrollment import enroll
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.client.transport.rpc_catalog import PLAN_COMPOSE
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.rpc.v1.compose_pb2 import PlanComposeRequest
from tests.integration.cloudless_cli import must, run_cli
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.integration.http_caller import HttpCaller, context_of
from tests.integration.reusable import Reusable
from tests.integration.trusted import identity_dir
from tests.waiting import DEADLINE_S

pytestmark = pytest.mark.integration
WEB = "/v1/workloads/default/web"
NODE_SPEC = "nodes/agent-1/spec"
AGENT = "agent-1"


@pytest.fixture(scope="module")
def reusable(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Reusable[LocalCluster]]:
    spec = ClusterSpec(agents=("agent-1",), tls=True)
    with closing(Reusable(lambda: run_cluster(spec, tmp_path_factory.mktemp("http")))) as clusters:
        yield clusters


@pytest.fixture
def trusted(reusable: Reusable[LocalCluster]) -> LocalCluster:
    return reusable.acquire()


@pytest.fixture
def disposable(reusable: Reusable[LocalCluster]) -> Iterator[LocalCluster]:
    """The cluster for a test that revokes a coordinator, which cannot be undone."""
    with reusable.consume() as cluster:
        yield cluster


def caller(cluster: LocalCluster, name: str, tls: ssl.SSLContext | None = None) -> HttpCaller:
    """Return who asks one coordinator; as the admin if nothing else is said."""
    return HttpCaller(cluster.processes[name].address("http"), tls or cluster.trust.web())


def test_who_calls_is_known_by_its_certificate_and_may_what_its_role_may(trusted: LocalCluster, tmp_path: Path) -> None:
    admin = caller(trusted, COORDINATORS[0])
    me = admin.get("/v1/whoami")
    assert (me["name"], me["role"]) == ("admin", "ROLE_ADMIN")

    nobody = caller(trusted, COORDINATORS[0], context_of(identity_dir(trusted.processes["agent-1"]), shown=False))
    told = nobody.ask("GET", "/v1/nodes")
    assert (told.status, told.json["code"]) == (401, "unauthenticated")
    assert nobody.ask("GET", "/openapi.json").status == 403
    assert nobody.ask("GET", "/livez").status == 200

    agent = caller(trusted, COORDINATORS[1], context_of(identity_dir(trusted.processes["agent-1"])))
    told = agent.ask("PUT", "/v1/workloads", manifest_of("web"))
    assert (told.status, told.json["code"]) == (403, "denied")
    assert agent.get("/v1/whoami")["role"] == "ROLE_AGENT"
    trusted.until(
        lambda: any(
            event["kind"] == "AccessRefused"
            and event["actor"] == "agent/agent-1"
            and "ApplyWorkload" in event["message"]
            for event in admin.get("/v1/events")["events"]
        ),
        "the refusal is an event",
    )

    viewer = caller(trusted, COORDINATORS[2], enrol_over_http(admin, nobody, tmp_path))
    assert viewer.get("/v1/whoami")["namespaces"] == ["default"]
    assert viewer.get("/v1/workloads?namespace=default")["workloads"] == []
    assert viewer.ask("GET", "/v1/workloads?namespace=other").status == 403
    assert viewer.ask("PUT", "/v1/workloads", manifest_of("web")).status == 403
    assert admin.ask("POST", "/v1/identities/person/vera/revoke", {"reason": "left"}).status == 200
    trusted.until(lambda: viewer.ask("GET", "/v1/nodes").status == 401, "who is revoked is nobody")


def test_every_coordinator_plans_a_compose_file(trusted: LocalCluster, tmp_path: Path) -> None:
    (tmp_path / "host.env").write_text("TAG=2\n")
    text = "services: {web: {image: 'web:${TAG}', env_file: FILE}}"
    request = {"project": "shop", "files": {"web.env": "MODE=live"}, "variables": {"TAG": "1"}}
    for name in COORDINATORS:
        body = {**request, "composeFile": text.replace("FILE", "web.env")}
        (service,) = caller(trusted, name).ask("POST", "/v1/compose/plan", body).json["services"]
        assert (service["service"], service["action"]) == ("web", "create")
        assert "image: web:1" in service["manifest"]
    text = text.replace("FILE", str(tmp_path / "host.env"))
    request = PlanComposeRequest(project="shop", namespace="shop", compose_file=text)
    (problem,) = trusted.client().call(PLAN_COMPOSE, request).problems
    assert (problem.service, problem.field, problem.line) == ("web", "services.web.env_file[0]", 1)


def enrol_over_http(admin: HttpCaller, nobody: HttpCaller, folder: Path) -> ssl.SSLContext:
    """Return what vera asks with, a viewer of one namespace, who needed nothing but HTTP to become one."""
    made = admin.ask("POST", "/v1/tokens", {"role": "ROLE_VIEWER", "names": ["vera"], "namespaces": ["default"]})
    assert made.status == 200, made.body
    key = new_key()
    request = {"token": made.json["token"], "name": "vera", "csrPem": build_csr(key)}
    enrolled = nobody.ask("POST", "/v1/enrol", request)
    assert enrolled.status == 200, enrolled.body
    issued = enrolled.json["issued"]
    (folder / "identity.pem").write_text(key_to_pem(key) + issued["chainPem"])
    (folder / "roots.pem").write_text(issued["rootsPem"])
    return context_of(folder)


def test_any_coordinator_accepts_and_serves_a_change(trusted: LocalCluster) -> None:
    first, second, third = (caller(trusted, name) for name in COORDINATORS)
    applied = first.ask("PUT", "/v1/workloads", manifest_of("web", replicas=2), Idempotency_Key="apply-web")
    assert applied.status == 200, applied.body
    again = second.ask("PUT", "/v1/workloads", manifest_of("web", replicas=2), Idempotency_Key="apply-web")
    assert again.json["results"] == applied.json["results"]
    revision = applied.json["header"]["revision"]
    seen = third.ask("GET", f"{WEB}?consistency=stale&minRevision={revision}")
    assert seen.json["workload"]["record"]["spec"]["replicas"] == "2"
    refused = second.ask("PUT", f"{WEB}/scale", {"replicas": 3}, If_Match='"1"')
    assert (refused.status, refused.json["code"]) == (409, "conflict")
    scaled = second.ask("PUT", f"{WEB}/scale", {"replicas": 1}, If_Match=seen.headers["ETag"])
    assert scaled.status == 200, scaled.body
    trusted.until(lambda: third.get(WEB)["workload"]["summary"]["running"] == "1", "it runs")
    task = third.get("/v1/tasks?workload=web&namespace=default")["tasks"][0]
    assert task["desired"]["nodeId"] == "agent-1"
    assert first.ask("DELETE", WEB).status == 200
    trusted.until(lambda: third.ask("GET", WEB).status == 404, "it is gone")
    assert trusted.asked(COORDINATORS[0], "WorkloadService/ApplyWorkload") == 1
    applied_by = [one["actor"] for one in first.get("/v1/events")["events"] if one["kind"] == "WorkloadApplied"]
    assert applied_by == ["person/admin"]


def test_one_coordinator_is_the_leader_for_load_balancers_and_two_are_not(trusted: LocalCluster) -> None:
    leader = trusted.leader()
    for name in COORDINATORS:
        trusted.wait_http(name, "/leader", 200 if name == leader else 503)
        trusted.wait_http(name, "/follower", 503 if name == leader else 200)
        trusted.wait_http(name, "/read-only", 200)
        health = caller(trusted, name).get("/healthz")
        assert (health["ready"], health["leader"], health["coordinator"]) == (True, leader, name)


def test_a_watch_sees_a_change_and_resumes_at_another_coordinator(trusted: LocalCluster) -> None:
    follower, *others = trusted.followers()
    path = "/v1/watch?kinds=node-spec"
    with caller(trusted, follower).watch(path) as watch:
        next(watch.events())
        change_label(trusted, "a")
        assert watch.until_key(NODE_SPEC)["record"]["nodeSpec"]["labels"] == {"seen": "a"}
        trusted.stop(follower)
        rest = list(watch.events())  # raises if the connection was cut off
        assert watch.ended
        assert not [event for event in rest if "code" in event]
    missed = change_label(trusted, "b")
    with caller(trusted, others[0]).watch(path, Last_Event_ID=watch.last_id) as watch:
        change = watch.until_key(NODE_SPEC)
        assert (change["revision"], change["record"]["nodeSpec"]["labels"]) == (missed, {"seen": "b"})
    trusted.start(follower)
    trusted.wait_ready()


def change_label(cluster: LocalCluster, value: str) -> str:
    """Label the node through the leader; return the revision of that."""
    told = caller(cluster, cluster.leader()).ask("PATCH", "/v1/nodes/agent-1", {"setLabels": {"seen": value}})
    assert told.status == 200, told.body
    return str(told.json["header"]["revision"])


async def ask_agent(cluster: LocalCluster, who: str) -> grpc.StatusCode:
    """Ask the agent for the output of a task that it does not have, as a coordinator; return how that ends."""
    held = IdentityDir(identity_dir(cluster.processes[who])).load()
    assert held is not None
    name, address = server_name(IdentityKind.AGENT, AGENT), cluster.processes[AGENT].address()
    async with grpc.aio.secure_channel(address, to_channel_credentials(held), server_name_options(name)) as channel:
        call = channel.unary_stream("/cloudless.rpc.v1.AgentLogService/ReadTaskLogs")(b"", timeout=5)
        return await call.code()


async def test_a_revocation_applies_to_every_endpoint(disposable: LocalCluster, tmp_path: Path) -> None:
    """A revocation also applies to the API of agents and to the health endpoints."""
    first, second, third = COORDINATORS
    token = json.loads(must(run_cli(disposable, "token", "create", "--role", "viewer", "-o", "json")))["token"]
    await enroll(
        IdentityDir(tmp_path), token, "eve", None, [disposable.processes[first].address("enrol")], call_identity_service
    )
    eve = caller(disposable, first, context_of(tmp_path))
    pages = ("/healthz", "/metrics", "/openapi.json")
    assert [eve.ask("GET", path).status for path in pages] == [200] * 3
    assert await ask_agent(disposable, third) is grpc.StatusCode.NOT_FOUND
    for kind, name in (("person", "eve"), ("coordinator", third)):
        must(run_cli(disposable, "identity", "revoke", kind, name))
    async with asyncio.timeout(DEADLINE_S):
        while [eve.ask("GET", path).status for path in pages] != [401] * 3:
            await asyncio.sleep(0.05)
        while await ask_agent(disposable, third) is not grpc.StatusCode.UNAUTHENTICATED:
            await asyncio.sleep(0.05)
    assert await ask_agent(disposable, second) is grpc.StatusCode.NOT_FOUND
    assert eve.ask("GET", "/livez").status == 200
