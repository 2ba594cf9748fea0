"""Everything that coordinators and agents serve is called as every kind of caller, over real TLS: the answers are those
that docs/reference/access.md promises. A method, path or page without a row fails."""

import asyncio
import json
import re
import ssl
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass

import aiohttp
import grpc
import grpc.aio
import pytest
from google.protobuf import message_factory
from grpc_health.v1 import health_pb2
from grpc_reflection.v1alpha import reflection_pb2

from cloudless.adapters.grpc.server import GrpcServer
from cloudless.adapters.http.messages import HttpResponse
from cloudless.adapters.http.server import HttpServer
from cloudless.adapters.pki.coordinator_credentials import ensure_coordinator_credentials
from cloudless.adapters.pki.identity_dir import IdentityDir
from cloudless.adapters.pki.server_tls_context import ServerContext
from cloudless.agent.api.authorizer import CoordinatorAuthorizer
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.httpapi.api import DOCUMENT_PATH
from cloudless.coordinator.httpapi.api_builder import build_api
from cloudless.coordinator.httpapi.health import PAGES
from cloudless.coordinator.httpapi.routes import build_routes
from cloudless.coordinator.identity.authorizer import Authorizer
from cloudless.core.identity.access_rules import PACKAGE
from cloudless.core.identity.identity_uri import IdentityKind, server_name
from cloudless.core.identity.trusted_coordinators import EnrolledCoordinators, list_coordinators
from cloudless.core.model import Role
from cloudless.rpc.call_cancellation import preserve_status
from cloudless.rpc.v1 import (
    agent_backup_pb2,
    agent_pb2,
    agent_request_log_pb2,
    agent_snapshot_pb2,
    agent_usage_pb2,
    agent_wal_pb2,
    artifact_pb2,
    node_storage_pb2,
)
from cloudless.settings import CoordinatorSettings
from generators.reference.access import render_access_reference
from tests.architecture.tree import ROOT
from tests.harness.builders import TestCluster
from tests.unit.coordinator.httpapi.serving import free_port
from tests.unit.coordinator.identity.authorizer_fixtures import NOW_MS, OURS, THEIRS, build, enrol
from tests.waiting import DEADLINE_S

OWN, OTHER = "team-a", "team-b"
ROW = re.compile(r"\| `([^`]+)` \| (\w+) \| (\w+) \| (\w+) \| (\w+) \|")
ROLES = ["viewer", "operator", "admin"]
OF_AGENTS = [
    agent_pb2.DESCRIPTOR.services_by_name[f"Agent{name}Service"]  # beside the one that coordinators serve to agents
    for name in ("Log", "Exec", "Port", "Volume")
]
OF_AGENTS.append(artifact_pb2.DESCRIPTOR.services_by_name["AgentArtifactService"])
OF_AGENTS.append(agent_backup_pb2.DESCRIPTOR.services_by_name["AgentBackupService"])
OF_AGENTS.append(node_storage_pb2.DESCRIPTOR.services_by_name["AgentStorageService"])
OF_AGENTS.append(agent_snapshot_pb2.DESCRIPTOR.services_by_name["AgentSnapshotService"])
OF_AGENTS.append(agent_wal_pb2.DESCRIPTOR.services_by_name["AgentWalService"])
OF_AGENTS.append(agent_request_log_pb2.DESCRIPTOR.services_by_name["AgentRequestLogService"])
OF_AGENTS.append(agent_usage_pb2.DESCRIPTOR.services_by_name["AgentUsageService"])
OF_ALL = [*health_pb2.DESCRIPTOR.services_by_name.values(), *reflection_pb2.DESCRIPTOR.services_by_name.values()]
BY_ID = {
    *(f"TaskService/{name}" for name in ("GetTask", "RestartTask", "StopTask", "ExecTask", "ForwardPort")),
    *(f"TaskService/{name}" for name in ("ExecTaskAsUser", "CopyTaskFiles", "ListTaskProcesses", "GetTaskImage")),
    *(f"TaskService/{name}" for name in ("SignalTask", "SetTaskStopTimeout")),
    "NetworkService/ExplainRoute",
    *(f"PreviewService/{name}" for name in ("PreparePreview", "DeletePreview", "ListPreviews")),
    *(f"NotificationService/{name}" for name in ("SilenceProblem", "UnsilenceProblem")),
}
"""These methods specify no namespace. The authorizer admits them, and their handlers reject objects
in other namespaces (see `test_visibility`, `test_task_commands`, `test_silences` and `test_network`)."""
REFUSED = {grpc.StatusCode.PERMISSION_DENIED, grpc.StatusCode.UNAUTHENTICATED}


@dataclass(frozen=True)
class Row:
    """What the page says of one call."""

    role: str
    bound: str
    agent: str
    coordinator: str


@dataclass
class Caller:
    """`kind` is the column of a machine or the role of a user. "" has the permissions of an anonymous caller."""

    kind: str
    credentials: object = None
    bound: bool = False

    def may(self, row, *, own):
        """Return whether a row lets it make a call that is about its own namespace or itself, or about others."""
        if row.role == "anyone":
            return True
        if self.kind in ("agent", "coordinator"):
            word = getattr(row, self.kind)
            return word == "yes" or (word == "self" and own)
        if self.kind not in ROLES or row.role not in ROLES or ROLES.index(self.kind) < ROLES.index(row.role):
            return False
        return not self.bound or row.bound == "yes" or (row.bound == "own" and own)


def read_page():
    text = (ROOT / "docs" / "reference" / "access.md").read_text(encoding="utf-8")
    return {name: Row(*cells) for name, *cells in ROW.findall(text)}


def test_the_page_is_fresh():
    held = (ROOT / "docs" / "reference" / "access.md").read_text(encoding="utf-8")
    assert held == render_access_reference(), "python -m generators.reference"


def build_callers(cluster):
    """Enrol one of every kind."""
    callers = {"nobody": Caller(""), "foreign": Caller("", build(IdentityKind.COORDINATOR, "c2", THEIRS))}
    people = [(role, bound) for role in ROLES for bound in (False, True) if not (role == "admin" and bound)]
    for role, bound in people:
        name = f"{'bound-' * bound}{role}"
        callers[name] = Caller(role, build(IdentityKind.PERSON, name), bound)
        enrol(cluster, callers[name].credentials, Role[role.upper()], namespaces=(OWN,) if bound else ())
    machines = ((IdentityKind.AGENT, Role.AGENT), (IdentityKind.COORDINATOR, Role.COORDINATOR))
    for kind, role in machines:
        callers[kind.value] = Caller(kind.value, build(kind, "m1"))
        enrol(cluster, callers[kind.value].credentials, role)
    for kind, role in (*machines, (IdentityKind.PERSON, Role.ADMIN)):
        callers[f"revoked-{kind.value}"] = Caller("", build(kind, "gone"))
        enrol(cluster, callers[f"revoked-{kind.value}"].credentials, role, revoked_at_ms=1)
    return callers


def answering(method):
    """Return a handler that answers whatever it is asked with an empty message."""
    answer = message_factory.GetMessageClass(method.output_type)

    async def one(request, context):
        return answer()

    async def stream(request, context):
        if method.client_streaming:
            async for _ in request:
                break
        yield answer()

    return stream if method.server_streaming else one


def find_handler(service):
    return lambda name: answering(service.methods_by_name[name])


@dataclass
class Served:
    api: str
    open: str
    agent: str
    http: int


@asynccontextmanager
async def serving(cluster, folder):
    guard = Authorizer(lambda: cluster.machine, lambda: "ours")
    enrolled = EnrolledCoordinators(1, list_coordinators(cluster.machine.identities))
    async with AsyncExitStack() as stack:
        own, door = build(IdentityKind.COORDINATOR, "c1"), f"127.0.0.1:{free_port()}"
        server = GrpcServer("127.0.0.1:0", "c1", credentials=lambda: own, authorizer=guard, open_address=door)
        for service in SERVICES.values():
            server.add(service, find_handler(service))
        api = await server.start()
        stack.push_async_callback(server.stop, 0)

        node = build(IdentityKind.AGENT, "n1")
        authorizer = CoordinatorAuthorizer(lambda: enrolled)
        authorizer.is_wal_receiver = lambda node_id: node_id == "m1"
        authorizer.has_snapshot_offer = lambda node_id: node_id == "m1"
        agent = GrpcServer("127.0.0.1:0", "n1", credentials=lambda: node, authorizer=authorizer)
        for service in OF_AGENTS:
            agent.add(service, find_handler(service))
        agent_port = await agent.start()
        stack.push_async_callback(agent.stop, 0)

        directory = IdentityDir(folder / "c1")
        ensure_coordinator_credentials(OURS, "c1", directory, NOW_MS)
        settings = CoordinatorSettings(node_id="c1", http_address=f"127.0.0.1:{free_port()}")
        rest = build_api(
            settings,
            SERVICES,
            lambda key, name: answering(SERVICES[key].methods_by_name[name]),
            guard,
            lambda method, outcome, took_s: None,
            lambda: 0,
        )
        tls = ServerContext(directory, ssl.CERT_OPTIONAL).context
        pages = dict.fromkeys(PAGES, lambda query: HttpResponse(200, "ok\n"))
        http = HttpServer(settings.http_address, pages, rest.handle, tls=tls, check_access=rest.check_page_access)
        await http.start()
        stack.push_async_callback(http.stop)
        yield Served(f"127.0.0.1:{api}", door, f"127.0.0.1:{agent_port}", http.port)


def values_of(message, *, own):
    """Return what makes a request one about the caller and its namespace, or about others."""
    namespace, name = (OWN, "m1") if own else (OTHER, "m2")
    manifest = {"apiVersion": "cloudless/v1", "kind": "Workload", "metadata": {"name": "web", "namespace": namespace}}
    wanted = {
        "namespace": namespace,
        "coordinator_id": name,
        "node_id": name,
        "manifest": json.dumps({**manifest, "spec": {"command": ["run"]}}),
    }
    return {field: value for field, value in wanted.items() if field in message.fields_by_name}


def build_request(method, *, own):
    request = message_factory.GetMessageClass(method.input_type)()
    for field, value in values_of(method.input_type, own=own).items():
        setattr(request, field, value)
    if method.full_name == f"{PACKAGE}AgentService.Session":
        request.hello.info.id = "m1" if own else "m2"
    if method.name in ("PushArtifact", "StageImage"):
        request.begin.namespace = OWN if own else OTHER
    return request


def open_channel(served, caller, *, to_agent):
    name = server_name(IdentityKind.AGENT, "n1") if to_agent else "coordinator.cloudless"
    options = [("grpc.ssl_target_name_override", name), ("grpc.use_local_subchannel_pool", 1)]
    held = caller.credentials
    if held is None:
        ours = build(IdentityKind.PERSON, "unknown")
        return grpc.aio.secure_channel(served.open, grpc.ssl_channel_credentials(ours.roots_pem), options)
    address = served.agent if to_agent else served.api
    return grpc.aio.secure_channel(
        address, grpc.ssl_channel_credentials(held.roots_pem, held.key_pem, held.chain_pem), options
    )


async def is_let_in(channel, service, method, request):
    """Call a method and return whether the authorizer admitted the call, regardless of its result."""
    kinds = {(False, False): "unary_unary", (False, True): "unary_stream", (True, True): "stream_stream"}
    make = getattr(channel, kinds[method.client_streaming, method.server_streaming])
    path = f"/{service.full_name}/{method.name}"
    call = make(path, lambda message: message.SerializeToString(), lambda raw: raw)
    if method.client_streaming:
        started = preserve_status(call(timeout=DEADLINE_S))
        with suppress(asyncio.InvalidStateError, grpc.aio.AioRpcError):  # reading raises the reason
            await started.write(request)
            await started.done_writing()
    else:
        started = call(request, timeout=DEADLINE_S)
    try:
        if method.server_streaming:
            await started.read()
            started.cancel()
        else:
            await started
    except grpc.aio.AioRpcError as error:
        if error.code() not in {*REFUSED, grpc.StatusCode.UNIMPLEMENTED}:  # gRPC's health service lists nothing
            raise
        return error.code() not in REFUSED
    return True


@pytest.mark.extended
async def test_every_method_answers_as_the_page_says(tmp_path):
    page, cluster = read_page(), TestCluster()
    callers = build_callers(cluster)
    seen, wrong = set(), []
    async with serving(cluster, tmp_path) as served:
        for who, caller in callers.items():
            if who == "foreign":
                continue  # gets no connection: the next test
            for to_agent, services in ((False, [*SERVICES.values(), *OF_ALL]), (True, OF_AGENTS)):
                if to_agent and caller.credentials is None:
                    continue  # agents have no door for those without a certificate
                async with open_channel(served, caller, to_agent=to_agent) as channel:
                    for service, method in [(one, method) for one in services for method in one.methods]:
                        name = f"{service.full_name}/{method.name}".removeprefix(PACKAGE)
                        for own in (True, False):
                            let_in = await is_let_in(channel, service, method, build_request(method, own=own))
                            if let_in != caller.may(page[name], own=own or name in BY_ID):
                                wrong.append((name, who, "own" if own else "others", let_in))
                        seen.add(name)
    assert wrong == []
    assert seen == {name for name in page if not name.startswith("GET ")}


async def test_another_clusters_certificate_gets_no_connection(tmp_path):
    cluster = TestCluster()
    caller = build_callers(cluster)["foreign"]
    async with asyncio.timeout(DEADLINE_S), serving(cluster, tmp_path) as served:
        for to_agent in (False, True):
            async with open_channel(served, caller, to_agent=to_agent) as channel:
                with pytest.raises(grpc.aio.AioRpcError) as refused:
                    await channel.unary_unary("/grpc.health.v1.Health/Check")(b"", timeout=DEADLINE_S)
                assert refused.value.code() is grpc.StatusCode.UNAVAILABLE


def tls_of(caller, folder):
    context = ssl.create_default_context(cadata=build(IdentityKind.PERSON, "unknown").roots_pem.decode())
    context.check_hostname = False
    if caller.credentials is not None:
        (folder / "caller.pem").write_bytes(caller.credentials.key_pem + caller.credentials.chain_pem)
        context.load_cert_chain(folder / "caller.pem")
    return context


def to_http(route, *, own):
    """Return the path, query and body of a request by a route."""
    values = values_of(route.method.input_type, own=own)
    name = "m1" if own else "m2"
    path = re.sub(r"\{(\w+)\}", lambda found: str(values.pop(found[1], name)), route.path)
    if route.line.raw:
        return path, {}, values.get(route.line.raw, "x")
    return path, values if route.in_query else {}, None if route.in_query else json.dumps(values)


@pytest.mark.extended
async def test_every_path_and_page_over_http_answers_as_the_page_says(tmp_path):
    page, cluster = read_page(), TestCluster()
    callers, routes = build_callers(cluster), build_routes(SERVICES)
    pages = [*PAGES, DOCUMENT_PATH]
    assert {f"GET {path}" for path in pages} == {name for name in page if name.startswith("GET ")}
    wrong = []
    async with serving(cluster, tmp_path) as served:
        for who, caller in callers.items():
            if who == "foreign":
                continue
            connector = aiohttp.TCPConnector(ssl=tls_of(caller, tmp_path))
            async with aiohttp.ClientSession(f"https://127.0.0.1:{served.http}", connector=connector) as session:
                for path in pages:
                    async with session.get(path) as answer:
                        if (answer.status == 200) != caller.may(page[f"GET {path}"], own=True):
                            wrong.append((path, who, answer.status))
                for route in routes:
                    name = route.name.removeprefix(PACKAGE)
                    by_id = "task_id" in route.variables or name in BY_ID
                    for own in (True, False):
                        path, query, body = to_http(route, own=own)
                        async with session.request(
                            route.verb, path, params=query, data=body, headers={"Content-Type": "application/json"}
                        ) as answer:
                            status, text = answer.status, await answer.text()
                        assert status in (200, 401, 403), f"{route.verb} {path}: {text}"
                        if (status == 200) != caller.may(page[name], own=own or by_id):
                            wrong.append((route.verb, path, who, "own" if own else "others", status))
    assert wrong == []
