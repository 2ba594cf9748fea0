"""A coordinator's HTTP API on a port of this machine: its real handlers, over a store in memory."""

from __future__ import annotations

import socket
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any

import aiohttp

from cloudless.adapters.clock_and_ids import RandomIds, SystemClock
from cloudless.adapters.http.messages import HttpResponse
from cloudless.adapters.http.server import HttpServer
from cloudless.coordinator.api.grpc_services import SERVICES
from cloudless.coordinator.api.monitoring.events import EventHandlers
from cloudless.coordinator.api.namespaces import NamespaceHandlers
from cloudless.coordinator.api.network.service_discovery.endpoints import EndpointHandlers
from cloudless.coordinator.api.nodes import NodeHandlers
from cloudless.coordinator.api.rollouts.handlers import RolloutHandlers
from cloudless.coordinator.api.scheduler_settings import SchedulerHandlers
from cloudless.coordinator.api.state_access import StateAccess
from cloudless.coordinator.api.tasks import TaskHandlers
from cloudless.coordinator.api.workloads import WorkloadHandlers
from cloudless.coordinator.httpapi.api_builder import build_api
from cloudless.coordinator.state.cluster_state_replica import Replica
from cloudless.coordinator.state.expiry_leases import RecordLeases, RollingLease
from cloudless.core import keys
from cloudless.core.model import ClusterRecord, Record
from cloudless.errors import Unavailable
from cloudless.ports import Put, Txn
from cloudless.rpc.codec import encode_record
from cloudless.settings import CoordinatorSettings
from tests.harness.builders import build_node
from tests.harness.memory_store import MemoryStore
from tests.harness.store_clients import build_store_clients
from tests.harness.virtual_time import running

MANIFEST = "apiVersion: cloudless/v1\nkind: Workload\nmetadata: {name: web}\nspec: {command: [run], replicas: 2}\n"
PAGE = "/livez"


class AllowAllAuthorizer:
    """Lets everybody do everything, and notes what it was asked."""

    def __init__(self) -> None:
        self.entered: list[str] = []
        self.checked: list[tuple[str, Any]] = []

    def enter(self, method: str, context: Any) -> None:
        self.entered.append(method)

    async def read(self, method: str, message: Any) -> None:
        return None

    def check(self, method: str, message: Any, context: Any) -> None:
        self.checked.append((method, message))


@dataclass
class Served:
    """One coordinator. `outcomes` are what was counted; `handlers` go before the real ones."""

    port: int
    session: aiohttp.ClientSession
    store: MemoryStore
    replica: Replica
    server: HttpServer
    door: Any
    outcomes: list[tuple[str, str]]
    handlers: dict[str, Callable[..., Any]] = field(default_factory=dict)

    @property
    def base(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    async def ask(self, verb: str, path: str, **options: Any) -> tuple[int, Any, Mapping[str, str]]:
        """Return status, JSON and headers."""
        async with self.session.request(verb, self.base + path, **options) as answer:
            text = await answer.text()
            return answer.status, await answer.json(content_type=None) if text else None, answer.headers

    async def put(self, key: str, record: Record) -> int:
        return (await self.store.txn(Txn(then=(Put(key, encode_record(record)),)), timeout_s=1)).revision


@asynccontextmanager
async def serving(door: Any = None, **settings: Any) -> AsyncIterator[Served]:
    """Serve a cluster with one node, n1."""
    clock = SystemClock()
    store = MemoryStore(clock.monotonic_s)
    replica, committer = build_store_clients(store, clock)
    leases = RecordLeases(RollingLease(store, clock), RollingLease(store, clock))
    access = StateAccess("c1", replica, committer, leases, clock, RandomIds())
    parts = {
        "workloads": (WorkloadHandlers(access), RolloutHandlers(access)),
        "nodes": (NodeHandlers(access, lambda node_id: None),),
        "tasks": (TaskHandlers(access),),
        "events": (EventHandlers(access),),
        "names": (EndpointHandlers(access),),
        "cluster": (SchedulerHandlers(access), NamespaceHandlers(access)),
    }
    handlers: dict[str, Callable[..., Any]] = {}

    def resolve(service: str, method: str) -> Callable[..., Any]:
        if method in handlers:
            return handlers[method]
        found = [getattr(part, method) for part in parts.get(service, ()) if hasattr(part, method)]
        if not found:
            raise Unavailable("this part is not served here")
        return found[0]

    outcomes: list[tuple[str, str]] = []
    port, door = free_port(), door or AllowAllAuthorizer()
    given = CoordinatorSettings(node_id="c1", http_address=f"127.0.0.1:{port}", **settings)
    api = build_api(
        given,
        SERVICES,
        resolve,
        door,
        lambda method, outcome, took_s: outcomes.append((method, outcome)),
        lambda: replica.machine.revision,
    )
    server = HttpServer(given.http_address, {PAGE: lambda query: HttpResponse(200, "ok\n")}, api.handle)
    async with running(replica.run(), committer.run()), aiohttp.ClientSession() as session:
        await replica.loaded.wait()
        await server.start()
        try:
            served = Served(port, session, store, replica, server, door, outcomes, handlers)
            await served.put(keys.CLUSTER, ClusterRecord(id="ours"))
            await served.put(keys.node_info("n1"), build_node("n1"))
            yield served
        finally:
            await server.stop()


def free_port() -> int:
    with socket.socket() as probe:
        probe.bind(("127.0.0.1", 0))
        return int(probe.getsockname()[1])


def stub(**fields: Any) -> Any:
    return SimpleNamespace(**fields)
