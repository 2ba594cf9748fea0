"""Whatever is sent to a coordinator, the answer is an answer or a typed error, and the cluster runs on unmoved.

Every method that a coordinator serves is found through the descriptors, so a new one is covered without a word here. A
failed test prints its seed; HOSTILE_SEED draws the same again.
"""

from __future__ import annotations

import asyncio
import os
import random
import threading
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import asynccontextmanager

import grpc
import grpc.aio
import psutil
import pytest

from cloudless.adapters.grpc.server import REQUEST_BYTES_MAX
from cloudless.client.transport.rpc_catalog import APPLY_WORKLOAD, DELETE_WORKLOAD, GET_WORKLOAD
from cloudless.rpc.v1 import (
    agent_pb2,
    workload_pb2,
)
from cloudless.rpc.v1.objects_pb2 import NodeInfo
from cloudless.rpc.v1.workload_pb2 import ApplyWorkloadRequest, GetWorkloadRequest
from tests.integration.cluster import COORDINATORS, LocalCluster, manifest_of
from tests.integration.cluster_spec import ClusterSpec, run_cluster
from tests.integration.hostile_requests_fixtures import (
    _ENDING,
    COSTLY,
    CROWD_S,
    HUGE,
    MANIFESTS,
    MIB,
    NUMBERS,
    PATIENCE_S,
    RPCS,
    RSS_MAX_MB,
    TEXTS,
    Asker,
    Rpc,
    absurd,
    document,
    harmless,
    hello_of,
    megabytes,
    random_bytes,
    rpc_named,
)

pytestmark = pytest.mark.integration

RANDOM_BYTES_EACH = 60
ABSURD_EACH = 60
REFUSALS = (grpc.StatusCode.INVALID_ARGUMENT, grpc.StatusCode.RESOURCE_EXHAUSTED)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[LocalCluster]:
    """A cluster with a node and a running workload."""
    with run_cluster(ClusterSpec(agents=("agent-1",)), tmp_path_factory.mktemp("hostile")) as cluster:
        cluster.apply(manifest_of("calm"))
        cluster.until(lambda: [task.state for task in cluster.tasks("calm")] == ["RUNNING"], "the workload runs")
        yield cluster


@pytest.fixture(autouse=True)
def unmoved(cluster: LocalCluster) -> Iterator[None]:
    """What must be so after every test: the same leader in the same term, memory within bounds, no bug logged."""
    before = cluster.status().header
    logged = {name: logged_bugs(cluster, name) for name in COORDINATORS}
    yield
    for name in COORDINATORS:
        assert cluster.processes[name].lives, cluster.tail(name)
        print(f"{name} has {cluster.rss_mb(name):.0f} MB")
        assert cluster.rss_mb(name) < RSS_MAX_MB
        assert logged_bugs(cluster, name) == logged[name], cluster.tail(name, 200)
    cluster.wait_formed()
    assert cluster.phases()["agent-1"] == "READY"
    cluster.until(
        lambda: sum(cluster.metric(name, "agent_sessions") for name in COORDINATORS), "the agent is connected"
    )
    after = cluster.status().header
    assert (after.leader_id, after.term) == (before.leader_id, before.term)
    cluster.call(APPLY_WORKLOAD, ApplyWorkloadRequest(manifest=manifest_of("still-served", replicas=0)))
    assert cluster.call(GET_WORKLOAD, GetWorkloadRequest(name="calm")).workload.summary.running == 1
    cluster.assert_equal_states()


def logged_bugs(cluster: LocalCluster, name: str) -> int:
    return cluster.processes[name].log.read_text(errors="replace").count("Traceback")


@pytest.fixture
def draw() -> random.Random:
    seed = int(os.environ.get("HOSTILE_SEED") or random.randrange(2**32))
    print(f"HOSTILE_SEED={seed}")
    return random.Random(seed)


# --- asking ---


@asynccontextmanager
async def asking(cluster: LocalCluster) -> AsyncIterator[Asker]:
    asker = Asker([process.address() for process in cluster.coordinators])
    try:
        yield asker
    finally:
        await asker.close()


def judge(cluster: LocalCluster, send: Callable[[Asker], Awaitable[object]]) -> None:
    """Let `send` ask, then report every answer that was not as it should be."""

    async def run() -> None:
        async with asking(cluster) as asker:
            await send(asker)
            asker.report()

    asyncio.run(run())


# --- drawing ---


def reads_as_harmless(rpc: Rpc, payload: bytes) -> bool:
    """Return whether it is not, by chance, a readable request to do what `harmless` prevents."""
    if rpc.name not in ("TransferLeader", *_ENDING):
        return True
    try:
        message = rpc.request.FromString(payload)
    except Exception:
        return True
    return bool(message.to_coordinator_id) if rpc.name == "TransferLeader" else message.name != "calm"


# --- tests ---


def test_random_bytes_to_every_method(cluster: LocalCluster, draw: random.Random) -> None:
    payloads = [
        (rpc, [random_bytes(rpc, draw) for _ in range(3 if rpc.client_streams else 1)])
        for rpc in RPCS
        for _ in range(RANDOM_BYTES_EACH)
    ]

    async def send(asker: Asker) -> None:
        await asyncio.gather(*(asker.ask(rpc, *sent) for rpc, sent in payloads if reads_as_harmless(rpc, sent[0])))

    judge(cluster, send)


def test_absurd_values_in_every_method(cluster: LocalCluster, draw: random.Random) -> None:
    messages = [
        (rpc, [harmless(rpc, absurd(rpc.request, draw)) for _ in range(3 if rpc.client_streams else 1)])
        for rpc in RPCS
        for _ in range(ABSURD_EACH)
    ]

    async def send(asker: Asker) -> None:
        await asyncio.gather(*(asker.ask(rpc, *(m.SerializeToString() for m in sent)) for rpc, sent in messages))
        assert asker.outcomes["OK"] > len(RPCS), "nothing got through: this proves little"

    judge(cluster, send)


@pytest.mark.parametrize("dry_run", [True, False], ids=["dry-run", "applied"])
def test_manifests_that_are_traps(cluster: LocalCluster, dry_run: bool) -> None:
    rpc = rpc_named("ApplyWorkload")

    async def send(asker: Asker) -> None:
        for title, text in MANIFESTS.items():
            request = ApplyWorkloadRequest(manifest=text, dry_run=dry_run)
            code = await asker.ask(rpc, request.SerializeToString())
            assert code in (grpc.StatusCode.OK, *REFUSALS), f"{title!r}: {code}"

    judge(cluster, send)


LIVEZ_CPU_MAX_S = 2.0
"""The CPU time that a coordinator may spend on other requests while a health check waits.

Unlike elapsed time, CPU time does not grow when other processes compete for the machine.
"""


def test_what_costs_most_holds_nobody_up(cluster: LocalCluster) -> None:
    """Twenty clients plan the worst there is, beside a stored workload of that size."""
    cluster.apply(document(metadata={"name": "crowd"}, replicas=HUGE, placement={"nodeSelector": {"is": "nowhere"}}))
    before = {name: cluster.rss_mb(name) for name in COORDINATORS}
    cpu_s: list[float] = []
    over = threading.Event()

    def watch(name: str) -> None:
        process = psutil.Process(cluster.processes[name].pid)
        while not over.wait(0.05):
            before_s = sum(process.cpu_times()[:2])
            assert cluster.http(name, "/livez", timeout_s=PATIENCE_S) == 200
            cpu_s.append(sum(process.cpu_times()[:2]) - before_s)

    async def send(asker: Asker) -> None:
        ends = time.monotonic() + CROWD_S
        plan, explain = rpc_named("PlanWorkload"), rpc_named("ExplainWorkload")
        asked = workload_pb2.ExplainWorkloadRequest(name="crowd").SerializeToString()
        requests = [(plan, workload_pb2.PlanWorkloadRequest(manifest=text).SerializeToString()) for text in COSTLY]
        requests.append((explain, asked))

        async def client(number: int) -> None:
            while time.monotonic() < ends:
                number += 1
                request = requests[number % len(requests)]
                code = await asker.ask(*request)
                # On a machine that is busy with other things, too, etcd may not vouch for a read in time.
                assert code in (grpc.StatusCode.OK, grpc.StatusCode.UNAVAILABLE, *REFUSALS), requests[
                    number % len(requests)
                ][1][:100]

        await asyncio.gather(*map(client, range(20)))

    with ThreadPoolExecutor() as pool:
        watching = [pool.submit(watch, name) for name in COORDINATORS]
        try:
            judge(cluster, send)
        finally:
            over.set()
        for watched in watching:
            watched.result()
    grown = {name: round(cluster.rss_mb(name) - before[name]) for name in COORDINATORS}
    print(f"{len(cpu_s)} x /livez: waited for at most {max(cpu_s):.2f} s of CPU time; grown by {grown} MB")
    assert max(cpu_s) < LIVEZ_CPU_MAX_S
    assert max(grown.values()) < 200
    cluster.call(DELETE_WORKLOAD, workload_pb2.DeleteWorkloadRequest(name="crowd"))


def test_requests_of_megabytes(cluster: LocalCluster) -> None:
    async def send(asker: Asker) -> None:
        for name, request in megabytes():
            await asker.ask(rpc_named(name), request.SerializeToString())

    judge(cluster, send)


@pytest.mark.parametrize("size", [REQUEST_BYTES_MAX + 1_000, 17 * MIB])
def test_a_request_larger_than_any_may_be_is_refused(cluster: LocalCluster, size: int) -> None:
    async def run() -> None:
        async with asking(cluster) as asker:
            code = await asker.ask(rpc_named("ApplyWorkload"), b"x" * size)
            assert code is grpc.StatusCode.RESOURCE_EXHAUSTED

    asyncio.run(run())


def test_an_agent_that_talks_nonsense_ends_its_own_session_only(cluster: LocalCluster, draw: random.Random) -> None:
    rpc = rpc_named("Session")
    cluster_id = cluster.status().header.cluster_id

    def hello(number: int) -> bytes:
        address, labels = draw.choice(TEXTS), {"a": draw.choice(TEXTS)}
        info = NodeInfo(id=f"stranger-{number}", address=address, labels=labels)
        whole: bytes = hello_of(info, cluster_id=cluster_id, incarnation=draw.choice(NUMBERS)).SerializeToString()
        return whole

    def nonsense() -> bytes:
        if draw.random() < 0.3:
            return draw.randbytes(20)
        whole: bytes = absurd(agent_pb2.AgentMessage, draw).SerializeToString()
        return whole

    async def send(asker: Asker) -> None:
        await asyncio.gather(
            *(asker.ask(rpc, hello(n % 10), *(nonsense() for _ in range(draw.randrange(6)))) for n in range(100))
        )

    judge(cluster, send)
