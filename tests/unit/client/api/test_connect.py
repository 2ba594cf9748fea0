"""`connect` selects a cluster like the CLI, keeps its connection current, and leaves the host program alone."""

import asyncio
import subprocess
import sys
from dataclasses import replace
from types import SimpleNamespace

import pytest
from loguru import logger

import cloudless
from cloudless.adapters.pki import enrollment
from cloudless.client.api.connection_refresh import REFRESH_PERIOD_S, create_refreshing_client
from cloudless.client.connection import ConnectionSettings
from cloudless.client.identity.contexts import Context, ContextConfig, ContextFile
from cloudless.client.transport import rpc_catalog as rpc
from cloudless.client.transport import sync_client
from cloudless.errors import BadCredentials, InvalidSpec, NotFound, Unavailable
from cloudless.rpc.v1 import node_pb2, workload_pb2
from tests.architecture.tree import ROOT

CLOSED = "127.0.0.1:1"


@pytest.fixture
def contexts(coordinator, tmp_path, monkeypatch):
    """Save the current context `shop` for the coordinator, and the context `other` for an unreachable cluster."""
    monkeypatch.setenv("CLOUDLESS_CONFIG", str(tmp_path))
    coordinator.answer(rpc.LIST_WORKLOADS, workload_pb2.ListWorkloadsResponse())
    coordinator.answer(rpc.LIST_NODES, node_pb2.ListNodesResponse())
    shop = Context(name="shop", coordinators=(coordinator.address,), namespace="from-context", cluster_id="c1")
    other = Context(name="other", coordinators=(CLOSED,), cluster_id="c2")
    ContextFile().save(ContextConfig({"shop": shop, "other": other}, "shop"))
    return ContextFile()


def test_an_argument_overrides_the_environment_which_overrides_the_context(contexts, coordinator, monkeypatch):
    def list_workloads(**arguments):
        with cloudless.connect(**arguments) as cluster:
            cluster.workloads.list()
        return coordinator.requests[-1].namespace

    assert list_workloads() == "from-context"
    monkeypatch.setenv("CLOUDLESS_NAMESPACE", "from-variable")
    monkeypatch.setenv("CLOUDLESS_CONTEXT", "other")
    assert list_workloads(context="shop") == "from-variable"
    monkeypatch.setenv("CLOUDLESS_COORDINATORS", f"{CLOSED} {coordinator.address}")
    assert list_workloads(namespace="from-argument") == "from-argument"


@pytest.mark.parametrize(
    ("arguments", "error"),
    [({"context": "missing"}, NotFound), ({"coordinators": "a:b:c"}, InvalidSpec), ({"timeout": 0}, InvalidSpec)],
)
async def test_invalid_arguments_fail_before_the_first_call(contexts, arguments, error):
    with pytest.raises(error):
        cloudless.connect(**arguments)
    with pytest.raises(error):
        await cloudless.connect_async(**arguments).__aenter__()


@pytest.mark.extended
async def test_the_blocking_api_diagnoses_an_unreachable_cluster_inside_an_event_loop():
    with cloudless.connect(coordinators=[CLOSED]) as cluster, pytest.raises(Unavailable, match="no coordinator is"):
        cluster.nodes.list()
    assert asyncio.get_running_loop().is_running()


class Refreshing:
    """A refreshing client with a virtual clock. Its credentials are recorded, but the connections are plaintext."""

    def __init__(self, monkeypatch):
        self.now_s, self.certificate, self.used = 0.0, b"first", []
        open_channel = sync_client._open

        def record(address, credentials):
            self.used.append(credentials.chain_pem)
            return open_channel(address, None)

        monkeypatch.setattr(sync_client, "_open", record)
        monkeypatch.setattr(ConnectionSettings, "credentials", lambda _: self._load_credentials())
        self.client = create_refreshing_client(ConnectionSettings(), lambda: self.now_s)

    def _load_credentials(self):
        if self.certificate is None:
            raise BadCredentials("the file is unreadable")
        return SimpleNamespace(chain_pem=self.certificate, roots_pem=b"")

    def call_after(self, seconds):
        self.now_s += seconds
        self.client.call(rpc.LIST_NODES, node_pb2.ListNodesRequest())


@pytest.fixture
def refreshing(contexts, monkeypatch):
    refreshing = Refreshing(monkeypatch)
    with refreshing.client:
        refreshing.call_after(0)
        yield refreshing


def test_a_long_lived_client_reconnects_only_with_a_renewed_certificate(refreshing):
    refreshing.call_after(REFRESH_PERIOD_S)
    refreshing.certificate = None
    refreshing.call_after(REFRESH_PERIOD_S)
    refreshing.certificate = b"second"
    refreshing.call_after(REFRESH_PERIOD_S - 1)
    assert refreshing.used == [b"first"]
    refreshing.call_after(1)
    assert refreshing.used == [b"first", b"second"]


def test_a_long_lived_client_keeps_renewing_its_own_context_after_a_switch(refreshing, contexts, coordinator):
    contexts.save(contexts.load().use("other"))
    refreshing.certificate = b"second"
    refreshing.call_after(REFRESH_PERIOD_S)
    assert (refreshing.used, refreshing.client.addresses) == ([b"first", b"second"], (coordinator.address,))


def test_a_long_lived_client_ignores_a_login_to_another_cluster_under_the_same_name(refreshing, contexts):
    config = contexts.load()
    contexts.save(config.with_context(replace(config.get("shop"), cluster_id="c3"), current=True))
    refreshing.certificate = b"second"
    refreshing.call_after(REFRESH_PERIOD_S)
    assert refreshing.used == [b"first"]


HOST_PROGRAM = """
import asyncio, logging, os, signal, subprocess, sys
import cloudless.client
from cloudless.client import progress
assert not [name for name in sys.modules if name.startswith(("grpc", "cloudless.client.api"))]

loop = asyncio.new_event_loop()
asyncio.set_event_loop(loop)
environment = dict(os.environ)
signal.signal = None
connect = cloudless.connect
if (worker := os.fork()) == 0:
    os._exit(len(list(connect(coordinators=sys.argv[1]).workloads.logs("web"))))
assert os.waitstatus_to_exitcode(os.waitpid(worker, 0)[1]) == 1

with cloudless.connect(coordinators=sys.argv[1]) as cluster:
    assert [line.text for line in cluster.workloads.logs("web")] == ["hello"]
    lines = cluster.workloads.logs("web")
    next(lines)
    subprocess.run(["/bin/true"], preexec_fn=lambda: None, check=True)

    import grpc
    with grpc.secure_channel(sys.argv[1].split(",")[1], grpc.ssl_channel_credentials()) as channel:
        assert "SSL" in channel.unary_unary("/tls/to-a-plaintext-port").future(b"").exception().details()
try:
    cloudless.connect(coordinators="127.0.0.1:1").nodes.list()
except cloudless.errors.Unavailable:
    print("unavailable")
assert (asyncio.get_event_loop(), dict(os.environ), logging.root.handlers) == (loop, environment, [])
assert not {"click", "rich", "loguru", "cloudless.cli", "cloudless.client.compose.up"} & set(sys.modules)
"""


@pytest.mark.extended
def test_the_library_loads_lazily_prints_nothing_and_changes_no_global_state(coordinator):
    coordinator.answer(rpc.READ_LOGS, [workload_pb2.ReadLogsResponse(data=b"hello\n")])
    command = [sys.executable, "-c", HOST_PROGRAM, f"{CLOSED},{coordinator.address}"]
    environment = {"CLOUDLESS_CONFIG": "/nonexistent"}
    result = subprocess.run(command, cwd=ROOT, env=environment, capture_output=True, text=True, check=False)
    assert (result.stderr, result.stdout, result.returncode) == ("", "unavailable\n", 0)


async def test_a_certificate_renewal_logs_nothing_if_a_coordinator_is_down():
    async def renew(address):
        if address == "down":
            raise Unavailable("connection refused")
        return "credentials"

    messages = []
    sink = logger.add(messages.append, level="TRACE")
    try:
        assert await enrollment._try_addresses(["down", "up"], renew) == "credentials"
    finally:
        logger.remove(sink)
    assert messages == []


def test_an_invalid_credential_is_attributed_to_its_source(monkeypatch):
    with pytest.raises(BadCredentials, match=r"^the argument `credential` contains an incomplete"):
        cloudless.connect(credential="clci1.abc")
    monkeypatch.setenv("CLOUDLESS_CREDENTIAL", "clci1.abc")
    with pytest.raises(BadCredentials, match=r"^CLOUDLESS_CREDENTIAL contains an incomplete"):
        cloudless.connect()
